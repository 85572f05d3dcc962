//! A member's measurements, taken in rounds, and the latest reports of its peers.
//!
//! The event loop times round trips and log writes, so both include its *lag*: the time for which
//! an input waits to be handled. A leader has more work than its followers, and so more lag, which
//! any other leader would have too. The lag therefore counts against a leader only as far as an
//! idle thread is delayed as well. That part is the *scheduling delay*.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, NodeId, Quorum, Time};

use super::report::LatencyReport;
use super::window::{SAMPLES, Window};

/// The difference in latency, in microseconds, that does not matter. Busy machines and the zones of
/// one region differ by less.
pub(crate) const MARGIN_US: u64 = 15_000;
/// The number of rounds per election timeout while measurements change. Otherwise there is one.
const FAST_RATE: u64 = 4;
/// The number of election timeouts without a reply after which a peer's measurements are dropped.
const EXPIRY_TIMEOUTS: u64 = 4;
/// The lag, in microseconds, below which an idle member does not measure the scheduling delay.
const NEGLIGIBLE_LAG_US: u64 = MARGIN_US / 5;
/// The multiple of the lag that a measurement may include. A timer waits for half a turn of the
/// event loop on average, and a round trip for up to two turns.
const LAGS_PER_SAMPLE: u32 = 4;
/// The shortest round trip, in microseconds, that is worth the messages of early commit.
const MIN_EARLY_COMMIT_US: u64 = 1_000;
/// The fractional part of the golden ratio, in 16 bits. Its multiples are evenly spread, so rounds
/// do not fall into step with a periodic pause.
const JITTER_STEP: u16 = 40_503;

/// The measurements of one member.
#[derive(Clone, Debug)]
pub(crate) struct Monitor {
    election_timeout_us: u64,
    next_round: Time,
    /// The number of further rounds at the fast rate.
    fast_rounds: usize,
    jitter: u16,
    links: BTreeMap<NodeId, Link>,
    lag: Window,
    scheduling: Window,
    is_measuring_scheduling: bool,
    disk: Window,
    /// The start of the log write in flight.
    write_began: Option<Time>,
    /// The end of the log worker's latest job other than a write.
    other_job_ended: Time,
    /// The fastest log write of this round, which depends least on the size of the writes.
    fastest_write_us: Option<u64>,
    /// The fastest log write since the start, which not even a lasting load raises.
    shortest_write_us: Option<u64>,
}

/// The results of the probes to one peer.
#[derive(Clone, Default, Debug)]
struct Link {
    round_trips: Window,
    /// A lower bound on the round trips, in microseconds. It falls at once and rises slowly, so
    /// that it shows the peer's distance rather than the load.
    floor_us: Option<u64>,
    /// The shortest round trip, in microseconds, which not even a lasting queue raises.
    shortest_us: Option<u64>,
    /// The time at which the latest probe with a reply was sent.
    probed_at: Time,
    report: LatencyReport,
}

impl Monitor {
    pub(crate) fn new(now: Time, seed: u64, election_timeout_us: u64) -> Monitor {
        Monitor {
            election_timeout_us,
            next_round: now.after(election_timeout_us / FAST_RATE),
            fast_rounds: SAMPLES,
            jitter: seed as u16,
            links: BTreeMap::new(),
            lag: Window::default(),
            scheduling: Window::default(),
            is_measuring_scheduling: false,
            // In an idle cluster, nothing would replace the slow writes of a start.
            disk: Window::ZEROS,
            write_began: None,
            other_job_ended: now,
            fastest_write_us: None,
            shortest_write_us: None,
        }
    }

    // ---- Rounds ---------------------------------------------------------------------------------

    pub(crate) fn next_round(&self) -> Time {
        self.next_round
    }

