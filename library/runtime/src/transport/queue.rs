//! The send queue of one lane to one peer. The event loop pushes messages without ever waiting, and
//! the sender task takes them out.
//!
//! Waking the sender task's thread takes longer than writing a few small messages. So the event
//! loop writes those itself, if the connection is idle.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tenure_raft::Time;
use tenure_replica::{LaneBounds, LaneQueue, PeerMessage};
use tokio::sync::Notify;

use super::output::SharedOutput;

/// The number of bytes after which a sender task stops taking messages from its queue for one
/// socket write. The limit matters because taken messages no longer count towards the queue's size
/// limits.
const MAX_TAKEN_BYTES: usize = 256 << 10;
/// The maximum size of the messages that the event loop writes itself, in bytes. A busy event loop
/// has larger batches, and leaves their encoding and encryption to the sender task.
const MAX_DIRECT_BYTES: usize = 4 << 10;

/// Creates a send queue with the given bounds, and returns its two ends.
pub(crate) fn queue(bounds: LaneBounds) -> (QueueSender, QueueReceiver) {
    let lane = Waiting { lane: LaneQueue::new(bounds), is_closed: false, output: Weak::new() };
    let shared = Arc::new(Shared { waiting: Mutex::new(lane), changed: Notify::new() });
    (QueueSender { shared: shared.clone(), needs_flush: false }, QueueReceiver { shared })
}

struct Shared {
    waiting: Mutex<Waiting>,
    /// Notified when the sender task has something to write, or the queue is closed.
    changed: Notify,
}

struct Waiting {
    lane: LaneQueue,
    is_closed: bool,
    /// The writing half of the connection, while there is one.
    output: Weak<SharedOutput>,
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
    needs_flush: bool,
}

impl QueueSender {
    /// Queues a message until [`Self::flush`], or returns it if the queue is full.
    pub(crate) fn push(&mut self, now: Time, message: PeerMessage) -> Option<PeerMessage> {
        self.needs_flush = true;
        self.shared.waiting().lane.push(now, message)
    }

    /// Writes the queued messages if that takes little time, and otherwise wakes the sender task.
    pub(crate) fn flush(&mut self) {
        if std::mem::take(&mut self.needs_flush) && !self.try_write() {
            self.shared.changed.notify_one();
        }
    }

    /// Writes without waiting. Returns whether nothing is left for the sender task.
    fn try_write(&self) -> bool {
        let mut waiting = self.shared.waiting();
        if waiting.lane.bytes() > MAX_DIRECT_BYTES {
            return false;
        }
        let Some(output) = waiting.output.upgrade() else { return false };
        // The sender task holds this lock from taking messages until it has written them, so no
        // message overtakes another.
        let Ok(mut output) = output.try_lock() else { return false };
        if !output.is_idle() {
            return false;
        }
        while let Some(message) = waiting.lane.pop() {
            output.encode(&message);
        }
        drop(waiting);
        output.try_write()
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
    /// Lets the event loop write to `output`, until that is dropped.
    pub(super) fn attach(&self, output: &Arc<SharedOutput>) {
        self.shared.waiting().output = Arc::downgrade(output);
    }

    /// Waits until there are messages, the event loop has left a write unfinished, or the queue is
    /// closed. May also return for no reason. Cancel safe.
    pub(super) async fn ready(&self) {
        let is_ready = {
            let waiting = self.shared.waiting();
            !waiting.lane.is_empty() || waiting.is_closed
        };
        if !is_ready {
            self.shared.changed.notified().await;
        }
    }

    /// Moves up to about `MAX_TAKEN_BYTES` of messages into the empty `messages`. Returns false
    /// once the queue is closed and empty.
    pub(super) fn take(&mut self, messages: &mut Vec<PeerMessage>) -> bool {
        let mut waiting = self.shared.waiting();
        let mut bytes = 0;
        while bytes < MAX_TAKEN_BYTES
            && let Some(message) = waiting.lane.pop()
        {
            bytes += message.size_bytes();
            messages.push(message);
        }
        !messages.is_empty() || !waiting.is_closed
    }
}
