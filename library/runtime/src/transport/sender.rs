//! One lane to one peer: connects, sends the messages in its queue, and reconnects.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tenure_net::Url;
use tenure_net::tls::Stream;
use tenure_peer::{Lane, encode_frame};
use tenure_raft::{Message, NodeId};
use tenure_replica::PeerMessage;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

use super::connection::invalid;
use super::handshake;
use super::member_list::Transport;
use super::queue::QueueReceiver;
use crate::input::Input;
use crate::metrics::Link;

/// How long messages wait for a connection.
const CONNECT_WAIT: Duration = Duration::from_millis(100);
/// The first wait before a connection is tried again; doubled each time.
const FIRST_RETRY: Duration = Duration::from_millis(10);
/// The longest wait.
const LAST_RETRY: Duration = Duration::from_millis(500);
/// The longest wait while nothing listens at the peer's address, as in etcd. A peer that restarts
/// must be reached before it campaigns, and before it ends its bootstrap if it has lost its data.
const LAST_RETRY_IF_DOWN: Duration = Duration::from_millis(100);
/// How many different errors are logged while a peer cannot be reached.
const MAX_LOGGED_ERRORS: usize = 4;

/// One lane to one peer.
pub(crate) struct Sender {
    pub(crate) peer: NodeId,
    pub(crate) lane: Lane,
    pub(crate) urls: watch::Receiver<Vec<Url>>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) messages: QueueReceiver,
    pub(crate) link: Link,
}

impl Sender {
    /// Sends until there will be no more messages.
    pub(crate) async fn run(mut self) {
        let mut retry = FIRST_RETRY;
        let mut logged_errors = Vec::new();
        for attempt in 0.. {
            let url = {
                let urls = self.urls.borrow();
                urls[attempt % urls.len()].clone()
            };
            let Some(connected) = self.connect(&url).await else { return };
            if connected
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
            {
                retry = retry.min(LAST_RETRY_IF_DOWN);
            }
            match connected {
                Ok(stream) => {
                    tracing::debug!(peer = %format_args!("{:x}", self.peer.as_u64()), lane = ?self.lane, %url, "connected");
                    if self.lane == Lane::Urgent {
                        // Scripts wait for this line of etcd.
                        tracing::info!(peer = %format_args!("{:x}", self.peer.as_u64()), "established TCP streaming connection with remote peer");
                    }
                    (retry, logged_errors) = (FIRST_RETRY, Vec::new());
                    self.show_connected(true);
                    let error = self.pump(stream).await;
                    self.show_connected(false);
                    let Some(error) = error else { return };
                    tracing::debug!(peer = %format_args!("{:x}", self.peer.as_u64()), lane = ?self.lane, %error, "peer connection lost");
                    if self
                        .transport
                        .inputs
                        .send(Input::Unreachable { peer: self.peer })
                        .await
                        .is_err()
                    {
                        return;
                    }
                }
                // Once for each new reason: a peer that was down may now reject this member's
                // certificate.
                Err(error) => {
                    let error = tenure_net::tls::in_words(error).to_string();
                    if !logged_errors.contains(&error) && logged_errors.len() < MAX_LOGGED_ERRORS {
                        tracing::info!(peer = %format_args!("{:x}", self.peer.as_u64()), %url, error, "cannot connect to a peer; retrying");
                        logged_errors.push(error);
                    }
                }
            }
            if !self.discard_for(retry).await {
                return;
            }
            retry = (retry * 2).min(LAST_RETRY);
        }
    }

    /// The lane of the heartbeats stands for both.
    fn show_connected(&self, is_connected: bool) {
        if self.lane == Lane::Urgent {
            self.link.is_connected.set(is_connected.into());
        }
    }

    /// Connects. Messages wait a moment for the connection; then they are outdated, and are
    /// returned. `None` if there will be no more messages.
    async fn connect(&mut self, url: &Url) -> Option<io::Result<Stream>> {
        let transport = self.transport.clone();
        let connecting = handshake::connect(self.peer, self.lane, url, &transport);
        tokio::pin!(connecting);
        if let Ok(connected) = tokio::time::timeout(CONNECT_WAIT, &mut connecting).await {
            return Some(connected);
        }
        let mut messages = Vec::new();
        loop {
            tokio::select! {
                connected = &mut connecting => return Some(connected),
                is_more = self.messages.take(&mut messages) => {
                    if !is_more || !self.give_back(&mut messages).await {
                        return None;
                    }
                }
            }
        }
    }

    /// Sends until the connection breaks; `None` if there will be no more messages.
    async fn pump(&mut self, mut stream: Stream) -> Option<io::Error> {
        let mut messages = Vec::new();
        let mut out = BytesMut::new();
        loop {
            let error = tokio::select! {
                is_more = self.messages.take(&mut messages) => {
                    if !is_more {
                        return None;
                    }
                    write_messages(&mut stream, &mut messages, &mut out, &self.link).await.err()
                }
                error = closed(&mut stream) => Some(error),
            };
            if error.is_some() {
                return error;
            }
        }
    }

    /// Returns the messages that arrive meanwhile, since they would be outdated. Returns whether
    /// there will be more.
    async fn discard_for(&mut self, time: Duration) -> bool {
        let until = tokio::time::Instant::now() + time;
        let mut messages = Vec::new();
        loop {
            match tokio::time::timeout_at(until, self.messages.take(&mut messages)).await {
                Err(_) => return true,
                Ok(false) => return false,
                Ok(true) => {
                    if !self.give_back(&mut messages).await {
                        return false;
                    }
                }
            }
        }
    }

    /// Reports messages as not sent. Returns whether the member still runs.
    async fn give_back(&self, messages: &mut Vec<PeerMessage>) -> bool {
        self.link.not_sent.inc_by(messages.len() as u64);
        for message in messages.drain(..) {
            if is_missed(&message)
                && self.transport.inputs.send(Input::NotSent { message }).await.is_err()
            {
                return false;
            }
        }
        true
    }
}

/// Whether the replica acts on the report that this message was not sent; all others are repeated
/// after a timeout.
fn is_missed(message: &PeerMessage) -> bool {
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
        | PeerMessage::StateQuery(_)
        | PeerMessage::StateReport(_)
        | PeerMessage::ExtendTimers(_)
        | PeerMessage::ExtendTimersReply(_)
        | PeerMessage::LogHash(_)
        | PeerMessage::StateHash { .. }
        | PeerMessage::Acknowledged(_) => false,
    }
}

async fn write_messages(
    stream: &mut Stream,
    messages: &mut Vec<PeerMessage>,
    out: &mut BytesMut,
    link: &Link,
) -> io::Result<()> {
    /// Frees the additional memory of a buffer that grew in a burst.
    const KEPT_BYTES: usize = 1 << 20;
    for message in messages.drain(..) {
        if let Err(error) = encode_frame(&message, out) {
            tracing::error!(%error, "dropped an oversized peer message");
        }
    }
    stream.write_all(out).await?;
    // TLS may keep the end of it otherwise.
    stream.flush().await?;
    link.sent_bytes.inc_by(out.len() as u64);
    out.clear();
    if out.capacity() > KEPT_BYTES {
        *out = BytesMut::new();
    }
    Ok(())
}

/// Resolves when the other side closes the connection, on which it sends nothing.
async fn closed(stream: &mut Stream) -> io::Error {
    let mut byte = [0];
    match stream.read(&mut byte).await {
        Ok(0) => io::ErrorKind::ConnectionReset.into(),
        Ok(_) => invalid("unexpected data on a send-only connection"),
        Err(error) => error,
    }
}
