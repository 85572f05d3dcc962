//! Checks that no lease expires early (behaviour A3), and that no two clients hold a lock at the
//! same time (behaviour Z3).
//!
//! A lease must last for the TTL in each response, from the time when that grant or renewal was
//! requested, measured by the fastest clock that a member may have. A client that has read that its
//! claim is the oldest holds the lock until it releases the lock, or until its lease may expire.

use std::collections::BTreeMap;

use tenure_raft::NodeId;
use tenure_replica::RequestId;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Reply;
use crate::observation::{Activity, Fault, Observation};
use crate::rule::Rule;
use crate::workload::{LeaseAction, LockStep, place_of};

const SECOND_US: u64 = 1_000_000;
const PPM: u64 = 1_000_000;

/// A pending request about a lease.
#[derive(Clone, Copy, Debug)]
struct Asked {
    action: LeaseAction,
    at_us: u64,
    /// The sum of all members' forward clock jumps in the run before this request, in microseconds.
    jumped_us: u64,
}

/// A lease, as its client knows it.
#[derive(Clone, Copy, Default, Debug)]
struct Held {
    ttl_s: i64,
    /// The time at which the client first learned that the lease exists.
    granted_at_us: Option<u64>,
    /// The earliest simulated time at which the lease may expire, plus the total of all members'
    /// forward clock jumps when its last successful grant or renewal was requested. The checker
    /// subtracts the current total, so each later jump allows an earlier expiry.
    sure_until_us: u64,
    /// Whether the client holds the workload's etcd lock, provided that its lease still exists.
    has_lock: bool,
    /// The time of the client's last request to release the etcd lock that it took with this lease.
    released_at_us: u64,
}

/// Checks that no lease expires before its TTL has passed, and that no two clients hold the
/// lease-based lock at the same time.
#[derive(Clone, Default, Debug)]
pub(crate) struct Leases {
    asked: BTreeMap<(NodeId, RequestId), Asked>,
    held: BTreeMap<i64, Held>,
    /// The sum of all members' forward clock jumps so far, in microseconds. Each jump allows the
    /// leases that exist at that time to expire that much earlier.
    jumped_us: u64,
}

