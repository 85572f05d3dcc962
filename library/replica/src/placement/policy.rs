//! Decides when a leader transfers its leadership, and to whom.
//!
//! A *candidate* is a voter that could take over now. The leader *prefers* a candidate that reaches
//! more voters, that is clearly faster, or that has a higher priority and is about as fast as the
//! fastest member. It transfers once it has preferred the candidate for that member's *hold time*.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_raft::{NodeId, Time};

use super::latency::{is_clearly_slower, is_comparable};
use super::types::{AutomaticTransfer, TransferReason};

/// The factor by which each recent transfer to a member extends its hold time.
const BACKOFF_FACTOR: u64 = 4;
/// The number of transfers after which the hold time grows no further: 8 minutes by default.
const MAX_BACKOFFS: u32 = 4;

// The following durations are in minimum election timeouts, of 750 ms by default.

/// The time after which the transfers to a member are forgotten, unless it is preferred again.
pub(crate) const MEMORY_TIMEOUTS: u64 = 800;
/// The time after a transfer in which the same slowness at the new leader is blamed on the load.
const TRIAL_TIMEOUTS: u64 = 5;
/// The time after which a leader whose slowness was attributed to the load tries another transfer.
const OVERLOAD_TIMEOUTS: u64 = 4_800;
/// The time for which a member's priority is ignored after `MAX_BACKOFFS` transfers to it.
const SUSPENSION_TIMEOUTS: u64 = 4_800;
/// The time for which a leader that has failed to replicate is no candidate: an hour.
const FAILURE_TIMEOUTS: u64 = 4_800;
/// The time for which a slow leader must have been fast before its slowness is no longer accepted.
const RECOVERY_TIMEOUTS: u64 = 80;
/// The hold time of a candidate that reaches more voters. It exceeds the time in which a relay is
/// found, and in which all members notice that a voter has died.
const CONNECTIVITY_TIMEOUTS: u64 = 10;

/// The leader's estimates in one round. Latencies are those of a write, in microseconds.
#[derive(Clone, Debug)]
pub(crate) struct Estimates {
    pub(crate) priority: u32,
    /// The leader's latency without noise and without the effects of its own load.
    pub(crate) optimistic_us: u64,
    pub(crate) typical_us: u64,
    pub(crate) pessimistic_us: u64,
    /// The largest part of `optimistic_us`.
    pub(crate) cause: TransferReason,
    pub(crate) candidates: Vec<Candidate>,
}

/// A voter that could take over now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: NodeId,
    pub(crate) priority: u32,
    pub(crate) latency_us: u64,
    /// The number of voters that the candidate reaches, and the leader does not.
    pub(crate) additional_voters: usize,
}

/// The state that gives leader placement its hysteresis.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    election_timeout_us: u64,
    /// The recent automatic transfers to each member, by any leader.
    backoffs: BTreeMap<NodeId, Backoff>,
    /// The members whose priorities are ignored, and until when.
    suspended: BTreeMap<NodeId, Time>,
    /// The members that have failed to replicate as the leader, and until when that counts.
    failed: BTreeMap<NodeId, Time>,
    leading: Leading,
}

#[derive(Clone, Copy, Default, Debug)]
struct Backoff {
    attempts: u32,
    until: Time,
}

/// The state that lasts for one term as the leader.
#[derive(Clone, Default, Debug)]
struct Leading {
    preferred: BTreeMap<NodeId, Preference>,
    last_round: Time,
    /// Whether an operator has chosen this leader, which overrides the priorities.
    is_chosen: bool,
    /// Whether this member leads for its priority, and has not yet tried to give way for being
    /// slow. That attempt is exempt from the backoff: it undoes a transfer that was counted.
    may_undo: bool,
    /// The reason why the previous leader gave way, and the end of the time in which the same
    /// slowness shows that the transfer has not helped.
    trial: Option<(TransferReason, Time)>,
    accepted: Option<Accepted>,
}

#[derive(Clone, Copy, Debug)]
struct Preference {
    total_us: u64,
    last_at: Time,
    /// Whether the candidate reaches more voters. Time in the other state does not count.
    reaches_more: bool,
}

/// A latency of the leader that is no reason for a transfer, however fast the candidates are.
#[derive(Clone, Copy, Debug)]
struct Accepted {
    latency_us: u64,
    last_slow_at: Time,
    until: Time,
}

