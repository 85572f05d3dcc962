//! One lane to one peer, shared by two tasks: the event loop puts messages in and never waits, the
//! sender takes them out.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_raft::Time;
use tenure_replica::{Lane, LaneBounds, PeerMessage};
use tokio::sync::Notify;

/// How many bytes the sender takes at a time: what it has taken no longer counts as waiting.
const MAX_TAKEN_BYTES: usize = 256 << 10;

/// A queue and the two ends of it.
pub(crate) fn queue(bounds: LaneBounds) -> (QueueSender, QueueReceiver) {
    let lane = Waiting { lane: Lane::new(bounds), is_closed: false };
    let shared = Arc::new(Shared { waiting: Mutex::new(lane), changed: Notify::new() });
    (QueueSender { shared: shared.clone() }, QueueReceiver { shared })
}

struct Shared {
    waiting: Mutex<Waiting>,
    /// Notified when there is a message, or when there will be no more.
    changed: Notify,
}

struct Waiting {
    lane: Lane,
    is_closed: bool,
}

impl Shared {
    /// The lock is held only for a moment.
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The event loop's end. When it is dropped, queued messages are still sent.
pub(crate) struct QueueSender {
    shared: Arc<Shared>,
}

impl QueueSender {
    /// Takes a message, or returns it if there is no space.
    pub(crate) fn push(&self, now: Time, message: PeerMessage) -> Option<PeerMessage> {
        let refused = self.shared.waiting().lane.push(now, message);
        self.shared.changed.notify_one();
        refused
    }
}

impl Drop for QueueSender {
    fn drop(&mut self) {
        self.shared.waiting().is_closed = true;
        self.shared.changed.notify_one();
    }
}

/// The sender's end.
pub(crate) struct QueueReceiver {
    shared: Arc<Shared>,
}

impl QueueReceiver {
    /// Waits until there are messages, and takes some of them. Returns false when there will be no
    /// more.
    pub(crate) async fn take(&mut self, messages: &mut Vec<PeerMessage>) -> bool {
        loop {
            let is_closed = {
                let mut waiting = self.shared.waiting();
                let mut bytes = 0;
                while bytes < MAX_TAKEN_BYTES
                    && let Some(message) = waiting.lane.pop()
                {
                    bytes += message.size_bytes();
                    messages.push(message);
                }
                waiting.is_closed
            };
            if !messages.is_empty() || is_closed {
                return !messages.is_empty();
            }
            self.shared.changed.notified().await;
        }
    }
}
