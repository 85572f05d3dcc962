//! The send queue of one lane to one peer. The event loop pushes messages without ever waiting, and
//! the sender task takes them out.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_raft::Time;
use tenure_replica::{LaneBounds, LaneQueue, PeerMessage};
use tokio::sync::Notify;

/// The number of bytes after which a sender task stops taking messages from its queue for one
/// socket write. The limit matters because taken messages no longer count towards the queue's size
/// limits.
const MAX_TAKEN_BYTES: usize = 256 << 10;

/// Creates a send queue with the given bounds, and returns its two ends.
pub(crate) fn queue(bounds: LaneBounds) -> (QueueSender, QueueReceiver) {
    let lane = Waiting { lane: LaneQueue::new(bounds), is_closed: false };
    let shared = Arc::new(Shared { waiting: Mutex::new(lane), changed: Notify::new() });
    (QueueSender { shared: shared.clone() }, QueueReceiver { shared })
}

struct Shared {
    waiting: Mutex<Waiting>,
    /// Notified when a message is pushed, or the queue is closed.
    changed: Notify,
}

struct Waiting {
    lane: LaneQueue,
    is_closed: bool,
}

impl Shared {
    /// Locks the queue. The lock is only held briefly, so the event loop may take it.
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The event loop's end of a send queue. Dropping it closes the queue, but the queued messages are
/// still sent.
pub(crate) struct QueueSender {
    shared: Arc<Shared>,
}

impl QueueSender {
    /// Queues a message, or returns it if the queue is full.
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

/// The sender task's end of a send queue.
pub(crate) struct QueueReceiver {
    shared: Arc<Shared>,
}

impl QueueReceiver {
    /// Waits for messages, and moves up to about `MAX_TAKEN_BYTES` of them into `messages`. Returns
    /// false once the queue is closed and empty.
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
