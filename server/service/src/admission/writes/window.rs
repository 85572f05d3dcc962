//! The window: the total cost of the writes that a member may have in flight.
//!
//! Every write and lease renewal waits behind all writes in flight. So the window has what distance
//! and disks keep in flight, and a short queue besides. On a slow link that queue shrinks further,
//! following the time that writes spend in the network's queues.

use std::time::Duration;

use tenure_net::{DelayControl, DelaySample};
use tenure_store::Cost;

use super::long_writes::LONG_BYTES;

/// The largest window. It fills a TCP connection with Linux's default buffers at any distance.
pub(super) const MAX_BYTES: usize = 4 << 20;
/// The longest queue in the window: enough for the disks and the state machine to work in batches.
const QUEUE_BYTES: usize = 1 << 20;
/// The window of a member that has just started: half a second at 1 Mbit/s.
const INITIAL_BYTES: usize = 64 << 10;
/// The smallest window. Those of five members together take under two seconds at 100 kbit/s.
const MIN_BYTES: usize = 4 << 10;
/// The share of the window that each write takes in addition to its cost.
const WRITE_BYTES: usize = 512;
/// The weight of apply. Several threads share the work for an entry's bytes, but all later writes
/// and linearizable reads wait for the one thread that applies it.
const APPLY_WEIGHT: u64 = 2;
/// The least that an [uncertain operation](Cost::uncertain_operations) takes of the window.
const MARGIN_BYTES: u64 = 32 << 10;

const _: () = assert!(WRITE_BYTES < MIN_BYTES && MIN_BYTES < INITIAL_BYTES);
const _: () = assert!(INITIAL_BYTES < QUEUE_BYTES && QUEUE_BYTES < MAX_BYTES);
// A write that fits the queue is not long, and several uncertain ones fit it.
const _: () = assert!(QUEUE_BYTES < LONG_BYTES && (MARGIN_BYTES as usize) < QUEUE_BYTES);
// The leader refuses no write of seven members. The last write of a window may exceed it.
const _: () = assert!(
    7 * (MAX_BYTES + QUEUE_BYTES / 2 + 2 * LONG_BYTES)
        <= tenure_raft::Options::DEFAULT_MAX_UNCOMMITTED_BYTES
);

/// Returns the share of the window that a write takes while it is in flight.
pub(super) fn share_bytes(cost: &Cost) -> usize {
    let apply_bytes = APPLY_WEIGHT * cost.apply_bytes();
    let margin_bytes = MARGIN_BYTES * cost.uncertain_operations();
    WRITE_BYTES + cost.bytes().max(apply_bytes).max(margin_bytes) as usize
}

/// The size of the window, with the rule that changes it.
pub(super) struct Window {
    bytes: usize,
    target_delay: Duration,
}

impl Window {
    pub(super) fn new(election_timeout: Duration) -> Window {
        Window { bytes: INITIAL_BYTES, target_delay: election_timeout * 3 / 4 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the reserve beyond the window, which a slow link shrinks too.
    pub(super) fn reserve_bytes(&self) -> usize {
        self.bytes.min(QUEUE_BYTES) / 2
    }

    /// Follows the delay of a write that has completed with this whole `latency`, which would
    /// have been `idle` without any load.
    pub(super) fn on_completed(&mut self, sample: DelaySample, latency: Duration, idle: Duration) {
        // The base delay rises with the load on the disks, for which more writes would only wait.
        let unqueued = idle.div_duration_f64(latency).min(1.0);
        let max_bytes =
            MAX_BYTES.min((sample.in_flight_bytes as f64 * unqueued) as usize + QUEUE_BYTES);
        // On a long link, TCP takes a round trip to repair each loss, which is no sign of a queue.
        let target = sample.base_delay.clamp(self.target_delay, 3 * self.target_delay);
        let control = DelayControl { target, min_bytes: MIN_BYTES, max_bytes };
        self.bytes = control.next_window(self.bytes, sample);
    }
}
