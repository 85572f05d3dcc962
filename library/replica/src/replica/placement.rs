//! Connects [leader placement](crate::placement) to Raft and to the peers: exchanges probes, gives
//! the policy its estimates, and starts and announces transfers. No other component starts one.

mod impediments;
mod progress;

use std::collections::BTreeMap;

use tenure_raft::{
    Configuration, Envelope, Event, Index, Message, Node, NodeId, RoleKind, Term, Time,
    TransferError,
};

use self::progress::{Congestion, MissingForward, Predecessor, is_busy};
use super::shared::Shared;
use crate::job::Job;
use crate::log::job::LogJob;
use crate::machine::StateMachine;
use crate::message::PeerMessage;
use crate::placement::latency::{main_cause, write_latency_us};
use crate::placement::monitor::Monitor;
use crate::placement::policy::{Candidate, Estimates, MEMORY_TIMEOUTS, Policy};
use crate::placement::types::{
    Impediment, LatencyReport, LeaderPlacement, PlacementMessage, ProbeId, TransferNotice,
    TransferReason,
};
use crate::{MemberInfo, Options};

/// The component of a replica that measures latencies, and moves leadership to the right member.
#[derive(Clone, Debug)]
pub(super) struct Placement {
    monitor: Monitor,
    policy: Policy,
    /// The election priorities in the latest configuration, except those that are 0.
    priorities: BTreeMap<NodeId, u32>,
    can_lead: bool,
    is_shutting_down: bool,
    /// Whether early commit would pay with this member as the leader, as of the last round.
    favors_early_commit: bool,
    /// The last entry that could be applied at the previous round.
    applicable: Index,
    /// This member's latest transfer, and the time until which its probes announce it.
    announced: Option<(TransferNotice, Time)>,
    /// The latest transfer that each peer has announced, and the first probe that carried it.
    notices: BTreeMap<NodeId, (ProbeId, TransferNotice)>,
    /// The previous leader's term, while this leader has not learned why it has taken over.
    previous_term: Option<Term>,
    /// The term that a transfer in progress ends, and the time at which the transfer has failed.
    transfer: Option<(Term, Time)>,
    /// The latest term in which this member was made the leader because it reaches more voters.
    connectivity_term: Option<Term>,
    /// The latest impediment for which this member has tried to give way, and the time of that.
    impeded: Option<(Impediment, Time)>,
    /// The time at which this member last received bytes of an entry or a snapshot.
    received_at: Time,
    /// The time at which a Raft message last found this member with nothing to store or apply.
    busy_since: Time,
    /// The latency of a write without queues in the network, as of the last round.
    unqueued_latency_us: u64,
    predecessor: Option<Predecessor>,
    congestion: Option<Congestion>,
    /// The followers whose oldest forwarded write has not reached this leader.
    missing_forwards: BTreeMap<NodeId, MissingForward>,
    /// The longest recent wait of a command as of the last round, which probes carry.
    longest_wait_us: u64,
}

impl Placement {
    pub(super) fn new(node: &Node, options: &Options, seed: u64, now: Time) -> Placement {
        Placement {
            monitor: Monitor::new(now, seed, options.raft.election_timeout_us),
            policy: Policy::new(options.raft.election_timeout_us),
            priorities: priorities(node.configuration()),
            can_lead: false,
            is_shutting_down: false,
            favors_early_commit: false,
            applicable: Index(0),
            announced: None,
            notices: BTreeMap::new(),
            previous_term: None,
            transfer: None,
            connectivity_term: None,
            impeded: None,
            received_at: now,
            busy_since: now,
            unqueued_latency_us: 0,
            predecessor: None,
            congestion: None,
            missing_forwards: BTreeMap::new(),
            longest_wait_us: 0,
        }
    }

    pub(super) fn next_deadline<M: StateMachine>(&self, shared: &Shared<M>) -> Time {
        let transfer = self.transfer.filter(|_| self.awaits_successor(shared));
        self.next_round(shared).min(transfer.map_or(Time::NEVER, |(_, until)| until))
    }

    pub(super) fn next_round<M: StateMachine>(&self, shared: &Shared<M>) -> Time {
        let Configuration { voters, learners, .. } = shared.node.configuration();
        let is_off = shared.options.leader_placement == LeaderPlacement::Off;
        if is_off || voters.len() + learners.len() < 2 {
            Time::NEVER
        } else {
            self.monitor.next_round()
        }
    }

    /// This member's measurements, without the idle time, which changes by itself.
    pub(super) fn report(&self) -> LatencyReport {
        LatencyReport {
            can_lead: self.can_lead && !self.is_shutting_down,
            ..self.monitor.typical()
        }
    }

