//! The peer port: runs the handshake on new connections, and reads the peers' messages.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::socket::{RemoteAddr, Socket};
use tenure_net::tls::{Stream, Tls};
use tenure_net::{ConnectionLimiter, ConnectionSlot, Listener, LogThrottle, ReasonThrottle};
use tenure_peer::{Frame, FrameDecoder, decode_frame};
use tokio::io::AsyncReadExt;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};

use super::connection::{invalid, prepare};
use super::handshake::{HANDSHAKE_TIMEOUT, RemotePeer, respond};
use super::member_list::TransportContext;
use crate::input::Input;
use crate::predecessor::HttpHandler;

/// The minimum free space in the read buffer before each read from the socket.
const READ_BYTES: usize = 64 << 10;
/// The maximum frame size from a peer that this member knows neither as a member nor as its leader.
const MAX_UNKNOWN_PEER_FRAME_BYTES: usize = 2 << 20;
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
                    handshakes.spawn_on(task, &handshake_runtime);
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
                let connection = match accepted {
                    Accepted::Peer(connection) => connection,
                    Accepted::Http(remote, serving) => {
                        let (slot, evicted, _) = http_clients.admit(remote.host(), max_handshakes);
                        connections.spawn(until_evicted(serving, slot, evicted));
                        continue;
                    }
                };
                let RemotePeer { from, lane, .. } = &connection.peer;
                let host = connection.remote.host();
                let from = *from;
                let lane = *lane;
                let receive = connection.receive(transport.clone());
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

/// Logs a rejected connection. The log is throttled per reason, because peers retry several times a
/// second.
fn log_rejection(throttle: &mut ReasonThrottle, remote: RemoteAddr, error: &io::Error) {
    if let Some(times) = throttle.record(error.to_string()) {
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
    Peer(Connection),
    Http(RemoteAddr, Pin<Box<dyn Future<Output = ()> + Send>>),
}

/// Runs the handshake on an inbound connection. Returns `None` if the client only requested the
/// member list or sent nothing, and an error for any failure that deserves a warning.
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
        let peer = respond(&mut stream, &mut decoder, &transport).await?;
        Ok(peer.map(|peer| {
            Accepted::Peer(Connection {
                stream,
                decoder: std::mem::take(&mut decoder),
                remote,
                peer,
            })
        }))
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

/// Whether an error means that the connection was closed or timed out.
fn is_end(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | TimedOut)
}

/// An inbound peer connection that has completed its handshake.
struct Connection {
    stream: Stream,
    decoder: FrameDecoder,
    remote: RemoteAddr,
    peer: RemotePeer,
}

impl Connection {
    /// Forwards the peer's messages to the event loop, and then reports the peer as unreachable.
    /// Forwarding stops when the connection ends, when the peer is removed from the cluster, or
    /// when the member list shows another data directory id for the peer than its handshake did.
    async fn receive(mut self, transport: Arc<TransportContext>) {
        let RemotePeer { from, directory_id, .. } = self.peer;
        let messages = read_messages(&mut self.stream, &mut self.decoder, &self.peer, &transport);
        tokio::select! {
            // A closed connection is not logged: a peer that stops just closes its socket, without
            // TLS's close_notify.
            result = messages => if let Some(error) = result.err().filter(|error| !is_end(error)) {
                tracing::warn!(address = %self.remote, %error, "closed a peer connection");
            },
            () = transport.outdated(from, directory_id) => {}
        }
        // Sending fails only if this member is stopping.
        let _ = transport.inputs.send(Input::Unreachable { peer: from }).await;
    }
}

async fn read_messages(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    peer: &RemotePeer,
    transport: &TransportContext,
) -> io::Result<()> {
    let mut is_trusted = false;
    decoder.accept_up_to(MAX_UNKNOWN_PEER_FRAME_BYTES);
    loop {
        // Check on every read: this member may have been behind, and may learn of the peer only
        // now, or from the entries that the peer is about to send.
        if !is_trusted && (transport.is_member(peer.from) || transport.is_leader(peer.from)) {
            is_trusted = true;
            decoder.accept_messages();
        }
        let mut messages = Vec::new();
        let read_bytes = decoder.buffer().len();
        while let Some(frame) = decoder.next_frame().map_err(invalid)? {
            match decode_frame(frame).map_err(invalid)? {
                Frame::Message(message) => messages.push(message),
                Frame::Handshake(_)
                | Frame::HandshakeReply(_)
                | Frame::MembersRequest { .. }
                | Frame::Members(_) => return Err(invalid("unexpected handshake")),
            }
        }
        if !messages.is_empty() {
            let from = peer.from;
            let urls = peer.urls.clone();
            let bytes = read_bytes - decoder.buffer().len();
            if transport.inputs.send(Input::Peer { from, urls, messages, bytes }).await.is_err() {
                return Ok(());
            }
        }
        decoder.buffer().reserve(READ_BYTES);
        if stream.read_buf(decoder.buffer()).await? == 0 {
            return Ok(());
        }
    }
}
