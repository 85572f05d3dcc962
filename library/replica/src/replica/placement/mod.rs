//! Connects [leader placement](crate::placement) to Raft and to the peers: starts and announces
//! transfers, and learns of those of other leaders. No other component starts a transfer.

mod impediments;

use std::collections::BTreeMap;

use tenure_raft::{
    Configuration, Envelope, Event, Message, Node, NodeId, RoleKind, Term, Time, TransferError,
};

use super::health::Health;
use super::shared::Shared;
use crate::health::bandwidth::MIN_TEST_BYTES;
use crate::health::report::ProbeId;
use crate::health::view::View;
use crate::job::Job;
use crate::placement::policy::{MEMORY_TIMEOUTS, Policy};
use crate::placement::standings::Standings;
use crate::placement::types::{
    AutomaticTransfer, Impediment, LeaderPlacement, TransferNotice, TransferReason,
};
use crate::{MemberInfo, Options};

// The following durations are in minimum election timeouts, of 750 ms by default.

/// The time without progress after which a leader steps down. A relay is found sooner.
const STALL_TIMEOUTS: u64 = 4;
/// The same if the best successor is barred.
const REPEATED_STALL_TIMEOUTS: u64 = 20;
/// The time for which a leader that has stepped down leaves the election to the others.
const CANDIDACY_DELAY_TIMEOUTS: u64 = 4;
/// The time that a congested leader's queue gets to drain in a transfer. After an abort, the queue
/// would only fill again.
const DRAIN_TIMEOUTS: u64 = 20;
/// The longest write for which a leader stays if no follower could carry the load. Without its disk
/// it applies nothing, so that no lease expires, and entries pile up in its memory.
const MAX_WRITE_TIMEOUTS: u64 = 40;

/// The component of a replica that moves leadership to the right member.
#[derive(Clone, Debug)]
pub(super) struct Placement {
    policy: Policy,
    /// The election priorities in the latest configuration, except those that are 0.
    priorities: BTreeMap<NodeId, u32>,
    is_shutting_down: bool,
    /// Whether the links with every quorum had begun to stall in this leader's latest round.
    may_be_stalled: bool,
    /// Whether this leader's log write in flight was slow in its latest round.
    is_disk_slow: bool,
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
}

/// A leader's decision to give way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decision {
    transfer: AutomaticTransfer,
    /// The baseline of the trial: see `Standings::queueing_us`.
    queueing_us: u64,
}

impl Placement {
    pub(super) fn new(node: &Node, options: &Options) -> Placement {
        Placement {
            policy: Policy::new(options.raft.election_timeout_us),
            priorities: priorities(node.configuration()),
            is_shutting_down: false,
            may_be_stalled: false,
            is_disk_slow: false,
            announced: None,
            notices: BTreeMap::new(),
            previous_term: None,
            transfer: None,
            connectivity_term: None,
            impeded: None,
        }
    }

    pub(super) fn next_deadline(&self, shared: &Shared) -> Time {
        let transfer = self.transfer.filter(|_| self.awaits_successor(shared));
        transfer.map_or(Time::NEVER, |(_, until)| until)
    }

