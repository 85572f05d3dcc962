//! The event loop's measurements, above all the part of a write's latency that is not spent in the
//! network's queues.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tenure_kv::Replica;
use tokio::time::{Duration, Instant};

/// The measurements that the event loop publishes. It takes no lock for them.
#[derive(Default)]
pub(super) struct Delays {
    unqueued_us: AtomicU64,
    idle_us: AtomicU64,
    local_us: AtomicU64,
    applied: AtomicU64,
}

impl Delays {
    /// The index of the last applied entry.
    pub(super) fn applied(&self) -> u64 {
        self.applied.load(Relaxed)
    }

    /// The latency that distance and disks explain.
    pub(super) fn unqueued(&self) -> Duration {
        Duration::from_micros(self.unqueued_us.load(Relaxed))
    }

    /// The latency that distance and disks would cause without any load.
    pub(super) fn idle(&self) -> Duration {
        Duration::from_micros(self.idle_us.load(Relaxed))
    }

    /// The total time so far in which writes have waited for this member's disk or state machine.
    pub(super) fn local(&self) -> Duration {
        Duration::from_micros(self.local_us.load(Relaxed))
    }
}

/// The event loop's end of the measurements.
pub(crate) struct DelayReporter {
    delays: Arc<Delays>,
    /// The end of the previous batch, if writes were then waiting for this member itself.
    waiting_since: Option<Instant>,
}

impl DelayReporter {
    pub(super) fn new(delays: Arc<Delays>) -> DelayReporter {
        DelayReporter { delays, waiting_since: None }
    }

    pub(crate) fn after_batch(&mut self, replica: &Replica) {
        self.delays.unqueued_us.store(replica.unqueued_latency_us(), Relaxed);
        self.delays.idle_us.store(replica.idle_latency_us(), Relaxed);
        self.delays.applied.store(replica.node().log().last_applied().0, Relaxed);
        if let Some(since) = self.waiting_since {
            self.delays.local_us.fetch_add(since.elapsed().as_micros() as u64, Relaxed);
        }
        self.waiting_since = replica.waits_for_itself().then(Instant::now);
    }
}
