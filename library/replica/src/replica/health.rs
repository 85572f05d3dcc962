//! Takes this member's [measurements](crate::health), and exchanges them with its peers.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Entry, Event, Index, Node, NodeId, Time};

use super::shared::Shared;
use crate::Options;
use crate::health::bandwidth::{BandwidthTest, Load, MAX_COMPARISON_BYTES};
use crate::health::lag::Lag;
use crate::health::monitor::Monitor;
use crate::health::report::{LatencyReport, ProbeId};
use crate::health::view::{Follower, View};
use crate::job::Job;
use crate::log::job::{LogDone, LogJob};
use crate::message::PeerMessage;
use crate::placement::types::{LeaderPlacement, PlacementMessage};
use crate::proposal::pending::WriteTimes;

/// The component of a replica that measures. It decides nothing.
#[derive(Clone, Debug)]
pub(super) struct Health {
    monitor: Monitor,
    lag: Lag,
    load: Load,
    test: Option<BandwidthTest>,
    /// Whether this member could lead, as of the last round.
    can_lead: bool,
    /// The last entry that could be applied at the previous round.
    applicable: Index,
    /// Whether early commit would pay with this member as the leader, as of the last round.
    favors_early_commit: bool,
    /// The latency of a write without queues in the network, as of the last round.
    unqueued_latency_us: u64,
    idle_latency_us: u64,
    /// The time at which this member learned of its current leader.
    led_since: Time,
    /// The time at which this member last received bytes of an entry or a snapshot.
    received_at: Time,
    /// The time at which a Raft message last found this member with nothing to store or apply.
    busy_since: Time,
    /// The followers whose oldest forwarded write has not reached this leader.
    missing_forwards: BTreeMap<NodeId, MissingForward>,
}

/// A period in which the leader lacks the oldest write that a follower has forwarded.
#[derive(Clone, Copy, Debug)]
struct MissingForward {
    since: Time,
    /// The time at which any bytes of that follower's writes last arrived.
    received_at: Time,
}

impl Health {
    pub(super) fn new(options: &Options, seed: u64, now: Time) -> Health {
        Health {
            monitor: Monitor::new(now, seed, options.raft.election_timeout_us),
            lag: Lag::default(),
            load: Load::default(),
            test: None,
            can_lead: false,
            applicable: Index(0),
            favors_early_commit: false,
            unqueued_latency_us: 0,
            idle_latency_us: 0,
            led_since: now,
            received_at: now,
            busy_since: now,
            missing_forwards: BTreeMap::new(),
        }
    }

    // ---- Rounds ---------------------------------------------------------------------------------

    pub(super) fn next_round(&self, shared: &Shared) -> Time {
        let Configuration { voters, learners, .. } = shared.node.configuration();
        let is_off = shared.options.leader_placement == LeaderPlacement::Off;
        if is_off || voters.len() + learners.len() < 2 {
            Time::NEVER
        } else {
            self.monitor.next_round()
        }
    }

    /// Takes the round of measurements that is due. `is_eligible` says whether this member's
    /// settings, state and disk let it lead.
    pub(super) fn begin_round(&mut self, shared: &mut Shared, is_eligible: bool) {
        if let Some(sleep_us) = self.monitor.begin_round(shared.now) {
            shared.push(Job::MeasureSchedulingDelay { sleep_us });
        }
        let status = shared.node.status();
        let configuration = shared.node.configuration();
        self.favors_early_commit = self.monitor.favors_early_commit(configuration, status.id);
        self.unqueued_latency_us =
            self.monitor.unqueued_latency_us(configuration, status.id, status.leader_id);
        self.idle_latency_us =
            self.monitor.idle_latency_us(configuration, status.id, status.leader_id);
        self.can_lead = is_eligible && status.last_applied >= self.applicable;
        self.applicable = status.commit_index.min(status.persisted_index);
        self.missing_forwards.retain(|&id, _| self.monitor.report_of(id).is_some());
        if shared.node.commit_delay_us(shared.now) > shared.options.raft.election_timeout_us / 2 {
            self.monitor.speed_up(shared.now);
        }
    }

