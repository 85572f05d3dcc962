//! Admission control for writes, which bounds the bytes in flight.
//!
//! Writes are executed in the order of the leader's log, and the leader accepts only a limited
//! number of uncommitted bytes. A client with many large writes could take all of that capacity. So
//! each member keeps only a small amount in flight, and the remaining writes wait in a queue that
//! is fair by their [`Cost`]. That also bounds the work that waits to be applied. On slow links,
//! the `write_window` lowers the amount further.

use std::time::Duration;

use tenure_store::{Cost, Work};
use tokio::time::{Instant, sleep};

use super::contention::HEAVY_BYTES;
use super::fair_queue::{FairQueue, Permit, Policy};
use super::memory_budget::Usage;
use super::write_rates::Bill;
use super::write_window::WriteWindow;
use crate::error::{Error, Limit};

/// Limit on the writes that one member has in flight, as the sum of their [`permit_bytes`]. The
/// reserve and one heavy write come on top. Seven members at this limit together stay within the
/// leader's limit on uncommitted entries.
pub(super) const MAX_BYTES: usize = 15 << 19;
/// The fixed number of bytes that admission control charges for each write, in addition to its
/// cost.
const WRITE_BYTES: usize = 1 << 10;
/// The weight of apply in a permit. Several threads share the work for an entry's bytes, but all
/// later writes and linearizable reads wait for the one thread that applies it.
const APPLY_WEIGHT: u64 = 2;
/// The least that an [uncertain operation](Cost::uncertain_operations) takes of the window.
const MARGIN_BYTES: u64 = 32 << 10;
/// The amount by which the cost of a write may exceed its estimate without any consequence.
pub(crate) const SMALL_BYTES: u64 = 4 << 10;
/// Maximum time that a write waits for admission. It is then rejected, and is certainly not
/// executed.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5);
/// The size from which a transaction that is still arriving is assumed to be a write, and may be
/// shed before it is decoded.
const LARGE_BYTES: usize = 256 << 10;

pub(super) const POLICY: Policy = Policy {
    limit: Limit::Writes,
    capacity: MAX_BYTES,
    reserve: 512 << 10,
    allowance: 64 << 10,
    sheds_load: true,
    // Load shedding bounds the queue.
    max_waiting: usize::MAX,
    max_wait: MAX_WAIT,
    credit: 1 << 20,
    is_long_lived: false,
};

/// Returns the share of the capacity that a write takes while it is in flight.
pub(crate) fn permit_bytes(cost: &Cost) -> usize {
    let apply_bytes = APPLY_WEIGHT * cost.apply_bytes();
    WRITE_BYTES + cost.bytes().max(apply_bytes).max(cost.uncertain_operations() * MARGIN_BYTES) as usize
}

/// The fair queue that admits the writes of all clients. Clones share the same queue.
#[derive(Clone)]
pub struct WriteAdmission {
    pub(crate) queue: FairQueue,
    /// The queue of the heavy writes, of which one at a time is in flight besides the others.
    heavy: FairQueue,
}

impl WriteAdmission {
    pub(crate) fn new() -> WriteAdmission {
        let heavy = FairQueue::new(Policy { capacity: 1, reserve: 0, ..POLICY });
        WriteAdmission { queue: FairQueue::new(POLICY), heavy }
    }

    /// The bytes that admission control has charged for the writes in flight, and the limit on
    /// them.
    pub fn usage(&self) -> Usage {
        let Usage { used, limit } = self.queue.usage();
        Usage { used: used + self.heavy.usage().used, limit }
    }

    /// Rejects a large request that is still arriving with [`Error::Overloaded`] if a write of its
    /// size would be shed now.
    ///
    /// Under overload, receiving every request in full would use all CPU time, and a rejection
    /// would then take seconds.
    ///
    /// After its first chunk, the request is rejected only if other writes of its connection are
    /// waiting. Otherwise every slow upload from an overloaded host would fail, because that host
    /// is over its limit at some point during the upload.
    pub fn check_arriving(&self, size_bytes: usize, is_first_chunk: bool) -> Result<(), Error> {
        let is_shed =
            size_bytes >= LARGE_BYTES && self.queue.would_shed(size_bytes, !is_first_chunk);
        if is_shed { Err(self.queue.refuse()) } else { Ok(()) }
    }

