//! Looks for running members before a new history begins, because their writes would be lost.
//!
//! No probe can find a member behind a network partition.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tenure_net::socket::{RemoteAddr, Socket};
use tenure_net::tls::{self, Stream, Tls};
use tenure_net::{Listener, Url, socket};
use tenure_peer::{Frame, FrameDecoder, Handshake, decode_frame};
use tenure_raft::{Configuration, NodeId};
use tenure_replica::identity::{Hello, History, Relation};
use tenure_replica::{Identity, MemberInfo, MemberRecord};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::bootstrap::join::request_members_on;
use crate::error::StartError;
use crate::host::Host;
use crate::options::Options;
use crate::transport::connection::read_frame;
use crate::transport::handshake::HANDSHAKE_TIMEOUT;

/// The timeout for connecting to another member, and then again for its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum time for which a member listens for connections before it forces a new cluster, to
/// detect running members that it does not know about. A running member reconnects several times a
/// second. If this member has several URLs, the wait grows by one connection attempt for each
/// additional URL, because peers try them in turn and some may be unreachable.
const LISTEN_TIME: Duration = Duration::from_secs(1);
/// The time without a new connection after which the listeners' backlogs count as empty.
const BACKLOG_TIMEOUT: Duration = Duration::from_millis(10);
/// The maximum number of connections that are attributed to the backlogs.
const MAX_BACKLOG: usize = 4_096;
/// The maximum number of inbound connections that are examined at a time.
const MAX_CONNECTIONS: usize = 64;

/// This member's peer listeners, and the TLS configuration for its outbound connections.
pub(crate) struct Endpoint {
    pub(crate) listeners: Vec<Listener>,
    pub(crate) tls: Arc<Tls>,
}

impl Endpoint {
    pub(crate) async fn bind(options: &Options) -> Result<Endpoint, StartError> {
        let urls = options.listen_urls()?;
        let tls = Tls::for_urls(&options.tls, &options.tls_protocol, &urls)?;
        let mut listeners = Vec::new();
        for url in &urls {
            let bound = options.host.bind(url, Some(&tls), options.reuse_port).await;
            let names = options.option_names;
            let failed = |source| StartError::Listen { url: url.to_string(), source, names };
            listeners.push(bound.map_err(failed)?);
        }
        Ok(Endpoint { listeners, tls })
    }
}

/// The survivor's knowledge of its cluster, by which it judges the servers that it finds.
struct OldCluster {
    id: u64,
    history: History,
    read_replicas: BTreeSet<NodeId>,
}

impl OldCluster {
    /// Whether a running `member` that reports these ids could commit entries beside the survivor.
    /// A read replica cannot, unless it was forced itself, which gives it another history.
    fn is_rival(&self, member: NodeId, cluster_id: u64, history: &History) -> bool {
        let is_replica = self.read_replicas.contains(&member)
            && history.compare(&self.history) == Relation::Same;
        cluster_id == self.id && !is_replica
    }
}

/// The members that count if they connect to this process.
#[derive(Clone, Copy)]
enum Callers {
    All,
    /// All but read replicas.
    Voting,
    /// The members of the cluster with this id, except for read replicas.
    VotingIn(u64),
}

impl Callers {
    fn contains(self, hello: &Hello) -> bool {
        match self {
            Callers::All => true,
            Callers::Voting => !hello.is_read_replica,
            Callers::VotingIn(id) => !hello.is_read_replica && hello.cluster_id == id,
        }
    }
}

/// Fails with `StartError::OthersRun` if a member other than a read replica may still be running,
/// or if a read replica still has a leader.
pub(super) async fn check_no_rivals(
    options: &Options,
    record: &MemberRecord,
    configuration: &Configuration,
    endpoint: &Endpoint,
) -> Result<(), StartError> {
    let Identity { cluster_id, member_id, .. } = record.identity;
    let own = MemberInfo::from_configuration(configuration, member_id);
    let own_url_count =
        own.peer_urls.len().max(options.initial_advertise_peer_urls.as_ref().map_or(0, Vec::len));
    let read_replicas =
        configuration.members().filter(|&id| configuration.is_read_replica(id)).collect();
    let cluster = OldCluster { id: cluster_id, history: record.history.clone(), read_replicas };
    let mut running = Vec::new();
    for id in configuration.members().filter(|&id| id != member_id) {
        let member = MemberInfo::from_configuration(configuration, id);
        for url in member.peer_urls.iter().filter_map(|url| url.parse::<Url>().ok()) {
            let why = sign_of_life(id, &url, &cluster, &options.host, endpoint).await;
            running.extend(why.map(|why| format!("{} at {url} ({why})", member.name)));
        }
    }
    // This member's log may be out of date, or a copy from before the other members were added. So
    // listen for them even if the log names none.
    let url_count = own_url_count.max(endpoint.listeners.len()).max(1) as u32;
    let listen_time = LISTEN_TIME + (HANDSHAKE_TIMEOUT + LISTEN_TIME) * (url_count - 1);
    running.extend(dialing_members(endpoint, Callers::VotingIn(cluster_id), listen_time).await);
    check_none(options, running)
}

