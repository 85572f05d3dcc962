//! Checks transfers of leadership (thesis §3.10): on a requested transfer, TimeoutNow is sent only
//! to a member that has the leader's whole log.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Envelope, Message, Node, NodeId, RoleKind};
use tenure_replica::PeerMessage;
use tenure_sim_cluster::history::Disks;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks that the target of a leadership transfer has the leader's whole log.
#[derive(Clone, Default, Debug)]
pub(crate) struct Transfers {
    /// The last entry of each member when it last finished handling its input.
    settled: BTreeMap<NodeId, EntryId>,
}

impl Checker for Transfers {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Settled { member, .. } => {
                self.settled.insert(member.id(), member.node().log().last());
                Ok(())
            }
            // A leader that steps down (it was removed, or its disk stalls) does not wait for its
            // successor to catch up.
            Observation::Sent {
                member,
                to,
                message: PeerMessage::Raft(Envelope { message: Message::TimeoutNow, .. }),
                ..
            } if member.node().role() == RoleKind::Leader => {
                let log = member.node().log();
                // In a batch of input, the leader may have appended entries after its decision, but
                // it had at least those from before the batch.
                let settled = self.settled.get(&member.id()).copied();
                let last = match settled {
                    _ if moment.plan.cluster.max_batching_us == 0 => log.last(),
                    Some(settled) if log.matches(settled) => settled,
                    Some(_) | None => {
                        let reason = "the leader was elected in the same batch of input";
                        moment.judge.skip(Rule::TransferTargetUpToDate, reason);
                        return Ok(());
                    }
                };
                check(moment.judge, &moment.history.disks, member.node(), last, *to)
            }
            _ => Ok(()),
        }
    }
}

/// Checks that `last`, the last entry of the leader `from`, is on the disk of `to`, to which it
/// sends TimeoutNow. A target in a later term is exempt: it may have truncated its log, and ignores
/// the message.
fn check(judge: &Judge, disks: &Disks, from: &Node, last: EntryId, to: NodeId) -> CheckResult {
    let disk = disks.log_of(to);
    if disk.hard_state().current_term > from.current_term() {
        return Ok(());
    }
    judge.require(Rule::TransferTargetUpToDate, disk.holds(last), || {
        format!("{} tells {to} to take over, but {to} lacks {last}", from.id())
    })
}