impl Policy {
    pub(crate) fn new(election_timeout_us: u64) -> Policy {
        Policy {
            election_timeout_us,
            backoffs: BTreeMap::new(),
            suspended: BTreeMap::new(),
            failed: BTreeMap::new(),
            leading: Leading::default(),
        }
    }

    pub(crate) fn on_elected(&mut self) {
        self.leading = Leading::default();
    }

    /// Records that a transfer has made this member the leader. `reason` is `None` if an operator
    /// has chosen it.
    pub(crate) fn on_transferred_here(&mut self, now: Time, reason: Option<TransferReason>) {
        self.leading = Leading {
            is_chosen: reason.is_none(),
            may_undo: reason == Some(TransferReason::Priority),
            // An impediment predicts no latency that a trial could confirm.
            trial: reason
                .filter(|&it| it != TransferReason::Impeded)
                .map(|reason| (reason, self.after(now, TRIAL_TIMEOUTS))),
            ..Leading::default()
        };
    }

    /// Discards all hysteresis, because the operator's latest instruction takes precedence.
    pub(crate) fn on_priorities_changed(&mut self) {
        *self = Policy::new(self.election_timeout_us);
    }

    pub(crate) fn on_unreachable(&mut self, peer: NodeId) {
        self.leading.preferred.remove(&peer);
    }

    /// Records that there have been `attempts` recent automatic transfers to `target`.
    pub(crate) fn back_off(&mut self, now: Time, target: NodeId, attempts: u32) {
        self.backoffs.retain(|_, backoff| now < backoff.until);
        if attempts >= MAX_BACKOFFS {
            self.suspended.insert(target, self.after(now, SUSPENSION_TIMEOUTS));
        }
        let attempts = attempts.max(self.attempts(target)).min(MAX_BACKOFFS);
        self.backoffs.insert(target, Backoff { attempts, until: self.after(now, MEMORY_TIMEOUTS) });
    }

    /// Records that `member` has given way because it failed to replicate.
    pub(crate) fn on_failure(&mut self, now: Time, member: NodeId) {
        self.failed.retain(|_, until| now < *until);
        self.failed.insert(member, self.after(now, FAILURE_TIMEOUTS));
    }

    pub(crate) fn has_failed(&self, now: Time, member: NodeId) -> bool {
        self.failed.get(&member).is_some_and(|&until| now < until)
    }

    pub(crate) fn attempts(&self, target: NodeId) -> u32 {
        self.backoffs.get(&target).map_or(0, |backoff| backoff.attempts)
    }

    /// Whether a transfer is being considered, so that the next estimates are needed soon.
    pub(crate) fn has_preference(&self) -> bool {
        !self.leading.preferred.is_empty()
    }

    /// Takes the estimates of one round, and returns the transfer that is due, if any.
    pub(crate) fn decide(&mut self, now: Time, own: &Estimates) -> Option<AutomaticTransfer> {
        // Noise may interrupt a preference briefly. After a longer gap, the hold time starts again.
        self.leading.preferred.retain(|_, it| now.since_us(it.last_at) <= self.election_timeout_us);
        let round_us = now.since_us(std::mem::replace(&mut self.leading.last_round, now));
        self.suspended.retain(|_, until| now < *until);
        let best_us = own.candidates.iter().map(|candidate| candidate.latency_us).min();
        self.record_baseline(now, own, best_us);
        let best_us = best_us?;
        self.update_accepted(now, own, best_us);

        let mut due = Vec::new();
        for candidate in &own.candidates {
            let Some(reason) = self.reason_to_prefer(candidate, own, best_us) else { continue };
            // A flapping member keeps its backoff for as long as it flaps.
            self.back_off(now, candidate.id, 0);
            let reaches_more = reason == TransferReason::Connectivity;
            let earlier = self.leading.preferred.get(&candidate.id);
            let earlier = earlier.filter(|it| it.reaches_more == reaches_more);
            let total_us = earlier.map_or(0, |it| it.total_us + round_us);
            let preference = Preference { total_us, last_at: now, reaches_more };
            self.leading.preferred.insert(candidate.id, preference);
            if total_us >= self.hold_us(candidate.id, reason) {
                due.push((candidate, reason));
            }
        }
        let (target, reason) = due
            .into_iter()
            .max_by_key(|(it, _)| (it.additional_voters, it.priority, Reverse(it.latency_us)))?;
        self.leading.preferred.clear();
        if self.is_undo(reason) {
            self.leading.may_undo = false;
        } else {
            self.back_off(now, target.id, self.attempts(target.id) + 1);
        }
        Some(AutomaticTransfer {
            target: target.id,
            reason,
            latency_us: own.typical_us,
            target_latency_us: target.latency_us,
        })
    }