fn check_none(options: &Options, mut running: Vec<String>) -> Result<(), StartError> {
    if !running.is_empty() {
        running.sort();
        running.dedup();
        return Err(StartError::OthersRun {
            members: running.join(", "),
            names: options.option_names,
        });
    }
    Ok(())
}

/// Looks for the running peers of a stopped member, as a forced new cluster does. `configuration`
/// is the one at the end of that member's log. Without a `record`, only the members that connect
/// to this process are found.
///
/// # Errors
///
/// Fails with [`StartError::OthersRun`] if there may be any, or if a peer port cannot be bound.
pub async fn check_peers_stopped(
    options: &Options,
    record: Option<&MemberRecord>,
    configuration: &Configuration,
) -> Result<(), StartError> {
    let endpoint = Endpoint::bind(options).await?;
    match record {
        Some(record) => check_no_rivals(options, record, configuration, &endpoint).await,
        None => check_none(options, dialing_members(&endpoint, Callers::Voting, LISTEN_TIME).await),
    }
}

/// Listens on the peer ports for `time`, without starting a member. Returns a description of each
/// server that connects, and may be a member of any cluster.
///
/// # Errors
///
/// Fails if the TLS files are invalid, or a peer port cannot be bound.
pub async fn listen_for_members(
    options: &Options,
    time: Duration,
) -> Result<Vec<String>, StartError> {
    let mut found = dialing_members(&Endpoint::bind(options).await?, Callers::All, time).await;
    found.sort();
    found.dedup();
    Ok(found)
}

/// Probes `url`, and returns the evidence that a member of the cluster may be running there, or
/// `None` if there is none. An inconclusive response counts as evidence: if the cluster were forced
/// while other members run, they would later learn that they were removed, and their writes would
/// be lost.
async fn sign_of_life(
    member: NodeId,
    url: &Url,
    cluster: &OldCluster,
    host: &Host,
    endpoint: &Endpoint,
) -> Option<String> {
    // A slow name server must not make a running member look lost.
    host.prefetch(std::slice::from_ref(url)).await;
    let stream = timeout(RESPONSE_TIMEOUT, host.connect(url)).await.ok()?.ok()?;
    // This member may have moved to the address of a lost member, and so have connected to itself.
    if endpoint.listeners.iter().any(|own| own.socket.is_target_of(url, &stream)) {
        return None;
    }
    let probe = async {
        let stream = match tls::connect(url, stream, &endpoint.tls).await {
            Ok(stream) => stream,
            // A proxy whose backend is down accepts the connection, and then closes it.
            Err(error) if is_closed(&error) => return None,
            Err(error) => return Some(error.to_string()),
        };
        match request_members_on(stream, false).await {
            Ok(members) if cluster.is_rival(member, members.cluster_id, &members.history) => {
                Some("it responds".to_owned())
            }
            // A read replica may reach voters that this member cannot.
            Ok(members) => (members.cluster_id == cluster.id && members.has_leader)
                .then(|| "it follows a leader".to_owned()),
            // If the members terminate TLS themselves, the server has a certificate of the cluster,
            // and may be a member that rejected ours. If proxies terminate TLS, the server may be
            // just a proxy.
            Err(error) => {
                let terminates_tls = endpoint.listeners.iter().any(|own| own.tls.is_some());
                (url.is_encrypted() && terminates_tls).then(|| error.to_string())
            }
        }
    };
    timeout(RESPONSE_TIMEOUT, probe)
        .await
        .unwrap_or_else(|_| Some("it accepts connections".to_owned()))
}

fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
}

