//! The commands that a leader proposes for its state machine: when a timer expires, and at the
//! beginning of its term.
//!
//! A timer never fires early. The leader proposes a command when the timer is due by its clock, and
//! the state machine checks that again with the entry's timestamp. A renewal that is earlier in the
//! log therefore counts, whichever member proposed it. The entry of a deposed leader is never
//! applied.

use tenure_raft::{EntryId, RoleKind, Time};

use super::Replica;
use crate::machine::StateMachine;

/// The maximum time between two entries while a timer is set, in microseconds. A restart of all
/// members loses the cluster time since the last entry.
const CLOCK_INTERVAL_US: u64 = 1_000_000;
/// The delay before a failed proposal is retried, in microseconds.
const RETRY_US: u64 = 10_000;

/// The leader's state for firing the state machine's timer.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Timers {
    /// The last entry that was proposed for an expired timer. The timer does not fire again in this
    /// term until the entry is applied.
    proposed: EntryId,
    /// The earliest time to retry after a failed proposal.
    not_before: Time,
    /// The lateness of the last firing, in microseconds: see [`Replica::take_timer_delay_us`].
    delay_us: Option<u64>,
}

/// The kind of entry that the leader must propose next for timers.
enum Due {
    /// The state machine's command for its expired timer.
    Timer,
    /// An empty entry that records the current cluster time.
    Clock,
}

impl<M: StateMachine> Replica<M> {
    /// As the leader, proposes the command for an expired timer, or an empty entry with the current
    /// time, if either is due. Returns whether an entry was appended.
    pub(super) fn run_timers(&mut self) -> bool {
        if self.timers.not_before > self.shared.now {
            return false;
        }
        let now = self.shared.cluster_time();
        let is_proposed = match self.timer_due() {
            Some((at_us, Due::Timer)) if at_us <= now.0 => {
                self.timers.delay_us = Some(now.0 - at_us);
                let command = self.slot.machine().and_then(|machine| machine.on_timer(now));
                let proposed = command.and_then(|command| self.propose_own(&command));
                proposed.map(|entry| self.timers.proposed = entry).is_some()
            }
            Some((at_us, Due::Clock)) if at_us <= now.0 => {
                self.shared.node.propose_nothing(self.shared.now).is_ok()
            }
            Some(_) | None => return false,
        };
        if !is_proposed {
            self.timers.not_before = self.shared.now.after(RETRY_US);
        }
        is_proposed
    }

    /// Returns how long the timer had been expired when this leader last acted on it, in
    /// microseconds, or `None` if it has not acted since the last call. The delay keeps growing if
    /// the timer's command is rejected, or does not move the timer.
    pub fn take_timer_delay_us(&mut self) -> Option<u64> {
        self.timers.delay_us.take()
    }

    /// The next time at which [`Replica::run_timers`] has an entry to propose.
    pub(super) fn next_timer_deadline(&self) -> Time {
        let Some((at_us, _)) = self.timer_due() else { return Time::NEVER };
        self.shared
            .now
            .after(at_us.saturating_sub(self.shared.cluster_time().0))
            .max(self.timers.not_before)
    }

    /// Returns the cluster time, in microseconds, and the kind of the next entry to propose for
    /// timers. Returns `None` if this member does not lead, or no timer is set.
    fn timer_due(&self) -> Option<(u64, Due)> {
        if self.shared.node.role() != RoleKind::Leader {
            return None;
        }
        let timer_us = self.slot.machine()?.next_timer()?.0;
        let clock_us = self.shared.node.log().last_time().0 + CLOCK_INTERVAL_US;
        let EntryId { term, index } = self.timers.proposed;
        let is_pending = term == self.shared.node.current_term()
            && index > self.shared.node.log().last_applied();
        if is_pending || clock_us < timer_us {
            Some((clock_us, Due::Clock))
        } else {
            Some((timer_us, Due::Timer))
        }
    }

    /// As the leader, proposes the state machine's `leader_command`. Returns whether an entry was
    /// appended.
    pub(super) fn propose_leader_command(&mut self) -> bool {
        let term = self.shared.node.current_term();
        let log = self.shared.node.log();
        if self.shared.node.role() != RoleKind::Leader || self.leader_command_in == term {
            return false;
        }
        let Some(command) = self.slot.machine().and_then(|machine| {
            (M::CAPABILITIES.leader_command)(machine, self.shared.options.quota_bytes)
        }) else {
            return false;
        };
        // Until an entry of this term is applied, the cluster's feature level may not be known.
        let is_settled = log.term_at(log.last_applied()) == Some(term);
        is_settled && self.propose_own(&command).map(|_| self.leader_command_in = term).is_some()
    }
}
