//! Decides when a leader transfers its leadership, and to whom.
//!
//! The leader *prefers* a candidate that reaches more voters, that is predicted to be clearly
//! faster, or that has a higher priority and is about as fast as the fastest member. It transfers
//! once it has preferred the candidate for a moment, in which the candidate must pass a
//! [bandwidth test](crate::health::bandwidth).
//!
//! A prediction can be wrong, and the load can change, so every automatic transfer is a [`Trial`]:
//! if clients fare worse afterwards, leadership returns. Both ends of a transfer get a [`Bar`],
//! which keeps leadership from moving to them again for a time that grows.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_raft::{NodeId, Term, Time};

use super::standings::{Candidate, Standings, at_follower_us};
use super::types::{AutomaticTransfer, TransferNotice, TransferReason};
use crate::health::monitor::MARGIN_US;

/// The factor by which each strike prolongs a bar.
const BAR_FACTOR: u64 = 4;
/// The number of strikes at which a bar grows no further: about two hours by default.
const MAX_STRIKES: u32 = 6;
/// The strikes for a leader that has failed its clients.
const FAILURE_STRIKES: u32 = 3;

// The following durations are in minimum election timeouts, of 750 ms by default.

/// The length of a bar with one strike.
const BAR_TIMEOUTS: u64 = 10;
/// The time after the end of a bar at which its strikes are forgotten.
pub(crate) const MEMORY_TIMEOUTS: u64 = 800;
/// The length of a trial. If the new leader passes leadership on, the same trial continues.
const TRIAL_TIMEOUTS: u64 = 40;
/// The time in which a new leader's measurements begin to show the work of a leader.
const SETTLING_TIMEOUTS: u64 = 2;

/// The memory of leader placement. All members keep it, from the leaders' [`TransferNotice`]s.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    election_timeout_us: u64,
    bars: BTreeMap<NodeId, Bar>,
    trial: Option<Trial>,
    /// The operator's choice of this member, if that is why it leads.
    choice: Option<Choice>,
    /// The candidates that this leader has preferred in its latest rounds.
    preferred: BTreeMap<NodeId, Preference>,
}

/// The time until which a member gets no leadership automatically.
#[derive(Clone, Copy, Default, Debug)]
struct Bar {
    strikes: u32,
    until: Time,
}

/// The latest automatic transfer, until it is undone, overruled, or [`TRIAL_TIMEOUTS`] old.
#[derive(Clone, Copy, Debug)]
struct Trial {
    /// The member that gave way, and its last term as the leader.
    predecessor: NodeId,
    term: Term,
    /// The time by which the predecessor's writes took longer than predicted, in microseconds.
    queueing_us: u64,
    began: Time,
}

#[derive(Clone, Copy, Debug)]
struct Choice {
    /// The time of the leader's first round.
    began: Option<Time>,
    /// The leader's highest predicted latency within [`SETTLING_TIMEOUTS`] of that round.
    latency_us: u64,
}

#[derive(Clone, Copy, Debug)]
struct Preference {
    since: Time,
    last_at: Time,
    hold_us: u64,
}

impl Policy {
    pub(crate) fn new(election_timeout_us: u64) -> Policy {
        Policy {
            election_timeout_us,
            bars: BTreeMap::new(),
            trial: None,
            choice: None,
            preferred: BTreeMap::new(),
        }
    }

    // ---- Memory ---------------------------------------------------------------------------------

    /// Records that `leader` leads in `term`.
    pub(crate) fn on_leader(&mut self, leader: NodeId, term: Term) {
        self.trial.take_if(|it| it.predecessor == leader && it.term < term);
        self.choice = None;
        self.preferred.clear();
    }

    /// Records that an operator has chosen this member as the leader.
    pub(crate) fn on_chosen(&mut self) {
        self.trial = None;
        self.choice = Some(Choice { began: None, latency_us: 0 });
    }

    /// Forgets everything, because the operator's latest instruction takes precedence.
    pub(crate) fn on_priorities_changed(&mut self) {
        *self = Policy::new(self.election_timeout_us);
    }

    pub(crate) fn on_unreachable(&mut self, peer: NodeId) {
        self.preferred.remove(&peer);
    }

