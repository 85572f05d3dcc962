//! Checks that a server with a live leader takes part in no other election (thesis §4.2.3): "if a
//! server receives a RequestVote request within the minimum election timeout of hearing from a
//! current leader, it does not update its term or grant its vote". So a member that is only
//! partially connected cannot depose a leader. A transfer of leadership is exempt from this rule,
//! and so is the campaign of that leader itself.

use tenure_raft::{Envelope, HardState, Message, NodeId, RoleKind};
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::violation::CheckResult;
use crate::observation::{MemberView, Observation};
use crate::rule::Rule;

/// Checks that a vote request does not change the term or vote of a follower with a live leader.
#[derive(Clone, Default, Debug)]
pub(crate) struct Stickiness {
    /// Set while a follower with a live leader handles a vote request: the candidate's id, and the
    /// follower's term and vote before the request.
    disturbance: Option<(NodeId, HardState)>,
}

impl Checker for Stickiness {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Arrived {
                member,
                from,
                message: PeerMessage::Raft(envelope),
                is_heard: true,
            } => {
                let timeout_us = moment.plan.cluster.replica.raft.election_timeout_us;
                let is_disturbed = is_disturbed_by(member, envelope, timeout_us);
                self.disturbance = is_disturbed.then(|| (*from, member.node().status().hard_state));
                Ok(())
            }
            Observation::Handled { member } => {
                let Some((from, before)) = self.disturbance.take() else { return Ok(()) };
                let is_unchanged = member.node().status().hard_state == before;
                moment.judge.require(Rule::LeaderStickiness, is_unchanged, || {
                    let id = member.id();
                    format!(
                        "{id} has just heard its leader, and takes part in the election of {from}"
                    )
                })
            }
            _ => Ok(()),
        }
    }
}

/// Whether `envelope` is an ordinary vote request to a follower that has received a message from
/// its leader within the minimum election timeout.
fn is_disturbed_by(member: &MemberView<'_>, envelope: &Envelope, timeout_us: u64) -> bool {
    let node = member.node();
    let follows = |leader: NodeId| {
        node.role() == RoleKind::Follower
            && node.leader_id() == Some(leader)
            && leader != envelope.from
    };
    matches!(envelope.message, Message::RequestVote { leadership_transfer: false, .. })
        && member
            .heard_leader
            .is_some_and(|(leader, at)| follows(leader) && member.clock.since_us(at) < timeout_us)
}
