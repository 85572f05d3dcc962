//! The sender task of one lane to one peer, which connects, sends the queued messages, and
//! reconnects after a failure. While it has no connection, it also takes one that the peer offers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tenure_net::Url;
use tenure_net::tls::Stream;
use tenure_peer::{Frame, FrameDecoder, Lane, decode_frame, encode_keepalive};
use tenure_raft::{Message, NodeId};
use tenure_replica::PeerMessage;
use tokio::io::{ReadHalf, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::connection::invalid;
use super::dialer::Dialer;
use super::handshake::{self, Established};
use super::keepalive::{Keepalive, RECEIVER_INTERVAL, SENDER_INTERVAL};
use super::member_list::{REMOVAL_GRACE_PERIOD, TransportContext};
use super::mesh::Outlet;
use super::output::{Output, SharedOutput};
use super::queue::QueueReceiver;
use crate::connections::{Offer, PeerConnection, Role};
use crate::input::Input;
use crate::metrics::Link;

/// The time for which queued messages are kept while a connection is being established.
const CONNECT_WAIT: Duration = Duration::from_millis(100);
/// The initial backoff before reconnecting. The backoff doubles after each attempt.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
/// The maximum backoff before reconnecting.
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// The maximum backoff while the peer refuses connections, as in etcd. The backoff is short because
/// a restarted peer must be reached before it campaigns and, if it has lost its data, before it
/// finishes bootstrapping.
const MAX_BACKOFF_IF_DOWN: Duration = Duration::from_millis(100);
/// Maximum distinct errors that are logged while a peer is unreachable.
const MAX_LOGGED_ERRORS: usize = 4;

/// The state of the task that sends one class of messages (urgent or bulk) to one peer, over its
/// own connection.
pub(crate) struct Sender {
    pub(crate) peer: NodeId,
    pub(crate) lane: Lane,
    pub(crate) urls: watch::Receiver<Vec<Url>>,
    pub(crate) transport: Arc<TransportContext>,
    pub(crate) messages: QueueReceiver,
    pub(crate) link: Link,
}

impl Sender {
    /// Connects, sends and reconnects, until the queue is closed or the event loop has ended.
    pub(crate) async fn run(mut self, mut offers: mpsc::Receiver<Offer>) {
        let peer = format!("{:x}", self.peer.as_u64());
        let mut retry = MIN_BACKOFF;
        let mut logged_errors = Vec::new();
        let mut offer = None;
        let mut dialer = Dialer::default();
        loop {
            let Some((url, connected)) = self.connect(&mut dialer, offer, &mut offers).await else {
                return;
            };
            let shown_url = url.as_ref().map(tracing::field::display);
            if connected
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
            {
                retry = retry.min(MAX_BACKOFF_IF_DOWN);
            }
            match connected {
                Ok(established) => {
                    tracing::debug!(%peer, lane = ?self.lane, url = shown_url, "connected");
                    if self.lane == Lane::Urgent {
                        // This is etcd's wording, because scripts wait for this line.
                        tracing::info!(
                            %peer,
                            protocol = established.connection.version,
                            "established TCP streaming connection with remote peer"
                        );
                    }
                    (retry, logged_errors) = (MIN_BACKOFF, Vec::new());
                    dialer.reset(&self.urls.borrow(), url.as_ref());
                    self.set_connected(true);
                    let error = self.pump(established, &mut offers).await;
                    self.set_connected(false);
                    let Some(error) = error else { return };
                    tracing::debug!(%peer, lane = ?self.lane, %error, "peer connection lost");
                    if !self.link.relayed.get(self.lane)
                        && self
                            .transport
                            .inputs
                            .send(Input::Unreachable { peer: self.peer })
                            .await
                            .is_err()
                    {
                        return;
                    }
                }
                // Log each distinct error once: a peer that was down may now reject this member's
                // certificate.
                Err(error) => {
                    let error = tenure_net::tls::explain_error(error).to_string();
                    if !logged_errors.contains(&error) && logged_errors.len() < MAX_LOGGED_ERRORS {
                        tracing::info!(
                            %peer,
                            url = shown_url,
                            error,
                            "cannot connect to a peer; retrying"
                        );
                        logged_errors.push(error);
                    }
                }
            }
            let backoff = async {
                tokio::select! {
                    () = sleep(retry) => None,
                    Some(offer) = offers.recv() => Some(offer),
                }
            };
            let Some(offered) = self.discard_during(backoff).await else { return };
            offer = offered;
            retry = (retry * 2).min(MAX_BACKOFF);
        }
    }

    /// Updates the metric that shows whether the peer is connected. Of the two connections to a
    /// peer, only the one for urgent messages, such as heartbeats, sets the metric.
    fn set_connected(&self, is_connected: bool) {
        if self.lane == Lane::Urgent {
            self.link.is_connected.set(is_connected.into());
        }
    }

    /// Dials the peer, unless it offers a connection first. If that takes longer than
    /// `CONNECT_WAIT`, queued messages are discarded. Returns the dialed URL, if any, and the
    /// result; or `None` if the queue is closed or the event loop has ended.
    async fn connect(
        &mut self,
        dialer: &mut Dialer,
        offer: Option<Offer>,
        offers: &mut mpsc::Receiver<Offer>,
    ) -> Option<(Option<Url>, io::Result<Established>)> {
        if let Some(offer) = offer {
            return Some((None, handshake::accept_offer(offer).await));
        }
        let Sender { peer, lane, .. } = *self;
        let transport = self.transport.clone();
        let urls = self.urls.borrow().clone();
        let dialing = async {
            let (url, socket) = dialer.next(&transport.host, &urls, lane).await;
            let role = Role::Sending(url.clone());
            let result = match socket {
                Ok(socket) => handshake::initiate(socket, peer, lane, role, &url, &transport).await,
                Err(error) => Err(error),
            };
            (Some(url), result)
        };
        let mut connecting = Box::pin(async {
            tokio::select! {
                biased;
                result = dialing => result,
                Some(offer) = offers.recv() => (None, handshake::accept_offer(offer).await),
            }
        });
        if let Ok(connected) = timeout(CONNECT_WAIT, &mut connecting).await {
            return Some(connected);
        }
        self.discard_during(connecting).await
    }

    /// Sends queued messages until the connection breaks, and returns the error. Returns `None` if
    /// the queue is closed.
    pub(super) async fn pump(
        &mut self,
        Established { stream, decoder, connection }: Established,
        offers: &mut mpsc::Receiver<Offer>,
    ) -> Option<io::Error> {
        let (reader, writer) = split(stream);
        let output = Output::new(writer, self.link.clone(), connection.version);
        let output = Arc::new(SharedOutput::new(output));
        self.messages.attach(&output);
        let sending = async {
            let mut messages = Vec::new();
            let mut frames = BytesMut::new();
            let mut keepalive = Keepalive::new(&connection, SENDER_INTERVAL);
            let mut outlet = self.transport.mesh(self.lane).outlet(&connection);
            let mut is_open = true;
            while is_open {
                tokio::select! {
                    biased;
                    () = self.messages.ready() => {
                        // Without this, a steady flow of messages would starve the tunnels.
                        if let Some(outlet) = &mut outlet {
                            outlet.take_ready(&mut frames);
                        }
                    }
                    taken = take_relay_frames(&mut outlet, &mut frames), if outlet.is_some() => {
                        // A sender that was retired during its handshake has displaced this one.
                        // Its queue is closed, so it never gets here itself.
                        if taken.is_none() {
                            outlet = self.transport.mesh(self.lane).outlet(&connection);
                        }
                    }
                    () = keepalive.due() => encode_keepalive(&mut frames),
                    // If this connection is dead, the peer repeats its offer until that shows.
                    Some(_) = offers.recv() => {}
                }
                let mut output = output.lock().await;
                output.append(&mut frames);
                is_open = self.messages.take(&mut messages);
                messages.drain(..).for_each(|message| output.encode(&message));
                output.write().await?;
            }
            Ok(())
        };
        let reading = read_keepalives(reader, decoder, &connection);
        tokio::pin!(reading);
        let error = tokio::select! {
            biased;
            () = connection.superseded.cancelled() => Some(invalid("the peer has a new process")),
            result = &mut reading => return result.err(),
            result = sending => result.err(),
        };
        if error.is_none() {
            // Let the peer close first. A keepalive that reached a closed socket would reset the
            // connection, and discard the messages that are not yet delivered.
            let closing = async {
                output.lock().await.shutdown().await?;
                reading.await
            };
            let _ = timeout(REMOVAL_GRACE_PERIOD, closing).await;
        }
        error
    }

    /// Waits for `future`, and discards the messages that are queued meanwhile, since they would be
    /// stale. Returns `None` if the queue is closed or the event loop has ended.
    pub(super) async fn discard_during<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(future);
        let mut messages = Vec::new();
        loop {
            tokio::select! {
                output = &mut future => return Some(output),
                () = self.messages.ready() => {
                    let is_open = self.messages.take(&mut messages);
                    if !is_open || !self.report_not_sent(&mut messages).await {
                        return None;
                    }
                }
            }
        }
    }

    /// Discards `messages`, counts them as not sent, and reports them to the replica if it needs to
    /// know. Returns false if the event loop has ended.
    async fn report_not_sent(&self, messages: &mut Vec<PeerMessage>) -> bool {
        self.link.not_sent.inc_by(messages.len() as u64);
        for message in messages.drain(..) {
            if needs_report(&message)
                && self.transport.inputs.send(Input::NotSent { message }).await.is_err()
            {
                return false;
            }
        }
        true
    }
}

