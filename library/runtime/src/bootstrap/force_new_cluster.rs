//! `Options::forces_new_cluster`: a member that has survived the loss of a majority goes on as the
//! only one of its cluster.
//!
//! The flag acts at the first start that has it. The member's record remembers that until a start
//! without it, so that the flag does nothing when it is left in place: members that were added
//! since are not thrown out.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::socket::Socket;
use tenure_net::tls::{self, Stream, Tls};
use tenure_net::{Listener, Url, socket};
use tenure_peer::{Frame, FrameDecoder, Handshake, decode_frame};
use tenure_replica::{Identity, Start, State, StateMachine, recover};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::bootstrap::directories::Directories;
use crate::bootstrap::join::ask_on;
use crate::error::StartError;
use crate::host::Host;
use crate::options::Options;
use crate::transport::connection::read_frame;
use crate::transport::handshake::HANDSHAKE_TIMEOUT;

/// How long a member may take to accept a connection, and then to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it listens for members that it does not know. One that runs connects several times a
/// second. It tries this member's URLs in turn, so each further one, which may be dead, adds the
/// time of an attempt.
const LISTEN_TIME: Duration = Duration::from_secs(1);
/// How many connections are looked at in that time.
const MAX_CONNECTIONS: usize = 64;

/// Where this member listens for peers, and how it connects to them.
pub(crate) struct Endpoint {
    pub(crate) listeners: Vec<Listener>,
    pub(crate) tls: Arc<Tls>,
}

/// Removes all other members, if none of them runs.
pub(super) async fn leave_the_others<M: StateMachine>(
    options: &Options,
    directories: &Directories,
    start: &Start,
    mut state: State<M>,
    endpoint: &Endpoint,
) -> Result<State<M>, StartError> {
    let Identity { cluster_id, member_id, .. } = start.record.identity;
    let survivor = directories.with_space(|| {
        Ok(recover(start, &mut state, directories.log_disk()?, directories.checkpoint_disk()?)?)
    })?;
    let own = survivor.members().find(|(id, _)| *id == member_id);
    let own_url_count = own
        .map_or(0, |(_, own)| own.peer_urls.len())
        .max(options.initial_advertise_peer_urls.as_ref().map_or(0, Vec::len));
    let mut left = Vec::new();
    let mut running = Vec::new();
    for (id, member) in survivor.members().filter(|(id, _)| *id != member_id) {
        left.push(format!("{:x}", id.as_u64()));
        for url in member.peer_urls.iter().filter_map(|url| url.parse::<Url>().ok()) {
            let why = sign_of_life(&url, cluster_id, &options.host, endpoint).await;
            running.extend(why.map(|why| format!("{} at {url} ({why})", member.name)));
        }
    }
    // Its log may be out of date, or a copy from before the others were added. So it goes on also
    // if it knows of none.
    let url_count = own_url_count.max(endpoint.listeners.len()).max(1) as u32;
    let listen_time = LISTEN_TIME + (HANDSHAKE_TIMEOUT + LISTEN_TIME) * (url_count - 1);
    running.extend(dialing_members(endpoint, cluster_id, listen_time).await);
    if !running.is_empty() {
        running.sort();
        running.dedup();
        return Err(StartError::OthersRun { members: running.join(", ") });
    }
    let last = survivor.last();
    let state = survivor.force_new_cluster(start, state)?;
    tracing::warn!(
        removed = left.join(","),
        index = last.index.0,
        term = last.term.0,
        "Options::forces_new_cluster: started a one-member cluster from this member's whole log"
    );
    Ok(state)
}

/// Why a member of the cluster may be running at this address; none if it certainly is not. In
/// doubt the flag must not act: the others would later be told that they were removed, and their
/// writes would be lost.
async fn sign_of_life(
    url: &Url,
    cluster_id: u64,
    host: &Host,
    endpoint: &Endpoint,
) -> Option<String> {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    let stream = timeout(RESPONSE_TIMEOUT, host.connect(url)).await.ok()?.ok()?;
    // A survivor may have moved to the address of a lost member.
    if endpoint.listeners.iter().any(|own| own.socket.is_target_of(url, &stream)) {
        return None;
    }
    let probe = async {
        let stream = match tls::connect(url, stream, &endpoint.tls).await {
            Ok(stream) => stream,
            // A proxy whose server is gone.
            Err(error)
                if matches!(
                    error.kind(),
                    UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe
                ) =>
            {
                return None;
            }
            Err(error) => return Some(error.to_string()),
        };
        match ask_on(stream).await {
            Ok(members) => (members.cluster_id == cluster_id).then(|| "it responds".to_owned()),
            // It has a certificate of the cluster, and may have refused ours. Where proxies
            // terminate TLS, it may be a proxy.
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

/// The members that connect to this one, or have since it began to listen.
async fn dialing_members(
    endpoint: &Endpoint,
    cluster_id: u64,
    listen_time: Duration,
) -> Vec<String> {
    let mut connections = JoinSet::new();
    let deadline = Instant::now() + listen_time;
    for Listener { socket, tls, .. } in &endpoint.listeners {
        // After the deadline, those that wait in its backlog are still accepted.
        let max_count = connections.len() + MAX_CONNECTIONS;
        while connections.len() < max_count
            && let Ok(Ok((stream, remote))) = timeout_at(deadline, socket.accept()).await
        {
            let identify = timeout(RESPONSE_TIMEOUT, identify(stream, tls.clone(), cluster_id));
            let host = remote.host().map_or_else(|| remote.to_string(), |host| host.to_string());
            connections.spawn(async move {
                Some(format!("{} (it connects from {host})", identify.await.ok()??))
            });
        }
    }
    connections.join_all().await.into_iter().flatten().collect()
}

/// Describes the other end of a connection, if it may be a member of the cluster.
async fn identify(stream: Socket, tls: Option<Arc<Tls>>, cluster_id: u64) -> Option<String> {
    // RFC 8446 §5.1.
    const TLS_HANDSHAKE: u8 = 22;
    let mut stream = match tls {
        None => Stream::Plain(stream),
        Some(_) if socket::peek(&stream).await.ok()?? != TLS_HANDSHAKE => return None,
        Some(tls) => match tls.accept(stream).await {
            Ok(stream) => stream,
            // It may have given up while this member was reading its data.
            Err(error) => return Some(format!("a peer whose TLS handshake failed: {error}")),
        },
    };
    match decode_frame(read_frame(&mut stream, &mut FrameDecoder::new()).await.ok()?).ok()? {
        Frame::Handshake(Handshake { hello, .. }) => {
            (hello.cluster_id == cluster_id).then(|| format!("member {:x}", hello.from.as_u64()))
        }
        Frame::MembersRequest { .. } => {
            Some("a server that has this flag too, or wants to join".to_owned())
        }
        Frame::HandshakeReply(_) | Frame::Message(_) | Frame::Members(_) => None,
    }
}
