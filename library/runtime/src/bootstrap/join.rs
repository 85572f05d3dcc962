//! Finds the member id of a joining server. As in etcd, the server requests the member list from
//! the members in `Options::initial_cluster`.
//!
//! Only the cluster knows the id of a member that was added with `member add`. The server looks up
//! its own peer URLs in the member list, which also contains the cluster id.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tenure_net::Url;
use tenure_net::tls::{self, Tls};
use tenure_peer::{
    Frame, FrameDecoder, Lane, Members, VERSIONS, decode_frame, encode_members_request,
};
use tenure_raft::NodeId;
use tenure_replica::OptionNames;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use crate::host::Host;
use crate::initial_cluster::InitialCluster;
use crate::transport::connection::{invalid, read_frame};

/// The total time for which a joining server polls the cluster's member list for its own entry.
/// Polling is needed because a member may not have applied the server's addition yet.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of one request for the member list.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two rounds of requests for the member list.
pub(super) const RETRY: Duration = Duration::from_millis(200);

/// Polls the members in `Options::initial_cluster` until one lists this server. Returns this
/// server's member id and the member list, or an error message for the operator.
pub(crate) async fn find_assignment(
    founders: &InitialCluster,
    advertised: &[Url],
    host: &Host,
    tls: &Tls,
    names: &OptionNames,
) -> Result<(NodeId, Members), String> {
    let urls: Vec<Url> = founders.others_urls().cloned().collect();
    if urls.is_empty() {
        return Err(format!(
            "{} needs the members of the cluster in {}, to ask them for this member's ID",
            names.join_existing, names.initial_cluster
        ));
    }
    host.prefetch(&urls).await;
    let mut deadline = Instant::now() + JOIN_TIMEOUT;
    let mut why = String::new();
    let mut objection = None;
    while Instant::now() < deadline {
        for url in &urls {
            match tokio::time::timeout(RESPONSE_TIMEOUT, ask(url, host, tls, false)).await {
                Ok(Ok(response)) => {
                    match assignment_in(response, founders.own_urls(), advertised, names) {
                        // Retry for a short time: the list may be stale, from before that member
                        // was removed and this server was added in its place.
                        Ok((id, members)) if has_started(&members, id) => {
                            deadline = deadline.min(Instant::now() + RESPONSE_TIMEOUT);
                            objection = Some(format!(
                                "member {:x} has already been bootstrapped, as {url} reports, and \
                                 this data directory is empty. If its directory still exists, \
                                 start it on that one. Otherwise remove it from the cluster, and \
                                 add it again",
                                id.as_u64()
                            ));
                        }
                        Ok(place) => return Ok(place),
                        Err(unknown) => why = format!("{url}: {unknown}"),
                    }
                }
                Ok(Err(error)) => why = format!("{url}: {error}"),
                Err(_) => why = format!("{url}: no response within {RESPONSE_TIMEOUT:?}"),
            }
        }
        tokio::time::sleep(RETRY).await;
    }
    Err(format!("cannot join the cluster: {}", objection.unwrap_or(why)))
}

/// Whether the member `id` has ever been started. As in etcd, a member has no name until its first
/// start.
pub(super) fn has_started(list: &Members, id: NodeId) -> bool {
    list.members.iter().any(|member| member.id == id && !member.name.is_empty())
}

/// Connects to `url`, and requests the member list. `is_read_replica` describes this member.
pub(super) async fn ask(
    url: &Url,
    host: &Host,
    tls: &Tls,
    is_read_replica: bool,
) -> io::Result<Members> {
    let stream = host.connect_lane(url, Lane::Urgent).await?;
    request_members_on(tls::connect(url, stream, tls).await?, is_read_replica).await
}

/// Requests the member list on a newly opened connection.
pub(crate) async fn request_members_on(
    mut stream: tls::Stream,
    is_read_replica: bool,
) -> io::Result<Members> {
    send_request(&mut stream, is_read_replica, None).await
}

/// Requests the member list, and the replacement of `lost_member` if there is one.
pub(super) async fn send_request(
    stream: &mut tls::Stream,
    is_read_replica: bool,
    lost_member: Option<NodeId>,
) -> io::Result<Members> {
    let mut out = BytesMut::new();
    encode_members_request(VERSIONS, is_read_replica, lost_member, &mut out);
    stream.write_all(&out).await?;
    let mut decoder = FrameDecoder::new();
    // Allow a large response: this server opened the connection, to an address that the operator
    // configured.
    decoder.accept_messages();
    match decode_frame(read_frame(stream, &mut decoder).await?).map_err(invalid)? {
        Frame::Members(members) => Ok(members),
        Frame::Handshake(_)
        | Frame::HandshakeReply(_)
        | Frame::Message(_)
        | Frame::Keepalive
        | Frame::Relay(_)
        | Frame::Request(_)
        | Frame::Response(_)
        | Frame::MembersRequest { .. } => Err(invalid("expected a member list")),
    }
}

/// Finds this server in a member list, and returns its id together with the list. As in etcd, the
/// server is identified by its peer URLs in `Options::initial_cluster` (`own`). If no member has
/// those URLs, the advertised URLs are tried.
pub(super) fn assignment_in(
    response: Members,
    own: &[Url],
    advertised: &[Url],
    names: &OptionNames,
) -> Result<(NodeId, Members), String> {
    if response.members.is_empty() {
        return Err("that member has not bootstrapped or joined a cluster yet".to_owned());
    }
    let [own, advertised] = [own, advertised].map(|urls| sorted(urls.iter().map(Url::to_string)));
    let has = |urls: &[String]| {
        response.members.iter().find(|member| sorted(member.peer_urls.iter().cloned()) == urls)
    };
    let Some(found) = has(&own).or_else(|| has(&advertised)) else {
        return Err(format!(
            "no member of cluster {:x} has the peer URLs {}: add it with `member add`, or check {}",
            response.cluster_id,
            own.join(","),
            names.initial_advertise_peer_urls
        ));
    };
    Ok((found.id, response))
}

fn sorted(urls: impl Iterator<Item = String>) -> Vec<String> {
    let mut urls: Vec<String> = urls.collect();
    urls.sort();
    urls
}
