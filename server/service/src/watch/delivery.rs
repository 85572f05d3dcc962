//! Hands the dispatcher's responses to the watch streams, in batches.
//!
//! Waking a task from another thread can take a system call, and streams that wake one by one each
//! write their own TCP segment. So a batch crosses over to the runtime of the clients in one
//! message, and a task there wakes its streams.

use std::mem;

use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::task::JoinSet;

use crate::watch::hub::Outgoing;

/// Responses, each with its reserved place in the outbox of its stream.
type Batch = Vec<(OwnedPermit<Outgoing>, Outgoing)>;

/// The dispatcher's end of the delivery task.
pub(super) struct Delivery {
    batch: Batch,
    /// The queue of batches, which the capacities of the outboxes bound.
    batches: mpsc::UnboundedSender<Batch>,
}

impl Delivery {
    /// Starts the task on the current runtime, in `tasks`, whose owner watches for panics. The task
    /// ends after the result has been dropped.
    pub(super) fn start(tasks: &mut JoinSet<()>) -> Delivery {
        let (batches, mut queue) = mpsc::unbounded_channel::<Batch>();
        tasks.spawn(async move {
            while let Some(batch) = queue.recv().await {
                for (permit, outgoing) in batch {
                    permit.send(outgoing);
                }
            }
        });
        Delivery { batch: Batch::new(), batches }
    }

    pub(super) fn add(&mut self, permit: OwnedPermit<Outgoing>, outgoing: Outgoing) {
        self.batch.push((permit, outgoing));
    }

    /// Sends the responses that were added since the last call.
    pub(super) fn flush(&mut self) {
        if !self.batch.is_empty() {
            // If the runtime has stopped, so have the streams.
            let _ = self.batches.send(mem::take(&mut self.batch));
        }
    }
}