/// Accepts connections for `listen_time`, and returns a description of each client that may be one
/// of `callers`. Connections that have arrived since the listeners were bound are included.
async fn dialing_members(
    endpoint: &Endpoint,
    callers: Callers,
    listen_time: Duration,
) -> Vec<String> {
    let mut connections = JoinSet::new();
    let mut found = Vec::new();
    // The time to listen begins when the backlogs are empty.
    let mut deadline = None;
    for count in 0.. {
        let is_backlog = deadline.is_none();
        let until = deadline.unwrap_or_else(|| Instant::now() + BACKLOG_TIMEOUT);
        let accepted =
            timeout_at(until, accept(&endpoint.listeners)).await.ok().and_then(Result::ok);
        let is_last = accepted.is_none()
            || deadline.map_or(count >= MAX_BACKLOG, |end| end <= Instant::now());
        if let Some((listener, stream, remote)) = accepted {
            let identify = identify(stream, listener.tls.clone(), callers, is_backlog);
            let identify = timeout(RESPONSE_TIMEOUT, identify);
            let host = remote.host().map_or_else(|| remote.to_string(), |host| host.to_string());
            connections.spawn(async move {
                Some(format!("{} (it connects from {host})", identify.await.ok()??))
            });
        }
        if connections.len() >= MAX_CONNECTIONS {
            found.extend(connections.join_next().await.and_then(Result::ok).flatten());
        }
        if found.len() >= MAX_CONNECTIONS || is_last && !is_backlog {
            break;
        }
        if is_last {
            deadline = Some(Instant::now() + listen_time);
        }
    }
    found.extend(connections.join_all().await.into_iter().flatten());
    found
}

/// Accepts the next connection on any of the listeners.
async fn accept(listeners: &[Listener]) -> io::Result<(&Listener, Socket, RemoteAddr)> {
    let mut accepts: Vec<_> =
        listeners.iter().map(|it| (it, Box::pin(it.socket.accept()))).collect();
    poll_fn(|context| {
        for (listener, accept) in &mut accepts {
            if let Poll::Ready(result) = accept.as_mut().poll(context) {
                return Poll::Ready(result.map(|(stream, remote)| (*listener, stream, remote)));
            }
        }
        Poll::Pending
    })
    .await
}

/// Examines an inbound connection, and describes its remote side if that may be one of `callers`.
async fn identify(
    stream: Socket,
    tls: Option<Arc<Tls>>,
    callers: Callers,
    is_backlog: bool,
) -> Option<String> {
    // The content type of a TLS handshake record (RFC 8446 §5.1).
    const TLS_HANDSHAKE: u8 = 22;
    let mut stream = match tls {
        None => Stream::Plain(stream),
        Some(_) if socket::peek(&stream).await.ok()?? != TLS_HANDSHAKE => return None,
        Some(tls) => match tls.accept(stream).await {
            Ok(stream) => stream,
            // The client gave up while it waited. If it is a running member, it connects again.
            Err(error) if is_backlog && is_closed(&error) => return None,
            Err(error) => return Some(format!("a peer whose TLS handshake failed: {error}")),
        },
    };
    match decode_frame(read_frame(&mut stream, &mut FrameDecoder::new()).await.ok()?).ok()? {
        Frame::Handshake(Handshake { hello, .. }) => {
            callers.contains(&hello).then(|| format!("member {:x}", hello.from.as_u64()))
        }
        Frame::MembersRequest { is_read_replica: false, .. } => {
            Some("a server that has this flag too, or is looking for its cluster".to_owned())
        }
        Frame::HandshakeReply(_)
        | Frame::Message(_)
        | Frame::Members(_)
        | Frame::MembersRequest { is_read_replica: true, .. }
        | Frame::Keepalive
        | Frame::Relay(_)
        | Frame::Request(_)
        | Frame::Response(_) => None,
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use tenure_net::tls::{TlsProtocol, TlsSettings};

    use super::*;

    #[tokio::test]
    async fn an_abandoned_tls_handshake_counts_only_after_the_backlog() {
        let directory = tempfile::tempdir().unwrap();
        let url: Url = format!("unixs://{}/peer", directory.path().display()).parse().unwrap();
        let mut settings = TlsSettings::default();
        settings.auto_tls = true;
        let tls =
            Tls::for_urls(&settings, &TlsProtocol::default(), std::slice::from_ref(&url)).unwrap();
        let listeners = vec![Listener::bind(&url, Some(&tls), false).await.unwrap()];
        let endpoint = Endpoint { listeners, tls };
        let abandon = async |delay| {
            tokio::time::sleep(delay).await;
            let mut stream = socket::connect(&url).await.unwrap();
            tokio::io::AsyncWriteExt::write_all(&mut stream, &[22]).await.unwrap();
        };
        for _ in 0..=MAX_CONNECTIONS {
            abandon(Duration::ZERO).await;
        }
        let (found, ()) = tokio::join!(
            dialing_members(&endpoint, Callers::All, 2 * LISTEN_TIME),
            abandon(LISTEN_TIME)
        );
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
