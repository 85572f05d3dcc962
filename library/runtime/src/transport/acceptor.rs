//! The peer port: runs the handshake on new connections, and starts their receivers.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::socket::{RemoteAddr, Socket};
use tenure_net::tls::{Stream, Tls};
use tenure_net::{ConnectionLimiter, ConnectionSlot, Listener, LogThrottle, ReasonThrottle};
use tenure_peer::FrameDecoder;
use tokio::io::AsyncReadExt;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use super::connection::is_end;
use super::handshake::{HANDSHAKE_TIMEOUT, respond, serve_request};
use super::member_list::TransportContext;
use super::receiver::Receiver;
use crate::connections::Role;
use crate::host::prepare;
use crate::predecessor::HttpHandler;

/// The pause before `accept` is retried after an error.
const ACCEPT_RETRY: Duration = Duration::from_millis(10);

/// The maximum number of inbound connections from one member for each class of messages (urgent or
/// bulk). The limit is above one because a member may reconnect before the loss of its previous
/// connection is detected.
const MAX_MEMBER_CONNECTIONS: usize = 2;

/// Accepts peer connections on one listener. Three kinds of connections have separate limits: those
/// still in the handshake, those of non-members, and those of members. A new connection evicts only
/// one of its own kind, so non-members cannot lock out members.
pub(crate) async fn accept(
    Listener { socket, tls, .. }: Listener,
    (max_handshakes, max_unknown_peers): (usize, usize),
    handshake_runtime: Handle,
    http: Option<HttpHandler>,
    transport: Arc<TransportContext>,
) {
    let mut handshakes = JoinSet::new();
    let mut connections = JoinSet::new();
    let [in_handshake, unknown_peers, http_clients] =
        std::array::from_fn(|_| Arc::new(ConnectionLimiter::default()));
    let mut members = BTreeMap::<_, VecDeque<AbortHandle>>::new();
    let mut evictions = LogThrottle::default();
    let mut failed = LogThrottle::default();
    let mut rejections = ReasonThrottle::default();
    loop {
        tokio::select! {
            accepted = socket.accept() => match accepted {
                Ok((stream, remote)) => {
                    let (slot, evicted, has_evicted) =
                        in_handshake.admit(remote.host(), max_handshakes);
                    if has_evicted && let Some(times) = evictions.record() {
                        tracing::warn!(
                            times,
                            "too many handshakes on the peer port; closed the oldest"
                        );
                    }
                    let shaking =
                        handshake(stream, remote, tls.clone(), http.clone(), transport.clone());
                    let task = async move {
                        let _slot = slot;
                        tokio::select! {
                            connection = shaking => connection,
                            () = evicted => Ok(None),
                        }
                    };
                    handshakes.spawn_on(task.in_current_span(), &handshake_runtime);
                }
                // The process has probably run out of file descriptors. Wait for some to be closed.
                Err(error) => {
                    if let Some(times) = failed.record() {
                        tracing::warn!(%error, times, "cannot accept a peer connection");
                    }
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            },
            Some(done) = handshakes.join_next() => {
                let accepted = match done {
                    Ok(Ok(Some(accepted))) => accepted,
                    Ok(Err((remote, error))) => {
                        log_rejection(&mut rejections, remote, &error);
                        continue;
                    }
                    Ok(Ok(None)) | Err(_) => continue,
                };
                let (remote, stream, receiver) = match accepted {
                    Accepted::Peer(remote, stream, receiver) => (remote, stream, receiver),
                    Accepted::Http(remote, serving) => {
                        let (slot, evicted, _) = http_clients.admit(remote.host(), max_handshakes);
                        connections.spawn(until_evicted(serving, slot, evicted));
                        continue;
                    }
                };
                let host = remote.host();
                let from = receiver.connection.hello.from;
                let lane = receiver.connection.lane;
                let receive = receiver.receive(stream, transport.clone()).in_current_span();
                if transport.is_member(from) {
                    members.retain(|_, open| {
                        open.iter().any(|connection| !connection.is_finished())
                    });
                    let open = members.entry((from, lane)).or_default();
                    open.retain(|connection| !connection.is_finished());
                    open.push_back(connections.spawn(receive));
                    let excess = open.len().saturating_sub(MAX_MEMBER_CONNECTIONS);
                    open.drain(..excess).for_each(|old| old.abort());
                } else {
                    // If the peer has become a member by the time it is evicted, it reconnects as a
                    // member.
                    let (slot, evicted, _) = unknown_peers.admit(host, max_unknown_peers);
                    connections.spawn(until_evicted(receive, slot, evicted));
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Logs a rejected connection. The log is throttled per host and reason, because peers retry
/// several times a second.
fn log_rejection(throttle: &mut ReasonThrottle, remote: RemoteAddr, error: &io::Error) {
    if let Some(times) = throttle.record_from(remote, error) {
        tracing::warn!(address = %remote, %error, times, "rejected connection on peer endpoint");
    }
}

async fn until_evicted(
    serving: impl Future<Output = ()>,
    _slot: Arc<ConnectionSlot>,
    evicted: impl Future<Output = ()>,
) {
    tokio::select! {
        () = serving => {}
        () = evicted => {}
    }
}

/// An inbound connection after its handshake: either a peer, or an HTTP client with the future that
/// serves it.
enum Accepted {
    Peer(RemoteAddr, Stream, Receiver),
    Http(RemoteAddr, Pin<Box<dyn Future<Output = ()> + Send>>),
}

/// Runs the handshake on an inbound connection. Returns `None` if the client only had a
/// request or sent nothing, and an error for any failure that deserves a warning.
async fn handshake(
    stream: Socket,
    remote: RemoteAddr,
    tls: Option<Arc<Tls>>,
    http: Option<HttpHandler>,
    transport: Arc<TransportContext>,
) -> Result<Option<Accepted>, (RemoteAddr, io::Error)> {
    let mut decoder = FrameDecoder::new();
    let handshake = async {
        prepare(&stream)?;
        let mut stream = match tls {
            None => Stream::Plain(stream),
            Some(tls) => {
                let stream = tls.accept(stream).await?;
                // This also refuses a member that was added while this one was away. This one then
                // finds it in another member's list, and dials it (`bootstrap::rejoin`).
                tls.check_member(&stream, transport.member_hosts())?;
                tls.check_address(&stream, remote, transport.member_hosts()).await?;
                stream
            }
        };
        stream.read_buf(decoder.buffer()).await?;
        // A frame begins with the high byte of its length, and an HTTP request with its upper-case
        // method.
        if let Some(http) = http
            && decoder.buffer().first().is_some_and(u8::is_ascii_uppercase)
        {
            return Ok(Some(Accepted::Http(
                remote,
                http(decoder.buffer().split().freeze(), stream),
            )));
        }
        let Some((connection, urls)) = respond(&mut stream, &mut decoder, None, &transport).await?
        else {
            return Ok(None);
        };
        if transport.is_member(connection.hello.from) {
            transport.host.trust(remote).await;
        }
        if connection.role == Role::Request {
            return serve_request(stream, &mut decoder, connection, &transport)
                .await
                .map(|()| None);
        }
        let decoder = std::mem::take(&mut decoder);
        let receiver = Receiver { decoder, connection, urls, address: remote.to_string() };
        Ok(Some(Accepted::Peer(remote, stream, receiver)))
    };
    let error = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(accepted)) => return Ok(accepted),
        Ok(Err(error)) => error,
        Err(_) => io::Error::new(io::ErrorKind::TimedOut, "handshake timed out"),
    };
    if decoder.buffer().is_empty() && is_end(&error) {
        // Health probes and port scans only check whether the port is open.
        tracing::debug!(address = %remote, %error, "peer connection closed without sending data");
        return Ok(None);
    }
    Err((remote, error))
}
