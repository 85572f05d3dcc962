//! The queue of the writes that take too long for any window, such as a delete of 100,000 keys.
//!
//! An entry cannot be interrupted. If long ones followed each other without a gap, each step of a
//! light client would wait for one from every member. So a member has one in flight, and leaves a
//! gap after it if others write too. Apart from rates, admission control idles only then.

use tenure_store::Work;
use tokio::time::{Duration, Instant};

use super::queue::Queue;

/// The [share of the window](super::window::share_bytes) above which a write is long. With the
/// default limit on requests, no put is.
pub(super) const LONG_BYTES: usize = 2 << 20;
/// The time that a long write may take without a gap after it.
const HARMLESS_TIME: Duration = Duration::from_millis(20);
/// The time that one byte of a [cost](tenure_store::Cost) stands for, in nanoseconds.
const NANOS_PER_BYTE: u64 = 8;
/// The gap as a multiple of the time that the write has taken from others. Three members together
/// then leave time for other entries.
const GAP_PER_TIME: u32 = 3;
/// The longest gap. The time of a write may include an election.
const MAX_GAP: Duration = Duration::from_secs(2);

/// The long writes of one member.
pub(super) struct LongWrites {
    pub(super) queue: Queue,
    gap_ends: Option<Instant>,
    /// The number of applied entries when the previous long write completed.
    applied: u64,
}

impl LongWrites {
    pub(super) fn new() -> LongWrites {
        LongWrites { queue: Queue::new(1, 0), gap_ends: None, applied: 0 }
    }

    /// Begins the gap after a write whose counted `work` was long. It has `taken` this time beyond
    /// what distance and disks explain.
    pub(super) fn on_executed(&mut self, now: Instant, work: Work, taken: Duration, applied: u64) {
        let have_others_written = applied > std::mem::replace(&mut self.applied, applied) + 1;
        if have_others_written {
            // A checkpoint saves what the write has added, and does that only after its response.
            let saving = Duration::from_nanos(work.added_bytes * NANOS_PER_BYTE);
            let time = taken.saturating_sub(HARMLESS_TIME).max(saving);
            self.gap_ends = Some(now + MAX_GAP.min(time * GAP_PER_TIME));
            self.queue.capacity = 0;
        }
    }

    pub(super) fn on_time(&mut self, now: Instant) {
        if self.gap_ends.take_if(|ends| *ends <= now).is_some() {
            self.queue.capacity = 1;
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.gap_ends
    }
}