    pub(super) fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
    }

    pub(super) fn is_shutting_down(&self) -> bool {
        self.is_shutting_down
    }

    pub(super) fn on_unreachable(&mut self, peer: NodeId) {
        self.policy.on_unreachable(peer);
    }

    // ---- Decisions ------------------------------------------------------------------------------

    /// As the leader, decides from one round's view whether to give way.
    pub(super) fn decide(&mut self, shared: &Shared, view: &View<'_>) -> Option<Decision> {
        let Shared { node, now, options, .. } = shared;
        self.may_be_stalled = view.stalled_us() >= options.raft.election_timeout_us;
        self.is_disk_slow = view.running_write_us >= options.raft.election_timeout_us / 2;
        // A stall also ends a transfer, whose queue would never drain.
        if let Some(successor) = self.successor_if_stalled(*now, options, view) {
            let transfer = AutomaticTransfer::without_estimates(successor, TransferReason::Stalled);
            return Some(Decision { transfer, queueing_us: 0 });
        }
        let is_transferring = self.is_transferring(*now) || node.transfer_duration_us(*now) > 0;
        if is_transferring || options.leader_placement != LeaderPlacement::On {
            return None;
        }
        let rank = |id| self.rank(id, view.configuration, options);
        let standings = Standings::new(view, options.raft.election_timeout_us, rank)?;
        let transfer = self.policy.decide(*now, &standings)?;
        Some(Decision { transfer, queueing_us: standings.queueing_us() })
    }

    /// Whether the next round's measurements are needed soon.
    pub(super) fn is_undecided(&self, now: Time) -> bool {
        self.policy.is_undecided(now) || self.is_transferring(now) || self.is_disk_slow
    }

    /// The size of the bandwidth test that this leader needs of its followers; 0 if it needs none.
    pub(super) fn test_bytes(&self, shared: &Shared, health: &Health) -> u32 {
        if self.may_be_stalled {
            // Any progress is better than none.
            MIN_TEST_BYTES
        } else if self.is_disk_slow {
            health.test_bytes(shared.now)
        } else if self.policy.has_preference() {
            health.comparison_bytes(shared)
        } else {
            0
        }
    }

    pub(super) fn is_disk_slow(&self) -> bool {
        self.is_disk_slow
    }

    /// Returns the member that should take over, if this leader's entries reach no quorum while
    /// other voters reach each other with theirs.
    fn successor_if_stalled(
        &self,
        now: Time,
        options: &Options,
        view: &View<'_>,
    ) -> Option<NodeId> {
        let is_untried = |id| !self.policy.is_barred(now, id);
        // This leader will refuse its vote to all of them if its log is longer.
        let electable = view.followers.iter().filter(|&(&id, it)| {
            view.reaches_quorum(id, Some(view.leader))
                && it.report.is_some_and(|report| report.carries_load == Some(true))
        });
        let (&best, _) = electable.max_by_key(|&(&id, it)| (it.match_index, is_untried(id)))?;
        let timeouts = if is_untried(best) { STALL_TIMEOUTS } else { REPEATED_STALL_TIMEOUTS };
        let limit_us = timeouts * options.raft.election_timeout_us;
        // A caller that tolerates longer stalls of the disks tolerates those of the links too.
        (view.stalled_us() >= limit_us.max(options.raft.disk_stall_timeout_us)).then_some(best)
    }

    /// Returns the priority by which the policy compares `voter`: the number of voters below it.
    fn rank(&self, voter: NodeId, configuration: &Configuration, options: &Options) -> u32 {
        let key = |id| (self.priorities.get(&id), options.spread_leaders.then_some(id));
        configuration.voters.iter().filter(|&(other, _)| key(other) < key(voter)).count() as u32
    }

    // ---- Transfers ------------------------------------------------------------------------------

    /// Carries out a decision.
    pub(super) fn give_way(&mut self, shared: &mut Shared, decision: Decision) {
        let Decision { transfer, queueing_us } = decision;
        let AutomaticTransfer { target, reason, .. } = transfer;
        let now = shared.now;
        let timeout_us = shared.options.raft.election_timeout_us;
        let timeouts = if reason == TransferReason::Congested { DRAIN_TIMEOUTS } else { 1 };
        let limit_us = timeouts * timeout_us;
        if reason == TransferReason::Stalled {
            shared.node.step_down_for(now, target, CANDIDACY_DELAY_TIMEOUTS * timeout_us);
        } else if shared.node.transfer_leadership_within(now, target, limit_us).is_err() {
            return;
        }
        self.transfer = Some((shared.node.current_term(), now.after(limit_us)));
        shared.push(Job::AutomaticTransfer(transfer));
        self.announce(shared, target, Some(reason), queueing_us);
    }

    /// Carries out an explicit request to transfer leadership to `target`, or with `None` to the
    /// voter that can take over soonest. Returns whether the peers should be told at once.
    pub(super) fn on_transfer_request(
        &mut self,
        shared: &mut Shared,
        target: Option<NodeId>,
    ) -> Result<bool, TransferError> {
        match target.or_else(|| shared.node.best_successor(shared.now)) {
            Some(successor) => shared.node.transfer_leadership(shared.now, successor)?,
            None if shared.node.role() == RoleKind::Leader => {}
            None => return Err(TransferError::NotLeader { leader_id: shared.node.leader_id() }),
        }
        match target {
            Some(target) if target == shared.node.id() => {
                self.previous_term = None;
                self.policy.on_chosen();
                Ok(false)
            }
            Some(target) if shared.options.leader_placement != LeaderPlacement::Off => {
                self.begin_transfer(shared);
                self.announce(shared, target, None, 0);
                Ok(true)
            }
            Some(_) | None => Ok(false),
        }
    }

    fn announce(
        &mut self,
        shared: &Shared,
        target: NodeId,
        reason: Option<TransferReason>,
        queueing_us: u64,
    ) {
        // A late notice about this leader's own election is out of date now.
        self.previous_term = None;
        let notice = self.policy.notice(shared.node.current_term(), target, reason, queueing_us);
        self.policy.on_transfer(shared.now, shared.node.id(), notice, true);
        let memory_us = MEMORY_TIMEOUTS * shared.options.raft.election_timeout_us;
        self.announced = Some((notice, shared.now.after(memory_us)));
    }

    /// The transfer that this member's probes announce.
    pub(super) fn announced(&self, now: Time) -> Option<TransferNotice> {
        self.announced.filter(|&(_, until)| now < until).map(|(notice, _)| notice)
    }

    pub(super) fn on_notice(
        &mut self,
        shared: &Shared,
        from: NodeId,
        id: ProbeId,
        notice: TransferNotice,
    ) {
        let is_new = self.notices.get(&from).is_none_or(|&(at, known)| id >= at && notice != known);
        if is_new && shared.node.knows(notice.target) {
            self.notices.insert(from, (id, notice));
            let known = self.notices.values().map(|&(_, it)| it).chain(self.announced(shared.now));
            let is_latest = known.map(|it| it.term).max() == Some(notice.term);
            self.policy.on_transfer(shared.now, from, notice, is_latest);
            self.adopt_notice(shared);
        }
    }

    /// Tells the policy why this member leads, once it has both the leadership and the previous
    /// leader's notice. They can arrive in either order.
    fn adopt_notice(&mut self, shared: &Shared) {
        for (_, notice) in self.notices.values() {
            if notice.target == shared.node.id() && self.previous_term == Some(notice.term) {
                self.previous_term = None;
                if notice.reason.is_none() {
                    self.policy.on_chosen();
                } else if notice.reason == Some(TransferReason::Connectivity) {
                    self.connectivity_term = Some(shared.node.current_term());
                }
            }
        }
    }

    pub(super) fn on_event(&mut self, shared: &Shared, event: &Event) {
        match event {
            Event::BecameLeader { term, last } => {
                self.transfer = None;
                // The target of a transfer has the previous leader's whole log.
                self.previous_term = Some(last.term);
                self.policy.on_leader(shared.node.id(), *term);
                self.adopt_notice(shared);
            }
            Event::BecameFollower { term, leader_id: Some(leader) } => {
                self.policy.on_leader(*leader, *term);
                self.transfer.take_if(|(ended, _)| *ended < *term);
            }
            Event::TransferStarted { .. } => self.begin_transfer(shared),
            Event::ConfigurationChanged { configuration } => {
                self.notices.retain(|&id, _| configuration.is_member(id));
                self.priorities.retain(|&id, _| configuration.is_member(id));
                let before = std::mem::replace(&mut self.priorities, priorities(configuration));
                if before != self.priorities {
                    self.previous_term = None;
                    self.policy.on_priorities_changed();
                    // A peer that restarts would otherwise adopt the old bars again.
                    self.announced = None;
                }
            }
            _ => {}
        }
    }

    /// Observes a message before Raft handles it, to notice a transfer.
    pub(super) fn on_raft_message(&mut self, shared: &Shared, envelope: &Envelope) {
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

    fn begin_transfer(&mut self, shared: &Shared) {
        let until = shared.now.after(shared.options.raft.election_timeout_us);
        self.transfer = self.transfer.max(Some((shared.node.current_term(), until)));
    }

    fn is_transferring(&self, now: Time) -> bool {
        self.transfer.is_some_and(|(_, until)| now < until)
    }

    /// Whether no leader is known only because a transfer is in progress.
    pub(super) fn awaits_successor(&self, shared: &Shared) -> bool {
        self.is_transferring(shared.now) && shared.node.leader_id().is_none()
    }
}

/// Whether a leader should stay although its disk is stalled, because no follower could carry the
/// load. The followers commit without that disk.
pub(super) fn tolerates_own_disk(view: &View<'_>, options: &Options) -> bool {
    let mut reports = view.followers.values().filter_map(|it| it.report).peekable();
    view.running_write_us < MAX_WRITE_TIMEOUTS * options.raft.election_timeout_us
        && reports.peek().is_some()
        && reports.all(|report| report.carries_load == Some(false))
}

fn priorities(configuration: &Configuration) -> BTreeMap<NodeId, u32> {
    let priority = |id| (id, MemberInfo::from_configuration(configuration, id).election_priority);
    configuration.members().map(priority).filter(|&(_, priority)| priority > 0).collect()
}
