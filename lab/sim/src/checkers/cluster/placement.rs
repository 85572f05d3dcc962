//! Checks that automatic leadership transfers are rare, whatever fails (ADR 59).

use std::collections::BTreeMap;

use tenure_raft::{Event, NodeId, Time};
use tenure_replica::TransferReason;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// The number of election timeouts after which a member may forget a transfer.
const MEMORY_TIMEOUTS: u64 = 750;

/// Checks that a leader waits for two election timeouts before an automatic transfer, and four
/// times as long for each recent transfer of its own to the same member. A transfer for a
/// priority exempts one transfer by which its target gives way again. A transfer to a member that
/// reaches more voters has no backoff, but takes at least eight election timeouts. A leader with
/// an impediment gives way at once, and one that fails to replicate without a backoff. A stall
/// ends a transfer in progress (ADR 62), so only the time since the election counts for it.
#[derive(Clone, Default, Debug)]
pub(crate) struct TransferRate {
    members: BTreeMap<NodeId, Past>,
}

/// The past of one process, on its own clock.
#[derive(Clone, Default, Debug)]
struct Past {
    /// The time of the latest election.
    elected_at: Time,
    /// The time of the latest election or automatic transfer.
    waits_since: Time,
    transfers: Vec<(NodeId, Time)>,
    /// Whether the member was the target of a transfer for its priority, and has not undone it.
    may_undo: bool,
}

impl Checker for TransferRate {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            // A new configuration may have other priorities, which end the backoff.
            Observation::Started { member, .. }
            | Observation::Raft { member, event: Event::ConfigurationChanged { .. } } => {
                self.members.entry(member.id()).or_default().transfers.clear();
            }
            Observation::Raft { member, event: Event::BecameLeader { .. } } => {
                let past = self.members.entry(member.id()).or_default();
                past.elected_at = member.clock;
                past.waits_since = member.clock;
            }
            Observation::AutomaticTransfer { member, transfer }
                if transfer.reason != TransferReason::Impeded =>
            {
                let timeout_us = moment.plan.cluster.replica.raft.election_timeout_us;
                let now = member.clock;
                let is_for_priority = transfer.reason == TransferReason::Priority;
                self.members.entry(transfer.target).or_default().may_undo |= is_for_priority;
                let past = self.members.entry(member.id()).or_default();
                let (waited_us, min_us) =
                    past.on_transfer(now, transfer.target, transfer.reason, timeout_us);
                return moment.judge.require(Rule::TransfersBounded, waited_us >= min_us, || {
                    format!("{member:?} waits {waited_us} us of {min_us}: {transfer:?}")
                });
            }
            _ => {}
        }
        Ok(())
    }
}

impl Past {
    /// Records an automatic transfer. Returns the time that the member has waited before it, and
    /// the time that it had to wait, in microseconds.
    fn on_transfer(
        &mut self,
        now: Time,
        target: NodeId,
        reason: TransferReason,
        timeout_us: u64,
    ) -> (u64, u64) {
        self.transfers.retain(|&(_, at)| now.since_us(at) < MEMORY_TIMEOUTS * timeout_us);
        let mut earlier = 0;
        let is_undo = reason != TransferReason::Priority && std::mem::take(&mut self.may_undo);
        if !is_undo && !reason.is_failure() {
            earlier = self.transfers.iter().filter(|(to, _)| *to == target).count();
            self.transfers.push((target, now));
        }
        let backoffs =
            if reason == TransferReason::Connectivity { 1 } else { earlier.min(4) as u32 };
        let since =
            if reason == TransferReason::Stalled { self.elected_at } else { self.waits_since };
        self.waits_since = now;
        (now.since_us(since), 2 * timeout_us * 4_u64.pow(backoffs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stall_may_end_a_transfer_in_progress() {
        let target = NodeId::new(2).unwrap();
        let is_allowed = |reason| {
            let mut past = Past::default();
            past.on_transfer(Time(20), target, TransferReason::SlowDisk, 10);
            let (waited_us, min_us) = past.on_transfer(Time(21), target, reason, 10);
            waited_us >= min_us
        };
        assert!(is_allowed(TransferReason::Stalled));
        assert!(!is_allowed(TransferReason::Congested));
    }
}