    /// Begins the round that is due. If the scheduling delay must be measured, returns the time for
    /// which an idle thread is to sleep, in microseconds.
    pub(crate) fn begin_round(&mut self, now: Time) -> Option<u64> {
        let lag_us = now.since_us(self.next_round);
        self.jitter = self.jitter.wrapping_add(JITTER_STEP);
        self.fast_rounds = self.fast_rounds.saturating_sub(1);
        self.next_round = now.after(self.interval_us());
        let expiry_us = EXPIRY_TIMEOUTS * self.election_timeout_us;
        self.links.retain(|_, link| now.since_us(link.probed_at) < expiry_us);

        // A write that is still running counts as soon as it is known to be slow.
        let running_us = self.write_began.map(|began| self.disk_time_us(now, began));
        let overdue_us = running_us.filter(|&us| us > self.disk.median().into());
        let write_us = self.fastest_write_us.take().or(overdue_us);
        if let Some(write_us) = write_us {
            let deviation_us = self.disk.push(write_us);
            self.on_deviation(now, deviation_us);
        }
        let deviation_us = self.lag.push(lag_us);
        self.on_deviation(now, deviation_us);
        // A CPU quota can throttle the threads that handle writes, and spare the timers.
        if write_us.is_none() && lag_us.max(self.lag.high().into()) < NEGLIGIBLE_LAG_US {
            self.scheduling.push(0);
            return None;
        }
        let is_in_flight = std::mem::replace(&mut self.is_measuring_scheduling, true);
        (!is_in_flight).then(|| self.fraction_of(self.election_timeout_us / FAST_RATE))
    }

    /// Takes the next few rounds at the fast rate.
    pub(crate) fn speed_up(&mut self, now: Time) {
        self.fast_rounds = self.fast_rounds.max(SAMPLES / 2);
        self.next_round = self.next_round.min(now.after(self.interval_us()));
    }

    fn on_deviation(&mut self, now: Time, deviation_us: u64) {
        if deviation_us > MARGIN_US / 2 {
            self.speed_up(now);
        }
    }

    fn interval_us(&self) -> u64 {
        let mean_us = self.election_timeout_us / if self.fast_rounds > 0 { FAST_RATE } else { 1 };
        (mean_us / 2 + self.fraction_of(mean_us)).max(1)
    }

    fn fraction_of(&self, duration_us: u64) -> u64 {
        duration_us.saturating_mul(self.jitter.into()) >> u16::BITS
    }

    // ---- Samples --------------------------------------------------------------------------------

    /// Records the reply to the probe that was sent at `sent_at`, unless it is a duplicate or was
    /// overtaken.
    pub(crate) fn on_reply(
        &mut self,
        now: Time,
        from: NodeId,
        sent_at: Time,
        report: LatencyReport,
    ) {
        if sent_at > now || self.links.get(&from).is_some_and(|link| sent_at <= link.probed_at) {
            return;
        }
        let link = self.links.entry(from).or_default();
        link.probed_at = sent_at;
        link.report = report;
        let raised_us = link.floor_us.map_or(u64::MAX, |us| us.saturating_add(us / 16 + 1));
        link.floor_us = Some(raised_us.min(now.since_us(sent_at)));
        link.shortest_us = link.shortest_us.into_iter().chain(link.floor_us).min();
        let deviation_us = link.round_trips.push(now.since_us(sent_at));
        self.on_deviation(now, deviation_us);
    }

    pub(crate) fn on_scheduling_delay(&mut self, delay_us: u64) {
        self.is_measuring_scheduling = false;
        let deviation_us = self.scheduling.push(delay_us);
        // The current time is not known here, so the next round stays where it is.
        self.on_deviation(self.next_round, deviation_us);
    }

    pub(crate) fn on_write_began(&mut self, now: Time) {
        self.write_began = Some(now);
    }

    pub(crate) fn on_written(&mut self, now: Time) {
        if let Some(began) = self.write_began.take() {
            let fastest_us = self.fastest_write_us.unwrap_or(u64::MAX);
            self.fastest_write_us = Some(fastest_us.min(self.disk_time_us(now, began)));
            self.shortest_write_us =
                self.shortest_write_us.into_iter().chain(self.fastest_write_us).min();
        }
    }

    pub(crate) fn on_other_job_done(&mut self, now: Time) {
        self.other_job_ended = now;
    }

    /// The time that the disk has spent on a write, without its wait behind other jobs. Most of
    /// those are a leader's reads, which would delay a successor too.
    fn disk_time_us(&self, now: Time, began: Time) -> u64 {
        now.since_us(began.max(self.other_job_ended))
    }

    // ---- Estimates ------------------------------------------------------------------------------

