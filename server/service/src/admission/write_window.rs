//! Adapts the bytes of writes in flight to the links between the members.
//!
//! Lease renewals and sessions' pings are entries, and wait behind all admitted writes. A limit in
//! bytes that suits a fast link is a queue of a minute on a slow one. So the limit follows the time
//! that writes spend in the network's queues. The time for disks and for applying does not count:
//! these get more efficient with larger batches, and a smaller window would only lower throughput.
//! That changes while tenants [contend](super::contention) for the window.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tenure_kv::{Kv, Replica};
use tenure_net::{DelayControl, DelaySample};
use tokio::time::{Duration, Instant};

use super::contention::{Completion, Contention};
use super::fair_queue::{FairQueue, Permit};

/// The window of a member that has just started: half a second at 1 Mbit/s.
const INITIAL_BYTES: usize = 64 << 10;
/// The smallest window. Those of five members together take under two seconds at 100 kbit/s.
const MIN_BYTES: usize = 4 << 10;

/// The shortest pause of the event loop that lets the window grow. A member that is busier than
/// that completes writes often enough, and does not need to lock the queue.
const MIN_GROWTH_TIME: Duration = Duration::from_millis(5);

/// The controller of the window of one queue of writes.
pub(crate) struct WriteWindow {
    control: DelayControl,
    /// The latency that distance and disks explain, in microseconds.
    unqueued_us: AtomicU64,
    /// The total time so far in which writes have waited for something other than replication, in
    /// microseconds.
    excused_us: AtomicU64,
    /// The whole time of the write that completed last, in microseconds.
    latest_us: AtomicU64,
    /// The latest value of [`Kv::light_remote_commands`].
    remote_commands: AtomicU64,
    pub(super) contention: Contention,
}

impl WriteWindow {
    pub(crate) fn new(queue: &FairQueue, election_timeout: Duration) -> Arc<WriteWindow> {
        queue.set_window(INITIAL_BYTES);
        let control = DelayControl {
            target: election_timeout * 3 / 4,
            min_bytes: MIN_BYTES,
            max_bytes: queue.usage().limit,
        };
        let [unqueued_us, excused_us, latest_us, remote_commands] = Default::default();
        let contention = Contention::new();
        Arc::new(WriteWindow {
            control,
            unqueued_us,
            excused_us,
            latest_us,
            remote_commands,
            contention,
        })
    }

    /// The time from the admission of the latest write until its completion.
    pub(crate) fn latency(&self) -> Duration {
        Duration::from_micros(self.latest_us.load(Relaxed))
    }

    /// Starts timing a write that is about to be proposed.
    pub(crate) fn time(self: &Arc<Self>, permit: Permit) -> TimedPermit {
        let excused_us = self.excused_us.load(Relaxed);
        let in_flight_bytes = permit.queue().usage().used;
        let began = Instant::now();
        if permit.is_from_reserve() {
            self.contention.begin(began);
        }
        let remote_commands = self.remote_commands.load(Relaxed);
        TimedPermit {
            permit,
            in_flight_bytes,
            window: self.clone(),
            began,
            excused_us,
            remote_commands,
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
    /// The window's `remote_commands` at the time `began`.
    remote_commands: u64,
}

impl Drop for TimedPermit {
    fn drop(&mut self) {
        let WriteWindow {
            control,
            unqueued_us,
            excused_us,
            latest_us,
            remote_commands,
            contention,
        } = &*self.window;
        let now = Instant::now();
        let elapsed = now - self.began;
        latest_us.store(elapsed.as_micros() as u64, Relaxed);
        let unqueued_us = unqueued_us.load(Relaxed);
        let explained_us = unqueued_us + excused_us.load(Relaxed) - self.excused_us;
        // On a long link, TCP takes a round trip to repair each loss, which is no sign of a queue.
        let base_delay = Duration::from_micros(unqueued_us);
        let target = base_delay.clamp(control.target, 3 * control.target);
        let control = DelayControl { target, ..*control };
        let queue = self.permit.queue();
        let sample = DelaySample {
            bytes: self.permit.cost(),
            // The last write of a batch completes alone, but has not waited alone.
            in_flight_bytes: self.in_flight_bytes.max(queue.usage().used),
            delay: elapsed.saturating_sub(Duration::from_micros(explained_us)),
            base_delay,
        };
        let DelaySample { bytes, in_flight_bytes, .. } = sample;
        let has_met_others = remote_commands.load(Relaxed) != self.remote_commands;
        let write =
            Completion { at: now, latency: elapsed, bytes, in_flight_bytes, has_met_others };
        let window = queue.window();
        let allowed = contention.on_completed(window, write);
        queue.set_window(control.next_window(window, sample).min(allowed));
    }
}

/// The event loop's end of a [`WriteWindow`], which reports the delays that are not the network's.
pub(crate) struct DelayReporter {
    window: Arc<WriteWindow>,
    queue: FairQueue,
    /// The end of the previous batch, if writes were then waiting for something else.
    excused_since: Option<Instant>,
}

impl DelayReporter {
    pub(crate) fn new(window: Arc<WriteWindow>, queue: FairQueue) -> DelayReporter {
        DelayReporter { window, queue, excused_since: None }
    }

    pub(crate) fn after_batch(&mut self, replica: &Replica) {
        self.window.unqueued_us.store(replica.unqueued_latency_us(), Relaxed);
        let remote_commands = replica.machine().map_or(0, Kv::light_remote_commands);
        self.window.remote_commands.store(remote_commands, Relaxed);
        if let Some(since) = self.excused_since {
            self.excuse(since.elapsed());
        }
        self.excused_since = replica.waits_for_itself().then(Instant::now);
    }

    /// Accounts for a time in which writes have waited for this member itself.
    fn excuse(&self, time: Duration) {
        self.window.excused_us.fetch_add(time.as_micros() as u64, Relaxed);
        // A window otherwise grows only as writes complete, which on a slow disk is too late.
        if time >= MIN_GROWTH_TIME {
            let window = self.queue.window();
            if 2 * self.queue.usage().used >= window {
                let DelayControl { target, max_bytes, .. } = self.window.control;
                let growth = window as f64 * time.min(target).div_duration_f64(target);
                let max_bytes = max_bytes.min(self.window.contention.max_unmeasured_bytes(window));
                self.queue.set_window((window + growth as usize).min(max_bytes));
            }
        }
    }
}