    /// Takes the next few rounds at the fast rate.
    pub(super) fn speed_up(&mut self, now: Time) {
        self.monitor.speed_up(now);
    }

    // ---- Samples --------------------------------------------------------------------------------

    /// Records the applied index in the probe of a peer.
    pub(super) fn on_probe(&mut self, shared: &Shared, applied_index: Index) {
        self.lag.on_report(shared.now, applied_index, shared.node.log().last_applied());
    }

    pub(super) fn on_reply(
        &mut self,
        shared: &Shared,
        from: NodeId,
        id: ProbeId,
        report: LatencyReport,
    ) {
        if id.incarnation == shared.identity.incarnation {
            self.monitor.on_reply(shared.now, from, id.sent_at, report);
        } else if let Some(test) = self.test.as_mut().filter(|it| id == test_id(shared, it.began)) {
            test.on_reply(shared.now, from);
        }
    }

    /// The size of the bandwidth test that shows whether a member could carry the present load.
    pub(super) fn test_bytes(&self, now: Time) -> u32 {
        self.load.test_bytes(now)
    }

    /// The size of the bandwidth test that shows whether a follower could send more than this
    /// leader does.
    pub(super) fn comparison_bytes(&self, shared: &Shared) -> u32 {
        self.load.comparison_bytes(shared.now, &shared.node).min(MAX_COMPARISON_BYTES.into()) as u32
    }

    /// Begins a test of whether this member could replace `leader`, unless a recent one will do.
    pub(super) fn test_bandwidth(&mut self, shared: &mut Shared, leader: NodeId, bytes: u32) {
        // The leader is comparing its measurements with these, which must be equally recent.
        self.monitor.speed_up(shared.now);
        let bytes = bytes.min(MAX_COMPARISON_BYTES);
        let is_voter = |id| shared.node.configuration().is_voter(id);
        let is_tested = self.test.as_ref().is_some_and(|test| {
            !test.has_expired(shared.now) && test.answers(bytes, self.carries_load(shared))
        });
        if is_tested || !is_voter(shared.node.id()) {
            return;
        }
        let mut receivers = self.monitor.typical().round_trips_us;
        receivers.retain(|&(id, _)| id != leader && is_voter(id));
        self.test = Some(BandwidthTest::new(shared.now, bytes, &receivers));
        let probe = PlacementMessage::BulkProbe { id: test_id(shared, shared.now), bytes };
        for (to, _) in receivers {
            shared.send(to, PeerMessage::Placement(probe.clone()));
        }
    }

    /// Records whether this leader lacks the oldest write that `follower` has forwarded, and
    /// returns for how long it has, in microseconds.
    pub(super) fn on_forward_report(
        &mut self,
        now: Time,
        follower: NodeId,
        is_missing: bool,
    ) -> u64 {
        if !is_missing {
            self.missing_forwards.remove(&follower);
            return 0;
        }
        self.monitor.speed_up(now);
        let fresh = MissingForward { since: now, received_at: now };
        now.since_us(self.missing_forwards.entry(follower).or_insert(fresh).since)
    }

    /// Records that bytes of the forwarded writes of `follower` have arrived.
    pub(super) fn on_forward_bytes(&mut self, now: Time, follower: NodeId) {
        self.missing_forwards.entry(follower).and_modify(|it| it.received_at = now);
    }

    /// Records that bytes of an entry or a snapshot have arrived from the leader.
    pub(super) fn on_received(&mut self, now: Time) {
        self.received_at = now;
    }

    /// Starts timing a job of the log worker, if it syncs the log.
    pub(super) fn on_log_job(&mut self, now: Time, job: &LogJob) {
        if let LogJob::Write { hard_state, entries, .. } = job
            && (hard_state.is_some() || !entries.is_empty())
        {
            self.monitor.on_write_began(now);
        }
    }

