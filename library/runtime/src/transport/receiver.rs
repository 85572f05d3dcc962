//! The receiving end of a connection, which passes a peer's messages to the event loop.

use std::io;
use std::sync::Arc;

use tenure_net::Url;
use tenure_net::tls::Stream;
use tenure_peer::{Frame, FrameDecoder, Lane, decode_frame};
use tokio::io::{ReadHalf, split};
use tokio::time::{Duration, Instant};

use super::connection::{invalid, is_end};
use super::keepalive::{Keepalive, RECEIVER_INTERVAL, SENDER_INTERVAL, write_keepalive};
use super::member_list::TransportContext;
use crate::connections::PeerConnection;
use crate::input::Input;

/// The minimum free space in the read buffer before each read from the socket.
const READ_BYTES: usize = 64 << 10;
/// The maximum frame size from a peer that this member knows neither as a member nor as its leader.
const MAX_UNKNOWN_PEER_FRAME_BYTES: usize = 2 << 20;
/// The minimum time between two reports of a frame that is still arriving.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// The state of the task that reads one connection.
pub(super) struct Receiver {
    pub(super) decoder: FrameDecoder,
    pub(super) connection: Arc<PeerConnection>,
    /// The URLs at which the peer gets replies if it is not in the member list.
    pub(super) urls: Arc<[Url]>,
    /// The remote address, for the log.
    pub(super) address: String,
}

impl Receiver {
    /// Forwards the peer's messages to the event loop, and then reports the peer as unreachable.
    /// Forwarding stops when the connection ends, when the peer is removed from the cluster, or
    /// when the member list shows another data directory id for the peer than its handshake did.
    pub(super) async fn receive(mut self, stream: Stream, transport: Arc<TransportContext>) {
        let connection = self.connection.clone();
        let peer = connection.hello.from;
        let (reader, mut writer) = split(stream);
        let keepalives = async {
            let mut keepalive = Keepalive::new(&connection, RECEIVER_INTERVAL);
            loop {
                keepalive.due().await;
                // The reader notices a broken connection, after the peer's last messages.
                let _ = write_keepalive(&mut writer).await;
            }
        };
        let mut was_used = false;
        tokio::select! {
            biased;
            // The member is not unreachable: another of its processes has just connected.
            () = connection.superseded.cancelled() => return,
            () = transport.outdated(peer, connection.hello.directory_id) => {}
            () = keepalives => {}
            result = self.read_messages(reader, &mut was_used, &transport) => {
                // A closed connection is not logged: a peer that stops just closes its socket,
                // without TLS's close_notify.
                if let Some(error) = result.err().filter(|error| !is_end(error)) {
                    tracing::warn!(address = %self.address, %error, "closed a peer connection");
                }
            }
        }
        transport.record_if_dialed(&connection);
        // A peer abandons its own dial when it grants a reverse connection, which is no failure.
        if !was_used && transport.connections.is_reversed(&connection) {
            return;
        }
        // If the peer has died, its other path ends too, and the later of the two reports it.
        let mesh = transport.mesh(connection.lane);
        let has_other_path = if connection.is_relayed() {
            mesh.routes().borrow().is_direct(peer)
        } else {
            mesh.has_tunnel_from(peer)
        };
        if has_other_path {
            return;
        }
        // Sending fails only if this member is stopping.
        let _ = transport.inputs.send(Input::Unreachable { peer }).await;
    }

    async fn read_messages(
        &mut self,
        mut reader: ReadHalf<Stream>,
        was_used: &mut bool,
        transport: &TransportContext,
    ) -> io::Result<()> {
        let Receiver { decoder, connection, urls, .. } = self;
        let peer = connection.hello.from;
        let mut keepalive = Keepalive::new(connection, SENDER_INTERVAL);
        let mut inlet = transport.mesh(connection.lane).inlet(connection);
        let mut is_trusted = false;
        // The time at which the incomplete frame began to arrive, or was last reported.
        let mut partial_at = None;
        decoder.accept_up_to(MAX_UNKNOWN_PEER_FRAME_BYTES);
        loop {
            // Check on every read: this member may have been behind, and may learn of the peer only
            // now, or from the entries that the peer is about to send.
            if !is_trusted && (transport.is_member(peer) || transport.is_leader(peer)) {
                is_trusted = true;
                decoder.accept_messages();
            }
            let mut messages = Vec::new();
            let mut bytes = 0;
            while let Some(frame) = decoder.next_frame().map_err(invalid)? {
                partial_at = None;
                let frame_bytes = size_of::<u32>() + frame.len();
                match decode_frame(frame).map_err(invalid)? {
                    Frame::Message(message) => {
                        messages.push(message);
                        bytes += frame_bytes;
                    }
                    Frame::Keepalive => {}
                    Frame::Relay(frame) => {
                        if let Some(inlet) = &inlet {
                            inlet.on_frame(frame);
                        }
                    }
                    Frame::Handshake(_)
                    | Frame::HandshakeReply(_)
                    | Frame::Request(_)
                    | Frame::Response(_)
                    | Frame::MembersRequest { .. }
                    | Frame::Members(_) => return Err(invalid("unexpected handshake")),
                }
            }
            if !messages.is_empty() {
                *was_used = true;
                let input = Input::Peer {
                    connection: connection.clone(),
                    urls: urls.clone(),
                    messages,
                    bytes,
                };
                if transport.inputs.send(input).await.is_err() {
                    return Ok(());
                }
            }
            if connection.lane == Lane::Bulk
                && !decoder.buffer().is_empty()
                && partial_at.get_or_insert_with(Instant::now).elapsed() >= PROGRESS_INTERVAL
            {
                partial_at = Some(Instant::now());
                // If the queue is full, the next report takes the place of this one.
                let _ = transport.inputs.try_send(Input::Receiving { peer });
            }
            decoder.buffer().reserve(READ_BYTES);
            let set_silent = |is_silent| {
                if let Some(inlet) = &mut inlet {
                    inlet.set_silent(is_silent);
                }
            };
            keepalive.fill(&mut reader, decoder.buffer(), set_silent).await?;
        }
    }
}
