//! The commands that a leader proposes for its state machine: when a timer expires, and at the
//! beginning of its term.
//!
//! A timer never fires early. The leader proposes a command when the timer is due by its clock, and
//! the state machine checks that again with the entry's timestamp. A renewal that is earlier in the
//! log therefore counts, whichever member proposed it. The entry of a deposed leader is never
//! applied.
//!
//! A renewal may wait behind other entries, on its way to the leader or to a quorum. So timers fire
//! late by the longest recent wait of that kind, the *grace period*.

use tenure_raft::{ClusterTime, EntryId, RoleKind, Term, Time};

use super::grace::GracePeriod;
use crate::LibraryLevel;
use crate::machine::{Command, WallTime};
use crate::membership::cluster_state::ClusterState;
use crate::proposal::command::{self, Conditions};
use crate::replica::proposal_rules::ProposalRules;
use crate::replica::shared::Shared;
use crate::state::Slot;

/// The maximum time between two log entries while the state machine has a timer set, in
/// microseconds. The cluster's clock is stored only in entries, so a restart of all members sets it
/// back to the last entry.
const CLOCK_INTERVAL_US: u64 = 1_000_000;
/// The delay before a failed proposal is retried, in microseconds.
const RETRY_US: u64 = 10_000;

/// The leader's state for proposing commands that no client sent: those for the state machine's
/// timer, and its `leader_command`.
#[derive(Clone, Default, Debug)]
pub(super) struct Timers {
    /// The last entry that was proposed for an expired timer. The timer does not fire again in this
    /// term until the entry is applied.
    proposed: EntryId,
    /// The earliest time to retry after a failed proposal.
    not_before: Time,
    /// How overdue the state machine's timer was when it last fired, in microseconds; `None` once
    /// `take_delay_us` has returned the value.
    delay_us: Option<u64>,
    /// The last term in which this member proposed the state machine's `leader_command`.
    leader_command_in: Term,
    pub(super) grace: GracePeriod,
}

/// The kind of entry that the leader must propose next for timers.
enum Due {
    /// The state machine's command for its expired timer.
    Timer,
    /// The same for its wall-clock timer.
    WallTimer,
    /// An empty entry that records the current cluster time.
    Clock,
}

impl Timers {
    /// As the leader, proposes the command for an expired timer, or an empty entry with the current
    /// time, if either is due. Returns whether an entry was appended.
    pub(super) fn run_timers(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        rules: ProposalRules,
    ) -> bool {
        let node = &shared.node;
        let wait_us = node.commit_delay_us(shared.now).max(node.transfer_duration_us(shared.now));
        self.grace.record(shared.now, &shared.options.raft, wait_us);
        if self.not_before > shared.now {
            return false;
        }
        let now = shared.cluster_time();
        let is_proposed = match self.timer_due(shared, slot) {
            Some((at_us, due @ (Due::Timer | Due::WallTimer))) if at_us <= now.0 => {
                self.delay_us = Some(now.0 - at_us);
                let command = slot.machine().and_then(|machine| match due {
                    Due::WallTimer => machine.on_wall_timer(wall_time(shared, slot.cluster())),
                    _ => machine.on_timer(ClusterTime(now.0 - self.grace.length_us())),
                });
                let proposed = command.and_then(|command| {
                    propose_own(shared, slot.cluster(), rules, command.erased())
                });
                proposed.map(|entry| self.proposed = entry).is_some()
            }
            Some((at_us, Due::Clock)) if at_us <= now.0 => {
                shared.node.propose_nothing(shared.now).is_ok()
            }
            Some(_) | None => return false,
        };
        if !is_proposed {
            self.not_before = shared.now.after(RETRY_US);
        }
        is_proposed
    }

    pub(super) fn take_delay_us(&mut self) -> Option<u64> {
        self.delay_us.take()
    }

    /// The next time at which [`Self::run_timers`] has an entry to propose.
    pub(super) fn next_deadline(&self, shared: &Shared, slot: &Slot) -> Time {
        let Some((at_us, _)) = self.timer_due(shared, slot) else { return Time::NEVER };
        shared.now.after(at_us.saturating_sub(shared.cluster_time().0)).max(self.not_before)
    }

    /// Returns when the next entry for the state machine's timer is due, in microseconds of cluster
    /// time, and the kind of that entry. Returns `None` if the cluster time does not advance at
    /// this member, or no timer is set.
    fn timer_due(&self, shared: &Shared, slot: &Slot) -> Option<(u64, Due)> {
        let node = &shared.node;
        if !node.is_clock_running() {
            return None;
        }
        let machine = slot.machine()?;
        let EntryId { term, index } = self.proposed;
        let is_pending = term == node.current_term() && index > node.log().last_applied();
        let in_cluster_time = machine.next_timer().map(|timer| {
            let timer_us = timer.0.saturating_add(self.grace.length_us());
            let clock_us = node.log().last_time().0 + CLOCK_INTERVAL_US;
            // An earlier entry may renew the timer. The command would then do nothing, but until
            // it is applied, the leader could promise nothing for that timer.
            let is_stale = node.log().unapplied().next().is_some_and(|it| it.time.0 < timer_us);
            if is_pending || is_stale || clock_us < timer_us {
                (clock_us, Due::Clock)
            } else {
                (timer_us, Due::Timer)
            }
        });
        let has_wall_time = slot.cluster().library_level >= LibraryLevel::SECOND;
        let wall_timer = machine.next_wall_timer().filter(|_| has_wall_time && !is_pending);
        let in_wall_time = wall_timer.map(|timer| {
            let wait_us = timer.0.saturating_sub(wall_time(shared, slot.cluster()).0);
            (shared.cluster_time().0.saturating_add(wait_us), Due::WallTimer)
        });
        [in_cluster_time, in_wall_time].into_iter().flatten().min_by_key(|(at_us, _)| *at_us)
    }

    /// As the leader, proposes the state machine's `leader_command`. Returns whether an entry was
    /// appended.
    pub(super) fn propose_leader_command(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        rules: ProposalRules,
    ) -> bool {
        let term = shared.node.current_term();
        let log = shared.node.log();
        if shared.node.role() != RoleKind::Leader || self.leader_command_in == term {
            return false;
        }
        let Some(command) =
            slot.machine().and_then(|machine| machine.leader_command(shared.options.quota_bytes))
        else {
            return false;
        };
        // Until an entry of this term is applied, the cluster's feature level may not be known.
        let is_settled = log.term_at(log.last_applied()) == Some(term);
        is_settled
            && propose_own(shared, slot.cluster(), rules, command.erased())
                .map(|_| self.leader_command_in = term)
                .is_some()
    }
}

/// Returns the wall-clock time that a command would see if it were appended now.
fn wall_time(shared: &Shared, cluster: &ClusterState) -> WallTime {
    shared.wall_time().max(cluster.wall_time)
}

/// As the leader, proposes a state machine command that no client waits for. Returns the id of its
/// entry, or `None` if it was not appended.
fn propose_own(
    shared: &mut Shared,
    cluster: &ClusterState,
    rules: ProposalRules,
    command: &dyn Command,
) -> Option<EntryId> {
    if !rules.knows_level || rules.is_settling {
        return None;
    }
    let command = command::encode(
        shared.machine_type,
        shared.own_proposal(),
        command,
        Conditions::default().for_machine(shared.machine_type),
    )?;
    let command = rules.fit_to_level(shared, cluster, command).ok()?;
    shared.propose(command).ok()
}
