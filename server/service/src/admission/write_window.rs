//! Adapts the bytes of writes in flight to the links between the members.
//!
//! Lease renewals and sessions' pings are entries, and wait behind all admitted writes. A limit in
//! bytes that suits a fast link is a queue of a minute on a slow one. So the limit follows the time
//! that writes spend in the network's queues. The time for disks and for applying does not count:
//! these get more efficient with larger batches, and a smaller window would only lower throughput.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tenure_kv::Replica;
use tenure_net::{DelayControl, DelaySample};
use tokio::time::{Duration, Instant};

use super::fair_queue::{FairQueue, Permit};

/// The window of a member that has just started: half a second at 1 Mbit/s.
const INITIAL_BYTES: usize = 64 << 10;
/// The smallest window. Those of five members together take under two seconds at 100 kbit/s.
const MIN_BYTES: usize = 4 << 10;

/// The controller of the window of one queue of writes.
pub(crate) struct WriteWindow {
    control: DelayControl,
    /// The latency that distance and disks explain, in microseconds.
    unqueued_us: AtomicU64,
    /// The total time so far in which writes have waited for something other than replication, in
    /// microseconds.
    excused_us: AtomicU64,
}

impl WriteWindow {
    pub(crate) fn new(queue: &FairQueue, election_timeout: Duration) -> Arc<WriteWindow> {
        queue.set_window(INITIAL_BYTES);
        let control = DelayControl {
            target: election_timeout * 3 / 4,
            min_bytes: MIN_BYTES,
            max_bytes: queue.usage().limit,
        };
        Arc::new(WriteWindow { control, unqueued_us: 0.into(), excused_us: 0.into() })
    }

    /// Starts timing a write that is about to be proposed.
    pub(crate) fn time(self: &Arc<Self>, permit: Permit) -> TimedPermit {
        let excused_us = self.excused_us.load(Relaxed);
        let in_flight_bytes = permit.queue().usage().used;
        TimedPermit {
            permit,
            in_flight_bytes,
            window: self.clone(),
            began: Instant::now(),
            excused_us,
        }
    }
}

/// The permit of a write in flight. Dropping it adjusts the window to the write's delay.
pub(crate) struct TimedPermit {
    permit: Permit,
    /// The bytes that were in flight at the time `began`.
    in_flight_bytes: usize,
    window: Arc<WriteWindow>,
    began: Instant,
    /// The window's `excused_us` at the time `began`.
    excused_us: u64,
}

impl Drop for TimedPermit {
    fn drop(&mut self) {
        let WriteWindow { control, unqueued_us, excused_us } = &*self.window;
        let explained_us = unqueued_us.load(Relaxed) + excused_us.load(Relaxed) - self.excused_us;
        let queue = self.permit.queue();
        let sample = DelaySample {
            bytes: self.permit.cost(),
            // The last write of a batch completes alone, but has not waited alone.
            in_flight_bytes: self.in_flight_bytes.max(queue.usage().used),
            delay: self.began.elapsed().saturating_sub(Duration::from_micros(explained_us)),
        };
        queue.set_window(control.next_window(queue.window(), sample));
    }
}

/// The event loop's end of a [`WriteWindow`], which reports the delays that are not the network's.
pub(crate) struct DelayReporter {
    window: Arc<WriteWindow>,
    /// The end of the previous batch, if writes were then waiting for something else.
    excused_since: Option<Instant>,
}

impl DelayReporter {
    pub(crate) fn new(window: Arc<WriteWindow>) -> DelayReporter {
        DelayReporter { window, excused_since: None }
    }

    pub(crate) fn after_batch(&mut self, replica: &Replica) {
        self.window.unqueued_us.store(replica.unqueued_latency_us(), Relaxed);
        if let Some(since) = self.excused_since {
            self.window.excused_us.fetch_add(since.elapsed().as_micros() as u64, Relaxed);
        }
        let node = replica.node();
        let is_applying = node.log().last_applied() < node.log().commit_index();
        let is_alone =
            node.configuration().voters.len() == 1 && node.leader_id() == Some(node.id());
        self.excused_since = (is_applying || is_alone).then(Instant::now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Limit;
    use crate::admission::fair_queue::Policy;

    const CAPACITY: usize = 1 << 20;

    /// Returns the window after rounds of writes that take 2 s. `explain` runs in each round.
    async fn window_after(explain: impl Fn(&WriteWindow)) -> usize {
        let queue = FairQueue::new(Policy::permits(Limit::Writes, CAPACITY, 0));
        let window = WriteWindow::new(&queue, Duration::from_secs(1));
        for _ in 0..20 {
            let permits = std::iter::from_fn(|| queue.try_acquire(4096));
            let _in_flight: Vec<_> = permits.map(|permit| window.time(permit)).collect();
            tokio::time::advance(Duration::from_secs(2)).await;
            explain(&window);
        }
        queue.window()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_delay_in_the_network_shrinks_the_window() {
        assert_eq!(window_after(|_| ()).await, MIN_BYTES);
        assert_eq!(window_after(|it| it.unqueued_us.store(1_900_000, Relaxed)).await, CAPACITY);
        assert_eq!(
            window_after(|it| _ = it.excused_us.fetch_add(1_900_000, Relaxed)).await,
            CAPACITY
        );
    }
}
