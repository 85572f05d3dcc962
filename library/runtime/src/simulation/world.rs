//! The state that all machines of a simulation share.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tenure_disk::MemoryDisk;
use tenure_net::socket::Incoming;
use tenure_random::Random;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};

/// The time after which a connection breaks if packets cannot pass between its machines.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Linux's minimum retransmission timeout, which is added to the round-trip time.
const MIN_RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) struct World {
    pub(super) started: Instant,
    state: Mutex<State>,
    changed: Notify,
}

pub(super) struct State {
    pub(super) random: Random,
    pub(super) machines: BTreeMap<IpAddr, MachineState>,
    /// The pairs of machines that are partitioned from each other, each with the lower address
    /// first.
    pub(super) cuts: BTreeSet<[IpAddr; 2]>,
    /// The pairs of machines of which the first cannot open a connection to the second.
    pub(super) firewall: BTreeMap<[IpAddr; 2], Filter>,
    /// The lasting faults of links, by sender and receiver.
    pub(super) link_faults: BTreeMap<[IpAddr; 2], LinkFault>,
    /// The links that have limits, by sender and receiver.
    pub(super) links: BTreeMap<[IpAddr; 2], LimitedLink>,
    /// The fixed delays of single links, by sender and receiver.
    pub(super) link_delays: BTreeMap<[IpAddr; 2], Duration>,
    /// The percentage of the packets that each link loses, by sender and receiver.
    pub(super) packet_loss: BTreeMap<[IpAddr; 2], u8>,
    trace: DefaultHasher,
}

/// The way in which a firewall blocks new connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Filter {
    /// An attempt to connect gets no response.
    Drop,
    /// An attempt to connect is refused.
    Reject,
}

/// The way in which the link from one machine to another fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// All connections between the two are reset, and new ones are refused.
    Refused,
    /// Packets are dropped, which stops TCP in both directions.
    Dropped,
    /// Data is held back in this direction only, as by a hung proxy. Connections can be opened, and
    /// TCP does not time out.
    Stalled,
}

/// The limits of the link from one machine to another. By default there are none.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LinkLimits {
    /// The bandwidth, in bytes per second. All connections share one FIFO queue, which a busy
    /// connection fills with a quarter of a second of data.
    pub bytes_per_s: Option<NonZeroU64>,
    /// The size above which packets are silently dropped, as by an MTU black hole. A connection
    /// that writes more at once stalls, and breaks after 3 s.
    pub max_packet_bytes: Option<usize>,
}

/// One direction of a link that has limits.
pub(super) struct LimitedLink {
    pub(super) limits: LinkLimits,
    /// The time at which the last queued packet has been transmitted.
    pub(super) idle_at: Instant,
}

/// A pause of a machine's process at the start of each period.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct CpuThrottle {
    pub(super) since: Instant,
    pub(super) pause: Duration,
    pub(super) period: Duration,
}

impl CpuThrottle {
    /// The time until the process runs again; zero if it runs now.
    fn remaining_pause(self) -> Duration {
        if self.pause >= self.period {
            return Duration::MAX;
        }
        let phase_ns = self.since.elapsed().as_nanos() % self.period.as_nanos();
        self.pause.saturating_sub(Duration::from_nanos(phase_ns as u64))
    }
}

#[derive(Default)]
pub(super) struct MachineState {
    pub(super) is_off: bool,
    /// The number of the machine's current process. All processes with lower numbers have crashed.
    pub(super) process: u64,
    /// The number of times that the machine's connections were reset.
    pub(super) resets: u64,
    pub(super) ports: BTreeMap<u16, mpsc::Sender<Incoming>>,
    pub(super) directories: BTreeMap<PathBuf, MemoryDisk>,
    /// The maximum random delay that is added to the latency of each packet.
    pub(super) max_delay: Duration,
    pub(super) is_disk_stalled: bool,
    /// The fixed delay that is added to the latency of each packet.
    pub(super) link_delay: Duration,
    /// The fixed delay that is added to each disk job.
    pub(super) disk_delay: Duration,
    /// The time that each sync of a file or a directory takes.
    pub(super) sync_delay: Duration,
    /// The time that each job of the apply worker takes.
    pub(super) apply_delay: Duration,
    pub(super) cpu_throttle: Option<CpuThrottle>,
    /// The offset of the machine's wall clock, in microseconds; positive if the clock is ahead.
    pub(super) clock_offset_us: i64,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let state = State {
            random: Random::stream(seed, "simulated machines"),
            machines: BTreeMap::new(),
            cuts: BTreeSet::new(),
            link_faults: BTreeMap::new(),
            links: BTreeMap::new(),
            firewall: BTreeMap::new(),
            link_delays: BTreeMap::new(),
            packet_loss: BTreeMap::new(),
            trace: DefaultHasher::new(),
        };
        World { started: Instant::now(), state: Mutex::new(state), changed: Notify::new() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Modifies the state, and wakes the tasks that are [waiting](Self::until) for a condition.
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

    /// Waits for the time that `delay` returns. A change of that time also applies to this wait, so
    /// that a stall ends when it is lifted.
    pub(super) async fn wait_for(&self, delay: impl Fn(&mut State) -> Duration) {
        let began = Instant::now();
        loop {
            let current = delay(&mut self.lock());
            let remaining = current.saturating_sub(began.elapsed());
            if remaining.is_zero() {
                return;
            }
            let _ = timeout(remaining, self.until(|state| delay(state) != current)).await;
        }
    }

    /// Runs `work`, but does not poll it while the process at `address` is paused. Cancel safe if
    /// `work` is.
    pub(super) async fn on_cpu<F: Future>(
        &self,
        address: IpAddr,
        mut work: Pin<&mut F>,
    ) -> F::Output {
        loop {
            let until_paused = poll_fn(|context| {
                let throttle = self.lock().machine(address).cpu_throttle;
                match throttle.filter(|it| !it.remaining_pause().is_zero()) {
                    Some(throttle) => Poll::Ready(Err(throttle)),
                    None => work.as_mut().poll(context).map(Ok),
                }
            });
            let throttle = match until_paused.await {
                Ok(output) => return output,
                Err(throttle) => throttle,
            };
            let changed = self.until(|state| state.machine(address).cpu_throttle != Some(throttle));
            let _ = timeout(throttle.remaining_pause(), changed).await;
        }
    }

    /// Adds an event and the current time to the hash that shows whether two simulation runs were
    /// identical.
    pub(super) fn record(&self, event: impl Hash) {
        (self.started.elapsed(), event).hash(&mut self.lock().trace);
    }
}

impl State {
    pub(super) fn machine(&mut self, address: IpAddr) -> &mut MachineState {
        self.machines.entry(address).or_default()
    }