impl Checker for Leases {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Fault { fault: Fault::ClockChanged { jump_us, .. }, .. } => {
                self.jumped_us += jump_us;
            }
            Observation::Started { member, .. } => {
                self.asked.retain(|(id, _), _| *id != member.id());
            }
            &Observation::Workload(Activity::LeaseAsked { member, request, action }) => {
                self.on_asked((member, request), action, moment.at_us);
            }
            Observation::Workload(Activity::LeaseCompleted { member, request, reply }) => {
                let Some(asked) = self.asked.remove(&(*member, *request)) else { return Ok(()) };
                let drift_ppm = moment.plan.cluster.max_clock_drift_ppm;
                match reply {
                    Reply::Write(Ok(written))
                        if written.result.is_ok() && asked.action.is_grant() =>
                    {
                        self.was_there(asked, None, moment.at_us, drift_ppm);
                    }
                    Reply::KeepAlive(Ok(renewed)) if renewed.ttl_s > 0 => {
                        self.was_there(asked, Some(renewed.ttl_s), moment.at_us, drift_ppm);
                    }
                    Reply::KeepAlive(Ok(_)) => return self.check_ended(judge, asked, moment.at_us),
                    Reply::Read(Ok(read)) => {
                        let place = place_of(asked.action.id(), &read.state);
                        if place.is_some_and(|place| place.is_first) {
                            return self.on_locked(judge, asked, moment.at_us);
                        }
                    }
                    _ => {}
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Leases {
    fn on_asked(&mut self, request: (NodeId, RequestId), action: LeaseAction, at_us: u64) {
        match action {
            LeaseAction::Grant { id, ttl_s } => {
                self.held.insert(id, Held { ttl_s, ..Held::default() });
            }
            LeaseAction::Revoke { id } => drop(self.held.remove(&id)),
            LeaseAction::Lock { id, step: LockStep::Release { .. } } => {
                if let Some(held) = self.held.get_mut(&id) {
                    (held.has_lock, held.released_at_us) = (false, at_us);
                }
            }
            LeaseAction::Lock { .. } | LeaseAction::Renew { .. } => {}
        }
        self.asked.insert(request, Asked { action, at_us, jumped_us: self.jumped_us });
    }

    /// Records a successful grant or renewal: the lease must now last for `promised_s`, or else its
    /// whole TTL, from the time of the request `asked`.
    fn was_there(&mut self, asked: Asked, promised_s: Option<i64>, now_us: u64, drift_ppm: u64) {
        let Some(held) = self.held.get_mut(&asked.action.id()) else { return };
        // Measured by the fastest clock allowed.
        let lasts_us =
            promised_s.unwrap_or(held.ttl_s) as u64 * SECOND_US * PPM / (PPM + drift_ppm);
        held.sure_until_us = held.sure_until_us.max(asked.at_us + lasts_us + asked.jumped_us);
        held.granted_at_us.get_or_insert(now_us);
    }

    /// Records that a client has acquired the lock, because it has read that its key is the oldest
    /// in the lock's queue. Checks that no other client holds the lock.
    fn on_locked(&mut self, judge: &Judge, asked: Asked, now_us: u64) -> CheckResult {
        let id = asked.action.id();
        let jumped_us = self.jumped_us;
        let exists = |held: &Held| held.sure_until_us.saturating_sub(jumped_us) > now_us;
        let Some(own) = self.held.get_mut(&id).filter(|own| own.released_at_us < asked.at_us)
        else {
            return Ok(());
        };
        own.has_lock = true;
        if !exists(own) {
            return Ok(());
        }
        let other =
            self.held.iter().find(|(other, held)| **other != id && held.has_lock && exists(held));
        judge.require(Rule::LockExclusive, other.is_none(), || {
            format!("the clients of leases {id} and {other:?} have the lock")
        })
    }

    /// Handles a renewal that did not find its lease: checks that the lease has not expired early.
    fn check_ended(&mut self, judge: &Judge, asked: Asked, now_us: u64) -> CheckResult {
        let id = asked.action.id();
        let Some(held) = self.held.remove(&id) else { return Ok(()) };
        // The renewal may have been sent before the grant.
        let was_there =
            held.granted_at_us.is_some_and(|granted_at_us| granted_at_us <= asked.at_us);
        if !was_there {
            return Ok(());
        }
        let sure_until_us = held.sure_until_us.saturating_sub(self.jumped_us);
        judge.require(Rule::LeaseNotEarly, sure_until_us <= now_us, || {
            format!("lease {id} of {} s is gone, {} us early", held.ttl_s, sure_until_us - now_us)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_that_ends_early_is_detected() {
        let checker = |ended_at_us, jumped_us| {
            let mut leases = Leases::default();
            let asked = |at_us| Asked { action: LeaseAction::Renew { id: 7 }, at_us, jumped_us: 0 };
            leases.held.insert(7, Held { ttl_s: 2, ..Held::default() });
            leases.was_there(asked(1_000), None, 2_000, 0);
            leases.jumped_us = jumped_us;
            leases
                .check_ended(&Judge::default(), asked(3_000), ended_at_us)
                .map_err(|broken| broken.checker)
        };
        assert_eq!(checker(2_001_000, 0), Ok(()));
        assert_eq!(checker(2_000_999, 0), Err(Rule::LeaseNotEarly.name()));
        assert_eq!(checker(2_000_999, 1), Ok(()));
    }

    #[test]
    fn two_simultaneous_lock_holders_are_detected() {
        let mut leases = Leases::default();
        let look = |id| LeaseAction::Lock { id, step: LockStep::Look };
        let asked = |id, at_us| Asked { action: look(id), at_us, jumped_us: 0 };
        for id in [1, 2] {
            leases.held.insert(id, Held { ttl_s: 2, ..Held::default() });
            leases.was_there(asked(id, id as u64 * 1_000_000), None, 2_000_000, 0);
        }
        leases.on_locked(&Judge::default(), asked(1, 2_000_000), 2_000_000).unwrap();
        assert_eq!(
            leases
                .clone()
                .on_locked(&Judge::default(), asked(2, 2_000_000), 2_999_999)
                .unwrap_err()
                .checker,
            Rule::LockExclusive.name()
        );
        leases.clone().on_locked(&Judge::default(), asked(2, 2_000_000), 3_000_000).unwrap();
        let release = LeaseAction::Lock { id: 1, step: LockStep::Release { token: 5 } };
        leases.on_asked((NodeId::new(1).unwrap(), RequestId(1)), release, 2_000_001);
        leases.on_locked(&Judge::default(), asked(1, 2_000_000), 2_000_002).unwrap();
        leases.on_locked(&Judge::default(), asked(2, 2_000_000), 2_999_999).unwrap();
    }
}