    /// The time for which the log write in flight has been running, in microseconds.
    pub(crate) fn running_write_us(&self, now: Time) -> u64 {
        self.write_began.map_or(0, |began| now.since_us(began))
    }

    pub(crate) fn report_of(&self, peer: NodeId) -> Option<&LatencyReport> {
        self.links.get(&peer).map(|link| &link.report)
    }

    /// The time at which this member sent the probe for its latest report of `peer`.
    pub(crate) fn probed_at(&self, peer: NodeId) -> Option<Time> {
        self.links.get(&peer).map(|link| link.probed_at)
    }

    /// An upper estimate of the time that a write at `own`, this member, takes without queues in
    /// the network, in microseconds. A write takes up to two round trips, and at each disk waits
    /// for the write before it.
    pub(crate) fn unqueued_latency_us(
        &self,
        configuration: &Configuration,
        own: NodeId,
        leader: Option<NodeId>,
    ) -> u64 {
        let own_us = u64::from(self.disk.high()) + u64::from(self.lag.high());
        let us_of = |id| {
            if id == own {
                return Some(0);
            }
            let Link { round_trips, shortest_us, report, .. } = self.links.get(&id)?;
            // A path can become longer. Probes do not wait behind entries in a socket, but they do
            // in a router, so only a limited increase is taken for distance.
            let shortest_us = (*shortest_us)?;
            let longest_us = shortest_us + self.election_timeout_us;
            let round_trip_us = u64::from(round_trips.latest()).clamp(shortest_us, longest_us);
            Some(round_trip_us + u64::from(report.disk_us) + u64::from(report.scheduling_us))
        };
        let quorum_us = quorum_value(configuration, Quorum::Commit, |id| us_of(id).map(Reverse));
        2 * (own_us + quorum_us.map(|it| it.0).max(leader.and_then(us_of)).unwrap_or(0))
    }

    /// The time that a write at `own`, this member, takes in an idle cluster, in microseconds. The
    /// peers' disks are assumed to be like this member's.
    pub(crate) fn idle_latency_us(
        &self,
        configuration: &Configuration,
        own: NodeId,
        leader: Option<NodeId>,
    ) -> u64 {
        let us_of = |id| if id == own { Some(0) } else { self.links.get(&id)?.floor_us };
        let quorum_us = quorum_value(configuration, Quorum::Commit, |id| us_of(id).map(Reverse));
        let round_trip_us = quorum_us.map(|it| it.0).max(leader.and_then(us_of)).unwrap_or(0);
        2 * (round_trip_us + 2 * self.shortest_write_us.unwrap_or(0))
    }

    /// Whether early commit pays with `leader`, this member, as the leader: it saves a round trip
    /// to a quorum, and makes reads wait for a quorum's log writes.
    pub(crate) fn favors_early_commit(
        &self,
        configuration: &Configuration,
        leader: NodeId,
    ) -> bool {
        let for_quorum = |us_of: &dyn Fn(NodeId, &Link) -> Option<u64>| {
            let value = |id| if id == leader { Some(0) } else { us_of(id, self.links.get(&id)?) };
            quorum_value(configuration, Quorum::Commit, |id| value(id).map(Reverse)).map(|it| it.0)
        };
        // The optimistic estimate follows a large increase sooner than the lower bound does.
        let optimistic = self.optimistic();
        let round_trip_us =
            for_quorum(&|id, link| link.floor_us.max(optimistic.round_trip_us(id).map(u64::from)));
        let disk_us = for_quorum(&|_, link| Some(link.report.disk_us.into()));
        round_trip_us >= Some(MIN_EARLY_COMMIT_US) && round_trip_us > disk_us
    }

    /// The medians of this member's measurements.
    pub(crate) fn typical(&self) -> LatencyReport {
        self.summarize(Window::median, self.scheduling.median())
    }

    /// The latencies that neither noise nor this member's own load can explain.
    pub(crate) fn optimistic(&self) -> LatencyReport {
        let lag_us = self.lag.high().saturating_mul(LAGS_PER_SAMPLE);
        self.summarize(|window| window.low().saturating_sub(lag_us), self.scheduling.median())
    }

    /// The upper quartiles of this member's measurements.
    pub(crate) fn pessimistic(&self) -> LatencyReport {
        self.summarize(Window::high, self.scheduling.high())
    }