    /// Whether packets can pass between two machines: both are powered on, and they are not
    /// partitioned.
    pub(super) fn is_linked(&self, ends: [IpAddr; 2]) -> bool {
        let is_on = |end: &IpAddr| self.machines.get(end).is_some_and(|machine| !machine.is_off);
        ends.iter().all(is_on)
            && !self.cuts.contains(&sorted(ends))
            && !self.has_fault(ends, LinkFault::Dropped)
            && [ends, [ends[1], ends[0]]].iter().all(|&way| self.loss_percent(way) < 100)
    }

    pub(super) fn loss_percent(&self, direction: [IpAddr; 2]) -> u8 {
        self.packet_loss.get(&direction).copied().unwrap_or(0)
    }

    /// Draws the time that TCP needs to retransmit the next packet, with exponential backoff. It is
    /// zero if the packet is not lost, and [`SILENCE_TIMEOUT`] if TCP gives up.
    pub(super) fn retransmission_delay(&mut self, direction: [IpAddr; 2]) -> Duration {
        let percent = self.loss_percent(direction);
        // A link that loses everything counts as cut, which holds its packets back.
        if percent == 0 || percent >= 100 {
            return Duration::ZERO;
        }
        let round_trip = self.link_delay(direction) + self.link_delay([direction[1], direction[0]]);
        let mut backoff = MIN_RETRANSMISSION_TIMEOUT + round_trip;
        let mut delay = Duration::ZERO;
        while delay < SILENCE_TIMEOUT && self.random.percent(percent.into()) {
            delay += backoff;
            backoff *= 2;
        }
        delay.min(SILENCE_TIMEOUT)
    }

    /// Whether either direction between two machines has `fault`.
    pub(super) fn has_fault(&self, [first, second]: [IpAddr; 2], fault: LinkFault) -> bool {
        [[first, second], [second, first]]
            .iter()
            .any(|way| self.link_faults.get(way) == Some(&fault))
    }

    pub(super) fn limits(&self, direction: [IpAddr; 2]) -> LinkLimits {
        self.links.get(&direction).map(|link| link.limits).unwrap_or_default()
    }

    /// Queues a packet with a payload of `bytes`, and returns the time at which it has left.
    pub(super) fn transmit(&mut self, direction: [IpAddr; 2], bytes: usize) -> Instant {
        /// The size of the headers of IP and TCP, with timestamps.
        const HEADER_BYTES: u64 = 52;
        let now = Instant::now();
        let Some(link) = self.links.get_mut(&direction) else { return now };
        let Some(rate) = link.limits.bytes_per_s else { return now };
        let duration = Duration::from_micros((HEADER_BYTES + bytes as u64) * 1_000_000 / rate);
        link.idle_at = link.idle_at.max(now) + duration;
        link.idle_at
    }

    /// The fixed part of the latency from one machine to another.
    pub(super) fn link_delay(&mut self, direction: [IpAddr; 2]) -> Duration {
        let own = self.link_delays.get(&direction).copied().unwrap_or_default();
        own + direction.iter().map(|&end| self.machine(end).link_delay).sum::<Duration>()
    }

    /// Draws the latency of the next packet from one machine to another, in whole milliseconds,
    /// which is the resolution of tokio's timers.
    pub(super) fn latency(&mut self, ends: [IpAddr; 2]) -> Duration {
        let [first, second] = ends.map(|end| self.machine(end).max_delay);
        let fixed = self.link_delay(ends);
        fixed
            + Duration::from_millis(
                1 + self.random.between(0, first.max(second).as_millis() as u64),
            )
    }

    pub(super) fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }
}

pub(super) fn sorted([first, second]: [IpAddr; 2]) -> [IpAddr; 2] {
    [first.min(second), first.max(second)]
}
