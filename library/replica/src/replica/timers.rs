//! The commands that a leader proposes for its state machine: when a timer expires, and at the
//! beginning of its term.
//!
//! A timer never acts early. The leader proposes a command when it believes that the time has come;
//! the state machine checks that by the entry's own time. So a renewal that comes earlier in the
//! log counts, whichever member proposed it, and the entry of a deposed leader is never applied.

use tenure_raft::{EntryId, RoleKind, Time};

use super::Replica;
use crate::machine::StateMachine;

/// While there is a timer, an entry with the current time is written at least this often: a restart
/// of all members loses the time since the last entry.
const CLOCK_INTERVAL_US: u64 = 1_000_000;
/// A failed proposal is repeated after this time.
const RETRY_US: u64 = 10_000;

/// The leader's work on timers.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Timers {
    /// The last entry for an expired timer; it may not be applied yet.
    proposed: EntryId,
    /// Nothing is proposed before this time.
    not_before: Time,
    /// See [`Replica::take_timer_delay_us`].
    delay_us: Option<u64>,
}

/// What is due next.
enum Due {
    /// The timer expires.
    Timer,
    /// The log needs an entry with the current time.
    Clock,
}

impl<M: StateMachine> Replica<M> {
    /// As the leader, proposes what is due. Returns whether an entry was appended.
    pub(super) fn run_timers(&mut self) -> bool {
        if self.timers.not_before > self.now {
            return false;
        }
        let now = self.cluster_time();
        let is_proposed = match self.timer_due() {
            Some((at_us, Due::Timer)) if at_us <= now.0 => {
                self.timers.delay_us = Some(now.0 - at_us);
                let command = self.slot.machine().and_then(|machine| machine.on_timer(now));
                let proposed = command.and_then(|command| self.propose_own(&command));
                proposed.map(|entry| self.timers.proposed = entry).is_some()
            }
            Some((at_us, Due::Clock)) if at_us <= now.0 => {
                self.node.propose_nothing(self.now).is_ok()
            }
            Some(_) | None => return false,
        };
        if !is_proposed {
            self.timers.not_before = self.now.after(RETRY_US);
        }
        is_proposed
    }

    /// If the leader has acted on the timer since the last call, how long ago that had expired, in
    /// microseconds. That grows if its command is refused, or does not move it.
    pub fn take_timer_delay_us(&mut self) -> Option<u64> {
        self.timers.delay_us.take()
    }

    /// When [`Replica::run_timers`] has something to do.
    pub(super) fn next_timer_deadline(&self) -> Time {
        let Some((at_us, _)) = self.timer_due() else { return Time::NEVER };
        self.now.after(at_us.saturating_sub(self.cluster_time().0)).max(self.timers.not_before)
    }

    /// What is due next, and at which time of the cluster's clock.
    fn timer_due(&self) -> Option<(u64, Due)> {
        if self.node.role() != RoleKind::Leader {
            return None;
        }
        let timer_us = self.slot.machine()?.next_timer()?.0;
        let clock_us = self.node.log().last_time().0 + CLOCK_INTERVAL_US;
        let EntryId { term, index } = self.timers.proposed;
        let is_pending = term == self.node.current_term() && index > self.node.log().last_applied();
        if is_pending || clock_us < timer_us {
            Some((clock_us, Due::Clock))
        } else {
            Some((timer_us, Due::Timer))
        }
    }

    /// As the leader, proposes the state machine's `leader_command`. Returns whether an entry was
    /// appended.
    pub(super) fn propose_leader_command(&mut self) -> bool {
        let term = self.node.current_term();
        let log = self.node.log();
        if self.node.role() != RoleKind::Leader || self.leader_command_in == term {
            return false;
        }
        let Some(command) = self.slot.machine().and_then(|machine| {
            (M::CAPABILITIES.leader_command)(machine, self.options.quota_bytes)
        }) else {
            return false;
        };
        // Until an entry of this term is applied, the cluster's feature level may not be known.
        let is_settled = log.term_at(log.last_applied()) == Some(term);
        is_settled && self.propose_own(&command).map(|_| self.leader_command_in = term).is_some()
    }
}