    /// Waits until a write with these [`permit_bytes`] may be proposed.
    pub(crate) async fn admit(&self, cost: usize, window: &WriteWindow) -> Result<Permit, Error> {
        // The waits are boxed, to keep the future small for the usual write.
        if cost > HEAVY_BYTES {
            return Box::pin(self.wait_as_heavy(cost, window)).await;
        }
        match self.queue.try_acquire(cost) {
            Some(permit) => Ok(permit),
            None => Box::pin(self.wait(cost, || window.latency())).await,
        }
    }

    /// Waits until the previous heavy write has completed, and for the pause after it.
    async fn wait_as_heavy(&self, cost: usize, window: &WriteWindow) -> Result<Permit, Error> {
        let permit = self.heavy.acquire(cost).await.map_err(|_| self.queue.refuse())?;
        let pause = window.contention.pause(Instant::now());
        if !pause.is_zero() {
            sleep(pause).await;
        }
        Ok(permit)
    }

    /// Settles the current client's charges for a write whose `work` has been counted.
    pub(crate) fn settle(&self, estimate: Cost, bill: Option<Box<Bill>>, work: Work) {
        let cost = estimate.settled(work);
        let excess = cost.bytes().saturating_sub(estimate.bytes());
        if excess > SMALL_BYTES {
            self.queue.settle(excess as usize);
        }
        if let Some(mut bill) = bill {
            bill.settle(cost);
        }
    }

    /// Under a lasting overload, the oldest write is always one whose client is about to give up,
    /// and so none would succeed in time. Such a write therefore yields to those of its host that
    /// have more time. It is not rejected, because the queue may be due to a stall that has ended.
    async fn wait(&self, cost: usize, latency: impl Fn() -> Duration) -> Result<Permit, Error> {
        let permit = self.queue.acquire(cost).await?;
        let response_at = Instant::now() + latency() * 3 / 2;
        match DEADLINE.try_with(|&deadline| deadline) {
            Ok(deadline) if deadline < response_at => self.queue.defer(permit, deadline).await,
            Ok(_) | Err(_) => Ok(permit),
        }
    }
}

tokio::task_local! {
    /// The time at which the client of the current call gives up.
    static DEADLINE: Instant;
}

/// Runs `call`, and tells admission control that its client waits only until `deadline`.
pub fn with_deadline<F: Future>(deadline: Instant, call: F) -> impl Future<Output = F::Output> {
    DEADLINE.scope(deadline, call)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the order in which waiting writes are admitted, given their timeouts in seconds. A
    /// write in flight takes ten seconds.
    async fn order_of_admission(timeouts: [u64; 3]) -> Vec<u64> {
        let admission = WriteAdmission::new();
        admission.queue.set_window(1);
        let blocker = admission.wait(1, Duration::default).await.unwrap();
        let (sender, mut admitted) = tokio::sync::mpsc::unbounded_channel();
        for timeout in timeouts {
            let admission = admission.clone();
            let sender = sender.clone();
            let deadline = Instant::now() + Duration::from_secs(timeout);
            tokio::spawn(with_deadline(deadline, async move {
                let _permit = admission.wait(1, || Duration::from_secs(10)).await.unwrap();
                sender.send(timeout).unwrap();
            }));
            tokio::task::yield_now().await;
        }
        drop((blocker, sender));
        let mut order = Vec::new();
        while let Some(timeout) = admitted.recv().await {
            order.push(timeout);
        }
        order
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_would_miss_their_deadlines_go_last_and_the_most_hopeful_of_them_first() {
        assert_eq!(order_of_admission([20, 40, 30]).await, [20, 40, 30]);
        assert_eq!(order_of_admission([10, 40, 30]).await, [40, 30, 10]);
        assert_eq!(order_of_admission([8, 10, 9]).await, [10, 9, 8]);
    }
}