    fn summarize(&self, estimate: impl Fn(&Window) -> u32, scheduling_us: u32) -> LatencyReport {
        let links = self.links.iter();
        LatencyReport {
            round_trips_us: links.map(|(&id, link)| (id, estimate(&link.round_trips))).collect(),
            disk_us: estimate(&self.disk),
            scheduling_us,
            high_scheduling_us: self.scheduling.high(),
            can_lead: false,
            idle_us: None,
            write_us: None,
            carries_load: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(std::num::NonZeroU64::MIN);

    /// Returns a monitor after 20 rounds in which a log write and a round trip take `takes_us`.
    fn after(lag_us: u64, idle_delay_us: u64, takes_us: u64) -> Monitor {
        let mut monitor = Monitor::new(Time(0), 0, 750_000);
        for _ in 0..20 {
            let now = monitor.next_round().after(lag_us);
            if monitor.begin_round(now).is_some() {
                monitor.on_scheduling_delay(idle_delay_us);
            }
            monitor.on_write_began(now);
            monitor.on_written(now.after(takes_us));
            monitor.on_reply(now.after(takes_us), PEER, now, LatencyReport::default());
        }
        monitor
    }

    #[test]
    fn a_busy_event_loop_is_not_mistaken_for_a_slow_machine() {
        let parts = |monitor: Monitor| {
            let report = monitor.optimistic();
            [report.round_trip_us(PEER).unwrap(), report.disk_us, report.scheduling_us]
        };
        assert_eq!(parts(after(20_000, 0, 80_000)), [0, 0, 0]);
        assert_eq!(parts(after(20_000, 20_000, 80_000)), [0, 0, 20_000]);
        assert_eq!(parts(after(0, 0, 80_000)), [80_000, 80_000, 0]);
    }

    #[test]
    fn a_wait_behind_other_jobs_is_not_mistaken_for_a_slow_disk() {
        let mut monitor = Monitor::new(Time(0), 0, 750_000);
        for _ in 0..20 {
            let now = monitor.next_round();
            monitor.begin_round(now);
            monitor.on_write_began(now);
            monitor.on_other_job_done(now.after(40_000));
            monitor.on_written(now.after(60_000));
        }
        assert_eq!(monitor.typical().disk_us, 20_000);
    }

    #[test]
    fn throttling_counts_although_timers_are_punctual() {
        assert_eq!(after(0, 30_000, 1_000).optimistic().scheduling_us, 30_000);
    }

    #[test]
    fn early_commit_needs_a_round_trip_that_is_slow_and_slower_than_the_disks() {
        let own = NodeId::new(2).unwrap();
        let favors = |round_trips_us: &[u64], disk_us| {
            let mut monitor = Monitor::new(Time(0), 0, 750_000);
            for &takes_us in round_trips_us {
                let now = monitor.next_round().after(1_000);
                monitor.begin_round(now);
                let report = LatencyReport { disk_us, ..LatencyReport::default() };
                monitor.on_reply(now.after(takes_us), PEER, now, report);
            }
            monitor.favors_early_commit(&Configuration::from_voters([own, PEER]), own)
        };
        assert!(favors(&[2_000], 500));
        assert!(!favors(&[], 0) && !favors(&[900], 100) && !favors(&[2_000], 3_000));
        let after_loopback = |us, count| favors(&[vec![100], vec![us; count]].concat(), 100);
        assert!(!after_loopback(3_000, 20), "a burst of load is no distance");
        assert!(after_loopback(3_000, 60) && after_loopback(40_000, SAMPLES));
    }

    #[test]
    fn steady_measurements_are_taken_at_the_slow_rate() {
        let monitor = after(0, 0, 80_000);
        assert!(monitor.interval_us() >= 375_000);
    }

    #[test]
    fn repeated_replies_are_ignored_and_a_silent_peer_is_dropped() {
        let mut monitor = after(0, 0, 1_000);
        let now = monitor.next_round();
        for _ in 0..SAMPLES {
            monitor.on_reply(now, PEER, Time(1), LatencyReport::default());
        }
        assert_eq!(monitor.typical().round_trip_us(PEER), Some(1_000));
        monitor.begin_round(now.after(3_000_000));
        assert_eq!(monitor.typical().round_trip_us(PEER), None);
    }
}
