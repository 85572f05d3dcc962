//! The state that all machines of a simulation share.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenure_disk::MemoryDisk;
use tenure_net::socket::Incoming;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

pub(super) struct World {
    pub(super) started: Instant,
    state: Mutex<State>,
    changed: Notify,
}

pub(super) struct State {
    pub(super) random: fastrand::Rng,
    pub(super) machines: BTreeMap<IpAddr, MachineState>,
    /// The pairs of machines between which no packet passes, the lower address first.
    pub(super) cuts: BTreeSet<[IpAddr; 2]>,
    trace: DefaultHasher,
}

#[derive(Default)]
pub(super) struct MachineState {
    pub(super) is_off: bool,
    /// The number of its current process. All earlier ones have crashed.
    pub(super) process: u64,
    /// Counts the times that its connections were reset.
    pub(super) resets: u64,
    pub(super) ports: BTreeMap<u16, mpsc::UnboundedSender<Incoming>>,
    pub(super) directories: BTreeMap<PathBuf, MemoryDisk>,
    /// What is added to the latency of a packet, at most.
    pub(super) max_delay: Duration,
    pub(super) is_disk_stalled: bool,
    /// The error of its wall clock in microseconds; positive if the clock is ahead.
    pub(super) clock_offset_us: i64,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let state = State {
            random: fastrand::Rng::with_seed(seed),
            machines: BTreeMap::new(),
            cuts: BTreeSet::new(),
            trace: DefaultHasher::new(),
        };
        World { started: Instant::now(), state: Mutex::new(state), changed: Notify::new() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a change that tasks may [wait](Self::until) for.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until a condition holds.
    pub(super) async fn until(&self, holds: impl Fn(&mut State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds(&mut self.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Adds an event to the trace, with its time.
    pub(super) fn record(&self, event: impl Hash) {
        (self.started.elapsed(), event).hash(&mut self.lock().trace);
    }
}

impl State {
    pub(super) fn machine(&mut self, address: IpAddr) -> &mut MachineState {
        self.machines.entry(address).or_default()
    }

    /// Whether packets pass between two machines.
    pub(super) fn is_linked(&self, ends: [IpAddr; 2]) -> bool {
        let is_on = |end: &IpAddr| self.machines.get(end).is_some_and(|machine| !machine.is_off);
        ends.iter().all(is_on) && !self.cuts.contains(&sorted(ends))
    }

    /// The time that the next packet between two machines takes. tokio's timers count milliseconds.
    pub(super) fn latency(&mut self, ends: [IpAddr; 2]) -> Duration {
        let [first, second] = ends.map(|end| self.machine(end).max_delay);
        Duration::from_millis(1 + self.random.u64(..=first.max(second).as_millis() as u64))
    }

    pub(super) fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }
}

pub(super) fn sorted([first, second]: [IpAddr; 2]) -> [IpAddr; 2] {
    [first.min(second), first.max(second)]
}