    /// Returns the notice for a transfer that this leader begins in `term`.
    pub(crate) fn notice(
        &self,
        term: Term,
        target: NodeId,
        reason: Option<TransferReason>,
        queueing_us: u64,
    ) -> TransferNotice {
        let is_prediction =
            reason.is_some_and(|it| !it.is_failure() && it != TransferReason::Impeded);
        TransferNotice {
            term,
            target,
            reason,
            attempts: if is_prediction { self.strikes(target) + 1 } else { 0 },
            queueing_us: u32::try_from(queueing_us).unwrap_or(u32::MAX),
        }
    }

    /// Records a transfer by the leader `from`, which may be this member. `is_latest` says that no
    /// transfer of a later term is known.
    pub(crate) fn on_transfer(
        &mut self,
        now: Time,
        from: NodeId,
        notice: TransferNotice,
        is_latest: bool,
    ) {
        use TransferReason::{
            Congested, Connectivity, Impeded, Priority, SchedulingDelay, SlowDisk, SlowNetwork,
            Stalled,
        };
        self.forget(now);
        self.preferred.clear();
        if notice.attempts > 0 {
            self.bar(now, notice.target, notice.attempts);
        }
        match notice.reason {
            Some(Stalled | Congested) => self.bar(now, from, self.strikes(from) + FAILURE_STRIKES),
            Some(SlowNetwork | SlowDisk | SchedulingDelay) => {
                self.bar(now, from, self.strikes(from) + 1);
            }
            Some(Priority | Connectivity | Impeded) | None => {}
        }
        match notice.reason {
            _ if !is_latest => {}
            // An operator's choice is never undone.
            None => self.trial = None,
            // The trial ends once the predecessor leads.
            Some(Stalled | Congested) => {}
            Some(_) => {
                let TransferNotice { term, queueing_us, .. } = notice;
                let queueing_us = queueing_us.into();
                self.trial.get_or_insert(Trial {
                    predecessor: from,
                    term,
                    queueing_us,
                    began: now,
                });
            }
        }
    }

    /// Ends the trial and forgets the strikes whose time is over.
    fn forget(&mut self, now: Time) {
        let timeout_us = self.election_timeout_us;
        self.trial.take_if(|it| now.since_us(it.began) >= TRIAL_TIMEOUTS * timeout_us);
        self.bars.retain(|_, bar| now < bar.until.after(MEMORY_TIMEOUTS * timeout_us));
    }

    fn bar(&mut self, now: Time, member: NodeId, strikes: u32) {
        let strikes = strikes.max(self.strikes(member)).min(MAX_STRIKES);
        let timeouts = BAR_TIMEOUTS * BAR_FACTOR.pow(strikes - 1);
        let until = now.after(self.election_timeout_us.saturating_mul(timeouts));
        self.bars.insert(member, Bar { strikes, until });
    }

    fn strikes(&self, member: NodeId) -> u32 {
        self.bars.get(&member).map_or(0, |bar| bar.strikes)
    }

    pub(crate) fn is_barred(&self, now: Time, member: NodeId) -> bool {
        self.bars.get(&member).is_some_and(|bar| now < bar.until)
    }

    /// Whether a transfer is being considered, or has just happened, so that the next measurements
    /// are needed soon.
    pub(crate) fn is_undecided(&self, now: Time) -> bool {
        let is_new = |it: Trial| now.since_us(it.began) < BAR_TIMEOUTS * self.election_timeout_us;
        self.has_preference() || self.trial.is_some_and(is_new)
    }

    pub(crate) fn has_preference(&self) -> bool {
        !self.preferred.is_empty()
    }

    // ---- Decisions ------------------------------------------------------------------------------