/// Whether the replica must be notified if this message is not sent. All other messages are
/// retransmitted after a timeout.
fn needs_report(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Forward(_) => true,
        PeerMessage::Raft(envelope) => matches!(envelope.message, Message::AppendEntries { .. }),
        PeerMessage::ForwardRefused(_)
        | PeerMessage::ForwardProbe(_)
        | PeerMessage::ForwardMissing(_)
        | PeerMessage::ChangeMembers(_)
        | PeerMessage::MembersChanged(_)
        | PeerMessage::DiskSpace { .. }
        | PeerMessage::Repair(_)
        | PeerMessage::Takeover(_)
        | PeerMessage::ExtendTimers(_)
        | PeerMessage::Placement(_)
        | PeerMessage::ExtendTimersReply(_)
        | PeerMessage::LogMatch(_)
        | PeerMessage::StateHash { .. }
        | PeerMessage::Acknowledged(_) => false,
    }
}

async fn take_relay_frames(outlet: &mut Option<Outlet>, out: &mut BytesMut) -> Option<()> {
    outlet.as_mut()?.take(out).await
}

/// Reads the receiver's keepalives. Fails when they end, or if anything else arrives.
async fn read_keepalives(
    mut reader: ReadHalf<Stream>,
    mut decoder: FrameDecoder,
    connection: &PeerConnection,
) -> io::Result<()> {
    let mut keepalive = Keepalive::new(connection, RECEIVER_INTERVAL);
    loop {
        keepalive.fill(&mut reader, decoder.buffer(), |_| {}).await?;
        while let Some(frame) = decoder.next_frame().map_err(invalid)? {
            if !matches!(decode_frame(frame), Ok(Frame::Keepalive)) {
                return Err(invalid("unexpected data on a send-only connection"));
            }
        }
    }
}

#[cfg(test)]
mod tests;
