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
                past.transfers.retain(|&(_, at)| now.since_us(at) < MEMORY_TIMEOUTS * timeout_us);
                let mut earlier = 0;
                let is_undo = !is_for_priority && std::mem::take(&mut past.may_undo);
                if !is_undo && !transfer.reason.is_failure() {
                    earlier =
                        past.transfers.iter().filter(|(to, _)| *to == transfer.target).count();
                    past.transfers.push((transfer.target, now));
                }
                let is_for_connectivity = transfer.reason == TransferReason::Connectivity;
                let backoffs = if is_for_connectivity { 1 } else { earlier.min(4) as u32 };
                let is_stalled = transfer.reason == TransferReason::Stalled;
                let since = if is_stalled { past.elected_at } else { past.waits_since };
                let waited_us = now.since_us(since);
                past.waits_since = now;
                let min_us = 2 * timeout_us * 4_u64.pow(backoffs);
                return moment.judge.require(Rule::TransfersBounded, waited_us >= min_us, || {
                    format!(
                        "{member:?} waits {waited_us} us after {earlier} attempts: {transfer:?}"
                    )
                });
            }
            _ => {}
        }
        Ok(())
    }
}
