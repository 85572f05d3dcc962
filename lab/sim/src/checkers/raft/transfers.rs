//! Checks transfers of leadership (thesis §3.10): on a requested transfer, TimeoutNow is sent only
//! to a member that has the leader's whole log.

use tenure_raft::{Envelope, Message, Node, NodeId, RoleKind};
use tenure_replica::PeerMessage;
use tenure_sim_cluster::history::Disks;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks that the target of a leadership transfer has the leader's whole log.
#[derive(Clone, Default, Debug)]
pub(crate) struct Transfers;

impl Checker for Transfers {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let Observation::Sent { member, to, message: PeerMessage::Raft(envelope), .. } =
            observation
        else {
            return Ok(());
        };
        let Envelope { message: Message::TimeoutNow, .. } = envelope else { return Ok(()) };
        // A leader that steps down (it was removed, or its disk stalls) does not wait for its
        // successor to catch up. And if events are handled in batches, an entry may have been
        // appended since.
        if member.node().role() != RoleKind::Leader || moment.plan.cluster.max_batching_us > 0 {
            return Ok(());
        }
        check(moment.judge, &moment.history.disks, member.node(), *to)
    }
}

/// Checks that the whole log of the leader `from` is on the disk of `to`, to which it sends
/// TimeoutNow. A target in a later term is exempt: it may have truncated its log, and ignores the
/// message.
fn check(judge: &Judge, disks: &Disks, from: &Node, to: NodeId) -> CheckResult {
    let last = from.log().last();
    let disk = disks.log_of(to);
    let is_over = disk.hard_state().current_term > from.current_term();
    judge.require(Rule::TransferTargetUpToDate, is_over || disk.holds(last), || {
        format!("{} tells {to} to take over, but {to} lacks {last}", from.id())
    })
}
