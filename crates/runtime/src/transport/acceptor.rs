//! The peer port: runs the handshake on new connections, and reads the peers' messages.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::socket::{RemoteAddr, Socket};
use tenure_net::tls::{Stream, Tls};
use tenure_net::{Listener, LogThrottle};
use tenure_peer::{Frame, FrameDecoder, decode_frame};
use tenure_raft::NodeId;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::connection::{invalid, prepare};
use super::handshake::{HANDSHAKE_TIMEOUT, RemotePeer, shake_hands};
use super::slots::Slots;
use crate::input::Input;
use crate::transport::verifier::{PeerVerifier, REMOVAL_GRACE_PERIOD};

/// How many bytes are read from the socket at a time, at least.
const READ_BYTES: usize = 64 << 10;
/// The longest message from a process that is not a member here: enough for an append from a member that this one does
/// not know yet, if the request limit is the default.
const MAX_STRANGER_FRAME_BYTES: usize = 2 << 20;
/// The wait before a listener that failed is tried again.
const ACCEPT_RETRY: Duration = Duration::from_millis(10);

/// Accepts the peers' connections. Strangers cannot keep members out: when too many connections are in the handshake,
/// the oldest of them is closed, and after the handshake members have their own slots.
pub(crate) async fn accept(
    Listener { socket, tls, .. }: Listener,
    (max_handshakes, max_unknown_peers): (usize, usize),
    verifier: Arc<PeerVerifier>,
    inputs: mpsc::Sender<Input>,
) {
    let (mut greetings, mut connections) = (JoinSet::new(), JoinSet::new());
    let mut strangers: VecDeque<(Option<IpAddr>, AbortHandle)> = VecDeque::new();
    let mut slots = Slots::new(max_unknown_peers);
    let (mut crowded, mut failed) = (LogThrottle::default(), LogThrottle::default());
    loop {
        tokio::select! {
            accepted = socket.accept() => match accepted {
                Ok((stream, remote)) => {
                    strangers.retain(|(_, stranger)| !stranger.is_finished());
                    if strangers.len() >= max_handshakes && let Some(longest) = remove_from_most(&mut strangers) {
                        if let Some(times) = crowded.again() {
                            tracing::warn!(times, "too many strangers at the peer port: the oldest is sent away");
                        }
                        longest.abort();
                    }
                    let greeted = greet(stream, remote, tls.clone(), verifier.clone(), inputs.clone());
                    strangers.push_back((remote.host(), greetings.spawn(greeted)));
                }
                // Probably out of file descriptors: some will be free again.
                Err(error) => {
                    if let Some(times) = failed.again() {
                        tracing::warn!(%error, times, "cannot accept a peer's connection");
                    }
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            },
            // The others were rejected or closed.
            Some(greeted) = greetings.join_next() => if let Ok(Some(connection)) = greeted {
                let RemotePeer { from, lane, .. } = connection.guest;
                let open = connections.spawn(connection.receive(verifier.clone(), inputs.clone()));
                slots.take(from, lane, open, |id| verifier.is_member(id));
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Removes the oldest of the host with the most: so a host that connects again and again does not push out a member.
fn remove_from_most<T>(strangers: &mut VecDeque<(Option<IpAddr>, T)>) -> Option<T> {
    let mut counts = BTreeMap::<_, usize>::new();
    for (host, _) in &*strangers {
        *counts.entry(*host).or_default() += 1;
    }
    let (most, _) = counts.into_iter().max_by_key(|&(_, count)| count)?;
    let oldest = strangers.iter().position(|(host, _)| *host == most)?;
    strangers.remove(oldest).map(|(_, stranger)| stranger)
}

/// Runs the handshake with a new connection; `None` if it was not accepted.
async fn greet(
    stream: Socket,
    remote: RemoteAddr,
    tls: Option<Arc<Tls>>,
    verifier: Arc<PeerVerifier>,
    inputs: mpsc::Sender<Input>,
) -> Option<Connection> {
    let mut decoder = FrameDecoder::new();
    let handshake = async {
        prepare(&stream)?;
        let mut stream = match tls {
            None => Stream::Plain(stream),
            Some(tls) => {
                let stream = tls.accept(stream).await?;
                tls.check_address(&stream, remote).await?;
                stream
            }
        };
        let guest = shake_hands(&mut stream, &mut decoder, &verifier, &inputs).await?;
        Ok(guest.map(|guest| (stream, guest)))
    };
    let error = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(Some((stream, guest)))) => return Some(Connection { stream, decoder, remote, guest }),
        Ok(Ok(None)) => return None,
        Ok(Err(error)) => error,
        Err(_) => io::Error::new(io::ErrorKind::TimedOut, "no handshake in time"),
    };
    if decoder.buffer().is_empty() && is_end(&error) {
        // Probes and scans only check whether the port is open.
        tracing::debug!(address = %remote, %error, "a connection at the peer port said nothing");
    } else {
        tracing::warn!(address = %remote, %error, "rejected connection on peer endpoint");
    }
    None
}

/// Whether a connection was closed or timed out.
fn is_end(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | TimedOut)
}

/// A connection that a peer opened.
struct Connection {
    stream: Stream,
    decoder: FrameDecoder,
    remote: RemoteAddr,
    guest: RemotePeer,
}

impl Connection {
    /// Reads the peer's messages until the connection ends.
    async fn receive(mut self, verifier: Arc<PeerVerifier>, inputs: mpsc::Sender<Input>) {
        let RemotePeer { from, .. } = self.guest;
        let messages = read_messages(&mut self.stream, &mut self.decoder, &self.guest, &verifier, &inputs);
        tokio::select! {
            result = messages => if let Err(error) = result {
                tracing::warn!(address = %self.remote, %error, "a connection at the peer port was closed");
            },
            // It is told when it connects again.
            () = removed(&verifier, from) => {}
        }
        // A member that stops has nobody to report to.
        let _ = inputs.send(Input::Unreachable { peer: from }).await;
    }
}

/// Resolves some time after a member was removed.
async fn removed(verifier: &PeerVerifier, member: NodeId) {
    verifier.removed(member).await;
    tokio::time::sleep(REMOVAL_GRACE_PERIOD).await;
}

async fn read_messages(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    guest: &RemotePeer,
    verifier: &PeerVerifier,
    inputs: &mpsc::Sender<Input>,
) -> io::Result<()> {
    let mut is_member = false;
    decoder.accept_up_to(MAX_STRANGER_FRAME_BYTES);
    loop {
        // This member may have been behind, and learns of the other one only now.
        if !is_member && verifier.is_member(guest.from) {
            is_member = true;
            decoder.accept_messages();
        }
        let (mut messages, read_bytes) = (Vec::new(), decoder.buffer().len());
        while let Some(frame) = decoder.next_frame().map_err(invalid)? {
            match decode_frame(frame).map_err(invalid)? {
                Frame::Message(message) => messages.push(message),
                Frame::Handshake(_)
                | Frame::HandshakeReply(_)
                | Frame::MembersRequest { .. }
                | Frame::Members(_) => return Err(invalid("a second handshake")),
            }
        }
        if !messages.is_empty() {
            let (from, urls, bytes) = (guest.from, guest.urls.clone(), read_bytes - decoder.buffer().len());
            if inputs.send(Input::Peer { from, urls, messages, bytes }).await.is_err() {
                return Ok(());
            }
        }
        decoder.buffer().reserve(READ_BYTES);
        if stream.read_buf(decoder.buffer()).await? == 0 {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_connects_again_and_again_pushes_out_itself() {
        let host = |number: u8| Some(IpAddr::from([10, 0, 0, number]));
        let mut strangers = VecDeque::from([(host(1), 0), (host(2), 1), (host(2), 2), (host(3), 3)]);
        assert_eq!(remove_from_most(&mut strangers), Some(1));
        strangers.push_back((host(2), 4));
        assert_eq!(remove_from_most(&mut strangers), Some(2));
    }
}