    fn reason_to_prefer(
        &self,
        candidate: &Candidate,
        own: &Estimates,
        best_us: u64,
    ) -> Option<TransferReason> {
        if candidate.additional_voters > 0 {
            return Some(TransferReason::Connectivity);
        }
        let Leading { is_chosen, accepted, .. } = self.leading;
        let is_accepted =
            accepted.is_some_and(|it| !is_clearly_slower(own.optimistic_us, it.latency_us));
        if is_accepted || !is_comparable(candidate.latency_us, best_us.min(own.typical_us)) {
            return None;
        }
        if is_clearly_slower(own.optimistic_us, candidate.latency_us) {
            return Some(own.cause);
        }
        let is_ignored = is_chosen || self.suspended.contains_key(&candidate.id);
        (candidate.priority > own.priority && !is_ignored).then_some(TransferReason::Priority)
    }

    /// Accepts the first latency of a leader that an operator has chosen. It does so even if no
    /// candidate is faster, because a faster member may be down.
    fn record_baseline(&mut self, now: Time, own: &Estimates, best_us: Option<u64>) {
        if self.leading.is_chosen && self.leading.accepted.is_none() {
            let is_fast = best_us.is_some_and(|best_us| is_comparable(own.typical_us, best_us));
            let latency_us = if is_fast { own.typical_us } else { own.pessimistic_us };
            self.leading.accepted =
                Some(Accepted { latency_us, last_slow_at: now, until: Time::NEVER });
        }
    }

    /// Accepts the leader's high latency if it has moved here together with the leadership, and
    /// ends or lowers an accepted latency once the leader has recovered.
    fn update_accepted(&mut self, now: Time, own: &Estimates, best_us: u64) {
        let is_slow = !is_comparable(own.optimistic_us, best_us);
        // After an undone transfer, the other fast-looking members may have the same thin links.
        let is_excuse = |reason| reason == own.cause || reason == TransferReason::Congested;
        let is_overloaded = is_clearly_slower(own.optimistic_us, best_us)
            && self.leading.trial.is_some_and(|(reason, end)| is_excuse(reason) && now < end);
        if is_overloaded {
            let until = self.after(now, OVERLOAD_TIMEOUTS);
            self.leading.accepted =
                Some(Accepted { latency_us: own.pessimistic_us, last_slow_at: now, until });
        } else if is_slow && let Some(accepted) = &mut self.leading.accepted {
            accepted.last_slow_at = now;
        }
        let recovery_us = RECOVERY_TIMEOUTS * self.election_timeout_us;
        let has_ended = |it: &mut Accepted| it.until.min(it.last_slow_at.after(recovery_us)) <= now;
        if let Some(ended) = self.leading.accepted.take_if(has_ended)
            && self.leading.is_chosen
        {
            // The leader may look fast only because the faster members are down.
            let latency_us = ended.latency_us.min(own.typical_us);
            self.leading.accepted = Some(Accepted { latency_us, last_slow_at: now, ..ended });
        }
    }

    fn is_undo(&self, reason: TransferReason) -> bool {
        self.leading.may_undo && reason != TransferReason::Priority
    }

    fn hold_us(&self, target: NodeId, reason: TransferReason) -> u64 {
        // A backoff would prolong an outage. Nor is one needed: the new leader gives way only to a
        // member that reaches the same voters.
        if reason == TransferReason::Connectivity {
            return self.election_timeout_us * CONNECTIVITY_TIMEOUTS;
        }
        let attempts = if self.is_undo(reason) { 0 } else { self.attempts(target) };
        self.election_timeout_us * 5 / 2 * BACKOFF_FACTOR.pow(attempts)
    }

    fn after(&self, now: Time, timeouts: u64) -> Time {
        now.after(self.election_timeout_us.saturating_mul(timeouts))
    }
}

#[cfg(test)]
mod tests;