    /// Takes the standings of one round, and returns the transfer that is due, if any.
    pub(crate) fn decide(&mut self, now: Time, own: &Standings) -> Option<AutomaticTransfer> {
        self.forget(now);
        // Noise may interrupt a preference briefly. After a longer gap, it must begin again.
        self.preferred.retain(|_, it| now.since_us(it.last_at) <= self.election_timeout_us);
        if let Some(choice) = &mut self.choice
            && now.since_us(*choice.began.get_or_insert(now))
                <= SETTLING_TIMEOUTS * self.election_timeout_us
        {
            choice.latency_us = choice.latency_us.max(own.pessimistic_us);
        }
        let mut due = Vec::new();
        for (candidate, reason) in self.preferences(now, own) {
            let hold_us = self.hold_us(reason);
            let earlier = self.preferred.get(&candidate.id).filter(|it| it.hold_us == hold_us);
            let since = earlier.map_or(now, |it| it.since);
            self.preferred.insert(candidate.id, Preference { since, last_at: now, hold_us });
            // A voter without a leader needs one anyway.
            let needs_test = reason != TransferReason::Connectivity;
            match if needs_test { candidate.carries_load } else { Some(true) } {
                _ if now.since_us(since) < hold_us => {}
                Some(true) => due.push((candidate, reason)),
                Some(false) if !self.is_barred(now, candidate.id) => {
                    self.bar(now, candidate.id, self.strikes(candidate.id) + 1);
                }
                Some(false) | None => {}
            }
        }
        let (target, reason) = due
            .into_iter()
            .max_by_key(|(it, _)| (it.additional_voters, it.priority, Reverse(it.latency_us)))?;
        let measured_us = own.measured_us.filter(|_| reason == TransferReason::Congested);
        Some(AutomaticTransfer {
            target: target.id,
            reason,
            latency_us: measured_us.unwrap_or(own.typical_us),
            target_latency_us: target.latency_us,
        })
    }

    /// Returns the candidates that the leader prefers to itself, each with the reason.
    fn preferences(&self, now: Time, own: &Standings) -> Vec<(Candidate, TransferReason)> {
        if let Some(predecessor) = self.better_predecessor(own) {
            return vec![(predecessor, TransferReason::Congested)];
        }
        let ready = || own.candidates.iter().filter(|it| it.is_caught_up);
        let eligible = || ready().filter(|it| !self.is_barred(now, it.id));
        let best_us = eligible().map(|it| it.latency_us).fold(own.typical_us, u64::min);
        eligible().filter_map(|it| Some((*it, self.reason_to_prefer(it, own, best_us)?))).collect()
    }

    /// Returns the predecessor, if clients now wait clearly longer than they would with it.
    fn better_predecessor(&self, own: &Standings) -> Option<Candidate> {
        let trial = self.trial.filter(|_| own.is_load_testable)?;
        let predecessor = own.candidates.iter().find(|it| it.id == trial.predecessor)?;
        let expected_us = at_follower_us(predecessor.latency_us) + trial.queueing_us;
        // Bursts of load delay writes by less than this margin with any leader.
        let limit_us = expected_us + expected_us / 2 + self.election_timeout_us / 2;
        (predecessor.waits_for_leader && own.measured_us? > limit_us).then_some(*predecessor)
    }

    fn reason_to_prefer(
        &self,
        candidate: &Candidate,
        own: &Standings,
        best_us: u64,
    ) -> Option<TransferReason> {
        if candidate.additional_voters > 0 {
            return Some(TransferReason::Connectivity);
        }
        let accepted_us = self.choice.map_or(0, |choice| choice.latency_us);
        if !is_comparable(candidate.latency_us, best_us) {
            None
        } else if is_clearly_slower(own.optimistic_us, candidate.pessimistic_us.max(accepted_us)) {
            Some(own.cause)
        } else {
            let is_outranked = candidate.priority > own.priority && self.choice.is_none();
            is_outranked.then_some(TransferReason::Priority)
        }
    }

    /// The time for which a candidate must be preferred before the transfer, in microseconds.
    fn hold_us(&self, reason: TransferReason) -> u64 {
        let halves = match reason {
            // The backlog that must reach the predecessor grows meanwhile.
            TransferReason::Congested => 2,
            // In this time a relay is found, and all members notice that a voter has died.
            TransferReason::Connectivity => 20,
            _ => 5,
        };
        self.election_timeout_us / 2 * halves
    }
}

/// Whether a leader with `latency_us` should give way to one with `other_us`.
fn is_clearly_slower(latency_us: u64, other_us: u64) -> bool {
    latency_us > 2 * other_us + MARGIN_US
}

/// Whether `latency_us` is about as good as `best_us`. The gap to [`is_clearly_slower`] keeps a
/// member near one threshold from gaining and losing leadership in turn.
fn is_comparable(latency_us: u64, best_us: u64) -> bool {
    latency_us <= best_us + best_us / 2 + MARGIN_US / 2
}

#[cfg(test)]
mod tests;