    pub(super) fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
    }

    pub(super) fn unqueued_latency_us(&self) -> u64 {
        self.unqueued_latency_us
    }

    pub(super) fn favors_early_commit(&self) -> bool {
        self.favors_early_commit
    }

    // ---- Measurements ---------------------------------------------------------------------------

    /// Takes the round of measurements that is due, and as the leader acts on them. Nothing is sent
    /// unless the member `is_active`. `is_healthy` says whether its state and disk let it lead.
    pub(super) fn run_round<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        is_active: bool,
        is_healthy: bool,
        longest_wait_us: u64,
    ) {
        self.longest_wait_us = longest_wait_us;
        if let Some(sleep_us) = self.monitor.begin_round(shared.now) {
            shared.push(Job::MeasureSchedulingDelay { sleep_us });
        }
        let status = shared.node.status();
        self.favors_early_commit =
            self.monitor.favors_early_commit(shared.node.configuration(), status.id);
        self.unqueued_latency_us = self.monitor.unqueued_latency_us(
            shared.node.configuration(),
            status.id,
            status.leader_id,
        );
        let keeps_up = status.last_applied >= self.applicable;
        self.applicable = status.commit_index.min(status.persisted_index);
        let is_on = is_active && shared.options.leader_placement == LeaderPlacement::On;
        self.can_lead = is_on && is_healthy && keeps_up;
        self.announced.take_if(|(_, until)| *until <= shared.now);
        let is_transferring =
            self.is_transferring(shared.now) || shared.node.transfer_duration_us(shared.now) > 0;
        if is_active && status.role == RoleKind::Leader {
            // A stall also ends a transfer, whose queue would never drain.
            let is_leaving = self.step_down_if_stalled(shared) || is_transferring;
            let has_progress = !is_leaving && self.check_congestion(shared);
            if is_on && has_progress {
                self.transfer_if_due(shared);
            }
        }
        if is_active {
            self.probe(shared);
        }
    }

    fn probe<M: StateMachine>(&self, shared: &mut Shared<M>) {
        let id = ProbeId { incarnation: shared.identity.incarnation, sent_at: shared.now };
        let transfer = self.announced.map(|(notice, _)| notice);
        let probe = PlacementMessage::Probe {
            id,
            transfer,
            longest_wait_us: self.longest_wait_us,
            commit_index: shared.node.log().commit_index(),
        };
        shared.broadcast(&PeerMessage::Placement(probe));
    }

    /// Handles a probe or a reply. `oldest_forward` is what a reply to `from` must report.
    pub(super) fn on_message<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        from: NodeId,
        message: PlacementMessage,
        oldest_forward: Option<u64>,
    ) {
        match message {
            _ if shared.options.leader_placement == LeaderPlacement::Off => {}
            PlacementMessage::Probe { id, transfer, .. } => {
                let report = LatencyReport { idle_us: self.idle_us(shared), ..self.report() };
                let reply = PlacementMessage::Reply { id, report, oldest_forward };
                shared.send(from, PeerMessage::Placement(reply));
                if let Some(notice) = transfer {
                    self.on_notice(shared, from, id, notice);
                }
            }
            PlacementMessage::Reply { id, report, .. } => {
                if id.incarnation == shared.identity.incarnation {
                    self.monitor.on_reply(shared.now, from, id.sent_at, report);
                }
            }
        }
    }

    /// Starts timing a job of the log worker, if it syncs the log.
    pub(super) fn on_log_job(&mut self, now: Time, job: &LogJob) {
        if let LogJob::Write { hard_state, entries, .. } = job
            && (hard_state.is_some() || !entries.is_empty())
        {
            self.monitor.on_write_began(now);
        }
    }

    pub(super) fn on_written(&mut self, now: Time) {
        self.monitor.on_written(now);
        self.on_received(now);
    }

    /// Records that bytes of an entry or a snapshot have arrived from the leader.
    pub(super) fn on_received(&mut self, now: Time) {
        self.received_at = now;
    }

    pub(super) fn on_scheduling_delay(&mut self, delay_us: u64) {
        self.monitor.on_scheduling_delay(delay_us);
    }

    pub(super) fn on_unreachable(&mut self, peer: NodeId) {
        self.policy.on_unreachable(peer);
    }

    // ---- Decisions ------------------------------------------------------------------------------

    fn transfer_if_due<M: StateMachine>(&mut self, shared: &mut Shared<M>) {
        let Some(mut estimates) = self.estimates(&shared.node, &shared.options) else { return };
        // The round trips of a congested leader include its own queue, which any successor would
        // inherit. On links that are merely long, entries wait no longer than estimated.
        if self.congestion.is_some()
            && shared.node.commit_delay_us(shared.now) > estimates.typical_us * 3 / 2
        {
            return;
        }
        estimates.candidates.retain(|it| !self.policy.has_failed(shared.now, it.id));
        if let Some(transfer) = self.policy.decide(shared.now, &estimates)
            && shared.node.transfer_leadership(shared.now, transfer.target).is_ok()
        {
            // A late notice must not restart the hysteresis.
            self.previous_term = None;
            shared.push(Job::AutomaticTransfer(transfer));
            self.announce(shared, transfer.target, Some(transfer.reason));
        }
        if self.policy.has_preference() {
            self.monitor.speed_up(shared.now);
        }
    }

    /// Returns the leader's estimates. There are none while the voters change, or while a working
    /// voter has not reported yet: it may be what makes this leader fast.
    fn estimates(&self, node: &Node, options: &Options) -> Option<Estimates> {
        let configuration = node.configuration();
        if configuration.is_joint() || !configuration.is_voter(node.id()) {
            return None;
        }
        let typical = self.monitor.typical();
        let report_of =
            |id| if id == node.id() { Some(&typical) } else { self.monitor.report_of(id) };
        let latency_us =
            |id, report: &LatencyReport| write_latency_us(configuration, id, report, report_of);
        let priority = |id| self.rank(id, configuration, options);
        let others = || configuration.voters.iter().map(|(id, _)| id).filter(|&id| id != node.id());
        let (reached, unreached): (Vec<_>, Vec<_>) =
            others().partition(|&id| node.is_caught_up(id) || typical.round_trip_us(id).is_some());

        let mut candidates = Vec::new();
        for id in others().filter(|&id| node.is_caught_up(id)) {
            let report = report_of(id)?;
            let reaches_all =
                reached.iter().all(|&to| to == id || report.round_trip_us(to).is_some());
            if report.can_lead
                && reaches_all
                && let Some(latency_us) = latency_us(id, report)
            {
                // A voter that is very slow for everybody comes and goes in the reports.
                let additional_voters = unreached
                    .iter()
                    .filter_map(|&to| report.round_trip_us(to))
                    .filter(|&us| u64::from(us) < options.raft.election_timeout_us)
                    .count();
                candidates.push(Candidate {
                    id,
                    priority: priority(id),
                    latency_us,
                    additional_voters,
                });
            }
        }
        let optimistic = self.monitor.optimistic();
        let optimistic_us = latency_us(node.id(), &optimistic)?;
        Some(Estimates {
            priority: priority(node.id()),
            optimistic_us,
            typical_us: latency_us(node.id(), &typical)?,
            pessimistic_us: latency_us(node.id(), &self.monitor.pessimistic())?,
            cause: main_cause(&optimistic, optimistic_us),
            candidates,
        })
    }

    /// Returns the priority by which the policy compares `voter`: the number of voters below it.
    fn rank(&self, voter: NodeId, configuration: &Configuration, options: &Options) -> u32 {
        let key = |id| (self.priorities.get(&id), options.spread_leaders.then_some(id));
        configuration.voters.iter().filter(|&(other, _)| key(other) < key(voter)).count() as u32
    }

    // ---- Transfers ------------------------------------------------------------------------------

    /// Carries out an explicit request to transfer leadership to `target`, or with `None` to the
    /// voter that can take over soonest.
    pub(super) fn on_transfer_request<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        target: Option<NodeId>,
    ) -> Result<(), TransferError> {
        match target.or_else(|| shared.node.best_successor(shared.now)) {
            Some(successor) => shared.node.transfer_leadership(shared.now, successor)?,
            None if shared.node.role() == RoleKind::Leader => {}
            None => return Err(TransferError::NotLeader { leader_id: shared.node.leader_id() }),
        }
        if let Some(target) = target {
            self.on_chosen(shared, target);
        }
        Ok(())
    }

    /// Records that this leader has accepted a request to make `target` the leader.
    fn on_chosen<M: StateMachine>(&mut self, shared: &mut Shared<M>, target: NodeId) {
        self.predecessor = None;
        if target == shared.node.id() {
            self.previous_term = None;
            self.policy.on_transferred_here(shared.now, None);
        } else if shared.options.leader_placement != LeaderPlacement::Off {
            self.begin_transfer(shared);
            self.announce(shared, target, None);
            self.probe(shared);
        }
    }

    fn announce<M: StateMachine>(
        &mut self,
        shared: &Shared<M>,
        target: NodeId,
        reason: Option<TransferReason>,
    ) {
        let attempts = match reason {
            None | Some(TransferReason::Impeded) => 0,
            Some(_) => self.policy.attempts(target),
        };
        let notice = TransferNotice { term: shared.node.current_term(), target, reason, attempts };
        let memory_us = MEMORY_TIMEOUTS * shared.options.raft.election_timeout_us;
        self.announced = Some((notice, shared.now.after(memory_us)));
        self.monitor.speed_up(shared.now);
    }

    fn on_notice<M: StateMachine>(
        &mut self,
        shared: &Shared<M>,
        from: NodeId,
        id: ProbeId,
        notice: TransferNotice,
    ) {
        let is_new = self.notices.get(&from).is_none_or(|&(at, known)| id >= at && notice != known);
        if is_new && shared.node.knows(notice.target) {
            self.notices.insert(from, (id, notice));
            self.policy.back_off(shared.now, notice.target, notice.attempts);
            if notice.reason.is_some_and(TransferReason::is_failure) {
                self.policy.on_failure(shared.now, from);
            } else if self.notices.values().all(|(_, other)| other.term <= notice.term) {
                self.update_predecessor(shared, from, notice);
            }
            self.adopt_notice(shared);
        }
    }

    /// Tells the policy why this member leads, once it has both the leadership and the previous
    /// leader's notice. They can arrive in either order.
    fn adopt_notice<M: StateMachine>(&mut self, shared: &Shared<M>) {
        for (_, notice) in self.notices.values() {
            if notice.target == shared.node.id() && self.previous_term == Some(notice.term) {
                self.previous_term = None;
                self.policy.on_transferred_here(shared.now, notice.reason);
                self.predecessor.take_if(|_| notice.reason == Some(TransferReason::Congested));
                if notice.reason == Some(TransferReason::Connectivity) {
                    self.connectivity_term = Some(shared.node.current_term());
                }
            }
        }
    }

    pub(super) fn on_event<M: StateMachine>(&mut self, shared: &Shared<M>, event: &Event) {
        match event {
            Event::BecameLeader { last, .. } => {
                self.transfer = None;
                // The target of a transfer has the previous leader's whole log.
                self.previous_term = Some(last.term);
                self.congestion = None;
                self.missing_forwards.clear();
                self.policy.on_elected();
                self.adopt_notice(shared);
                self.monitor.speed_up(shared.now);
            }
            Event::BecameFollower { term, leader_id: Some(leader) } => {
                self.predecessor.take_if(|it| it.id == *leader && it.term < *term);
                self.transfer.take_if(|(ended, _)| *ended < *term);
            }
            Event::TransferStarted { .. } => self.begin_transfer(shared),
            Event::ConfigurationChanged { configuration } => {
                self.predecessor.take_if(|it| !configuration.is_voter(it.id));
                self.notices.retain(|&id, _| configuration.is_member(id));
                self.priorities.retain(|&id, _| configuration.is_member(id));
                let before = std::mem::replace(&mut self.priorities, priorities(configuration));
                if before != self.priorities {
                    self.previous_term = None;
                    self.predecessor = None;
                    self.policy.on_priorities_changed();
                    // A peer that restarts would otherwise adopt the old backoff again.
                    self.announced = None;
                }
            }
            _ => {}
        }
    }

    /// Observes a message before Raft handles it, to notice a transfer or the start of new work.
    pub(super) fn on_raft_message<M: StateMachine>(
        &mut self,
        shared: &Shared<M>,
        envelope: &Envelope,
    ) {
        if !is_busy(&shared.node) {
            self.busy_since = shared.now;
        }
        let is_transfer = match envelope.message {
            Message::TimeoutNow => envelope.term == shared.node.current_term(),
            Message::RequestVote { leadership_transfer, .. } => {
                leadership_transfer && envelope.term > shared.node.current_term()
            }
            _ => false,
        };
        if is_transfer {
            self.begin_transfer(shared);
        }
    }

    fn begin_transfer<M: StateMachine>(&mut self, shared: &Shared<M>) {
        let until = shared.now.after(shared.options.raft.election_timeout_us);
        self.transfer = self.transfer.max(Some((shared.node.current_term(), until)));
    }

    fn is_transferring(&self, now: Time) -> bool {
        self.transfer.is_some_and(|(_, until)| now < until)
    }

    /// Whether no leader is known only because a transfer is in progress.
    pub(super) fn awaits_successor<M: StateMachine>(&self, shared: &Shared<M>) -> bool {
        self.is_transferring(shared.now) && shared.node.leader_id().is_none()
    }
}

fn priorities(configuration: &Configuration) -> BTreeMap<NodeId, u32> {
    let priority = |id| (id, MemberInfo::from_configuration(configuration, id).election_priority);
    configuration.members().map(priority).filter(|&(_, priority)| priority > 0).collect()
}
