//! Linearizable reads (thesis §6.4; behaviour L3): a read sees everything that was committed when
//! it was requested.
//!
//! Clients can only notice violations that contradict a response, and the member that responds
//! usually has a newer state than required. So the rule itself is checked: neither the index that a
//! leader returns, nor the state that serves the read, may be older than any commit index reported
//! before the request. (A leader knows all committed entries once it has committed an entry of its
//! own term.)

use std::collections::BTreeMap;

use tenure_raft::{Envelope, Index, Message, NodeId, ReadId};
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::rule::Rule;
use crate::workload::{OperationId, Response};

/// Tracks pending reads, and checks that each sees all entries committed before its request.
#[derive(Clone, Default, Debug)]
pub(crate) struct Reads {
    /// For each pending client read, the cluster's commit index when a member received it.
    accepted: BTreeMap<OperationId, Index>,
    /// For each ReadIndex request, two values from when it was first sent: the cluster's commit
    /// index, and how many times its sender had started.
    asked: BTreeMap<(NodeId, ReadId), (Index, u64)>,
    /// The number of starts of each member.
    starts: BTreeMap<NodeId, u64>,
}

impl Checker for Reads {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let committed = moment.history.committed.last_index();
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                return self.on_send(judge, envelope, committed);
            }
            Observation::Workload(Activity::Accepted { operation, action, .. })
                if !action.is_write() =>
            {
                self.accepted.insert(*operation, committed);
            }
            Observation::Workload(Activity::Responded { member, operation, response, .. }) => {
                if let (Some(asked), Response::Read { state, .. }) =
                    (self.accepted.remove(operation), response)
                {
                    return check_response(judge, *member, asked, Index(state.applied_index()));
                }
            }
            Observation::Started { member, .. } => self.on_started(member.id()),
            _ => {}
        }
        Ok(())
    }
}

impl Reads {
    /// Counts a start of `member`, after which it must not reuse the ids of its earlier ReadIndex
    /// requests.
    fn on_started(&mut self, member: NodeId) {
        *self.starts.entry(member).or_default() += 1;
    }

    /// Checks a ReadIndex request or reply that is sent while the cluster's commit index is
    /// `committed`.
    fn on_send(&mut self, judge: &Judge, envelope: &Envelope, committed: Index) -> CheckResult {
        match envelope.message {
            Message::ReadIndex { read } => {
                let start = self.starts.get(&envelope.from).copied().unwrap_or_default();
                let (_, since) =
                    *self.asked.entry((envelope.from, read)).or_insert((committed, start));
                judge.require(Rule::ReadIdUnique, since == start, || {
                    format!(
                        "{} asks {read:?} again, and may be given the old answer",
                        envelope.from
                    )
                })
            }
            Message::ReadIndexReply { read, index: Some(index) } => {
                judge.require(Rule::ReadIndexCommitted, index <= committed, || {
                    format!("only {committed} is committed, and may ever be: {envelope}")
                })?;
                // The request stays in the map, since it may be duplicated and get a second
                // response.
                let Some(&(asked, _)) = self.asked.get(&(envelope.to, read)) else {
                    judge.skip(Rule::ReadSeesCommitted, "no member has sent the request");
                    return Ok(());
                };
                judge.require(Rule::ReadSeesCommitted, index >= asked, || {
                    format!(
                        "{asked} was committed when {} asked, and it is told: {envelope}",
                        envelope.to
                    )
                })
            }
            _ => Ok(()),
        }
    }
}

/// Checks that a read is served at an applied index of at least `committed`, the cluster's commit
/// index when the read was received.
fn check_response(judge: &Judge, member: NodeId, committed: Index, applied: Index) -> CheckResult {
    judge.require(Rule::ReadSeesCommitted, applied >= committed, || {
        format!(
            "{member} answers a read at {applied}, and {committed} was committed when it was asked"
        )
    })
}

#[cfg(test)]
mod tests {
    use tenure_raft::Term;

    use super::*;

    #[test]
    fn stale_read_index_is_detected() {
        let [follower, leader] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let mut reads = Reads::default();
        let mut send = |from, to, message, committed| {
            reads.on_send(
                &Judge::default(),
                &Envelope { from, to, term: Term(3), message },
                Index(committed),
            )
        };
        let response =
            |index| Message::ReadIndexReply { read: ReadId(7), index: Some(Index(index)) };
        send(follower, leader, Message::ReadIndex { read: ReadId(7) }, 5).unwrap();
        send(leader, follower, response(5), 9).unwrap();
        assert_eq!(
            send(leader, follower, response(4), 9).unwrap_err().checker,
            Rule::ReadSeesCommitted.name()
        );
        assert!(check_response(&Judge::default(), follower, Index(5), Index(4)).is_err());
    }

    #[test]
    fn read_id_reused_after_a_restart_is_detected() {
        let [follower, leader] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let message = Message::ReadIndex { read: ReadId(7) };
        let question = Envelope { from: follower, to: leader, term: Term(3), message };
        let mut reads = Reads::default();
        reads.on_send(&Judge::default(), &question, Index(5)).unwrap();
        reads.on_send(&Judge::default(), &question, Index(6)).unwrap();
        reads.on_started(follower);
        assert_eq!(
            reads.on_send(&Judge::default(), &question, Index(6)).unwrap_err().checker,
            Rule::ReadIdUnique.name()
        );
    }
}