    /// Records the load of entries that have been appended to the log, durable or not.
    pub(super) fn on_appended(&mut self, now: Time, entries: &[Entry]) {
        self.load.record(now, entries.iter().map(|entry| entry.size_bytes() as u64).sum());
    }

    pub(super) fn on_log_done(&mut self, now: Time, done: &LogDone) {
        match done {
            LogDone::Written(_) => {
                self.monitor.on_written(now);
                self.on_received(now);
            }
            // This is not the result of a job.
            LogDone::Space { .. } => {}
            _ => self.monitor.on_other_job_done(now),
        }
    }

    pub(super) fn on_scheduling_delay(&mut self, delay_us: u64) {
        self.monitor.on_scheduling_delay(delay_us);
    }

    /// Observes the moment before Raft handles a message, to notice the start of new work.
    pub(super) fn on_raft_message(&mut self, shared: &Shared) {
        if !is_busy(&shared.node) {
            self.busy_since = shared.now;
        }
    }

    pub(super) fn on_event(&mut self, now: Time, event: &Event) {
        if let Event::BecameLeader { .. } = event {
            self.missing_forwards.clear();
            self.monitor.speed_up(now);
        }
        if let Event::BecameLeader { .. } | Event::BecameFollower { .. } = event {
            self.led_since = now;
        }
    }

    // ---- Results --------------------------------------------------------------------------------

    /// The parts of this member's latency. Unlike the rest of a report, they change only in rounds.
    pub(super) fn parts(&self) -> LatencyReport {
        LatencyReport { can_lead: self.can_lead, ..self.monitor.typical() }
    }

    /// This member's whole report, given the times of its clients' writes.
    pub(super) fn report(&self, shared: &Shared, writes: WriteTimes) -> LatencyReport {
        let write_us = self.write_us(shared, writes).map(|us| us.try_into().unwrap_or(u32::MAX));
        let carries_load = self.carries_load(shared);
        LatencyReport { idle_us: self.idle_us(shared), write_us, carries_load, ..self.parts() }
    }

    /// The result of this member's bandwidth test, if a recent one has ended.
    fn carries_load(&self, shared: &Shared) -> Option<bool> {
        let test = self.test.as_ref().filter(|it| !it.has_expired(shared.now))?;
        test.result(shared.now, shared.node.configuration(), shared.node.id())
    }

    /// Whether this member's latest bandwidth test has failed, or has not ended.
    pub(super) fn is_unproven(&self, shared: &Shared) -> bool {
        let Shared { node, now, .. } = shared;
        let result = |test: &BandwidthTest| test.result(*now, node.configuration(), node.id());
        self.test.as_ref().is_some_and(|test| result(test) != Some(true))
    }

    /// The time from a write's proposal until it is applied here, in microseconds: that of the
    /// latest write, or the age of one that waits. Time under an earlier leader does not count.
    fn write_us(&self, shared: &Shared, writes: WriteTimes) -> Option<u64> {
        let Shared { now, options, .. } = shared;
        let taken_us = |deadline: Time, end: Time| {
            let proposed_at = Time(deadline.0.saturating_sub(options.request_timeout_us));
            end.since_us(proposed_at.max(self.led_since))
        };
        let is_recent = |end: Time| now.since_us(end) < options.raft.election_timeout_us / 2;
        let finished = writes.finished.filter(|&(_, end)| is_recent(end));
        let finished_us = finished.map(|(deadline, end)| taken_us(deadline, end));
        finished_us.max(writes.oldest_deadline.map(|deadline| taken_us(deadline, *now)))
    }

    /// The time for which this member has waited for entries; `None` if it has a backlog of them.
    fn idle_us(&self, shared: &Shared) -> Option<u64> {
        // On a full link, a probe arrives right behind an entry, and so always finds some work.
        let has_backlog = is_busy(&shared.node)
            && shared.now.since_us(self.busy_since) > shared.options.raft.election_timeout_us / 8;
        (!has_backlog).then(|| shared.now.since_us(self.received_at))
    }

    pub(super) fn lag_us(&self, shared: &Shared) -> u64 {
        self.lag.us(shared.now, shared.node.log().last_applied())
    }

    pub(super) fn waits_for_itself(&self, shared: &Shared) -> bool {
        let Shared { node, now, options, .. } = shared;
        // A fast disk can be busy all the time, while the writes wait for a link.
        let is_disk_slow =
            self.monitor.running_write_us(*now) > options.raft.election_timeout_us / 4;
        let is_alone =
            node.configuration().voters.len() == 1 && node.leader_id() == Some(node.id());
        is_disk_slow || is_alone || node.log().last_applied() < node.log().commit_index()
    }

    pub(super) fn unqueued_latency_us(&self) -> u64 {
        self.unqueued_latency_us
    }

    pub(super) fn idle_latency_us(&self) -> u64 {
        self.idle_latency_us
    }

    pub(super) fn favors_early_commit(&self) -> bool {
        self.favors_early_commit
    }

    /// Returns this member's view of the cluster. It has no followers unless this member leads.
    pub(super) fn view<'a>(&'a self, shared: &'a Shared, writes: WriteTimes) -> View<'a> {
        let node = &shared.node;
        let voters = node.match_indexes().filter(|&(id, _)| node.configuration().is_voter(id));
        View {
            configuration: node.configuration(),
            leader: node.id(),
            typical: self.report(shared, writes),
            optimistic: self.monitor.optimistic(),
            pessimistic: self.monitor.pessimistic(),
            commit_delay_us: node.commit_delay_us(shared.now),
            running_write_us: self.monitor.running_write_us(shared.now),
            comparison_bytes: self.load.comparison_bytes(shared.now, node),
            followers: voters.map(|(id, index)| (id, self.follower(shared, id, index))).collect(),
        }
    }

    fn follower(&self, shared: &Shared, id: NodeId, match_index: Index) -> Follower<'_> {
        let Shared { node, now, options, .. } = shared;
        let timeout_us = options.raft.election_timeout_us;
        let report = self.monitor.report_of(id);
        // An older report may be from before an entry could have arrived.
        let is_fresh =
            self.monitor.probed_at(id).is_some_and(|at| now.since_us(at) < 2 * timeout_us);
        let idle_us = report.filter(|_| is_fresh).and_then(|it| it.idle_us).unwrap_or(0);
        let starved_us = match match_index.cmp(&node.log().commit_index()) {
            std::cmp::Ordering::Less => idle_us,
            std::cmp::Ordering::Equal => idle_us.min(node.commit_delay_us(*now)),
            std::cmp::Ordering::Greater => 0,
        };
        // A few small writes pass a black hole on each new connection.
        let missing = self.missing_forwards.get(&id);
        let blocked = missing.filter(|it| now.since_us(it.received_at) >= timeout_us);
        Follower {
            report,
            is_fresh,
            match_index,
            is_caught_up: node.is_caught_up(id),
            starved_us,
            blocked_us: blocked.map_or(0, |it| now.since_us(it.since)),
        }
    }
}

/// Returns the id of the probes of a bandwidth test. The inverted incarnation tells their replies
/// from those to ordinary probes, because a reply repeats only the id.
fn test_id(shared: &Shared, began: Time) -> ProbeId {
    ProbeId { incarnation: !shared.identity.incarnation, sent_at: began }
}

/// Whether `node` has entries to store or apply, or a snapshot to install.
fn is_busy(node: &Node) -> bool {
    let log = node.log();
    let is_applying = log.last_applied() < log.commit_index() && !node.is_apply_paused();
    is_applying || log.persisted_index() < log.last_index() || node.is_installing()
}
