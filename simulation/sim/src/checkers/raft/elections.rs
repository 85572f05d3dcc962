//! Election safety (paper §5.2, figure 3): "at most one leader can be elected in a given term". A
//! server that is elected twice in the same term, before and after a crash, counts as two leaders.
//!
//! A consequence (behaviour T3): only the leader of a term sends AppendEntries, heartbeats,
//! snapshots and TimeoutNow of that term.

use std::collections::BTreeMap;

use tenure_raft::{Envelope, Event, NodeId, Term};
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks that each term has at most one leader, and that only this leader sends a leader's
/// messages.
#[derive(Clone, Default, Debug)]
pub(crate) struct Elections {
    leaders: BTreeMap<Term, NodeId>,
}

impl Checker for Elections {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                self.on_send(judge, envelope)
            }
            Observation::Raft { member, event: Event::BecameLeader { term, .. } } => {
                self.on_leader(judge, member.id(), *term)
            }
            _ => Ok(()),
        }
    }
}

impl Elections {
    fn on_leader(&mut self, judge: &Judge, member: NodeId, term: Term) -> CheckResult {
        let earlier = self.leaders.insert(term, member);
        judge.require(Rule::ElectionSafety, earlier.is_none(), || {
            let earlier = earlier.expect("the rule was broken");
            format!("{member} is elected in term {term}, and {earlier} was before")
        })
    }

    fn on_send(&self, judge: &Judge, envelope: &Envelope) -> CheckResult {
        let Envelope { from, term, message, .. } = envelope;
        let may = !message.is_from_leader() || self.leaders.get(term) == Some(from);
        judge.require(Rule::ElectionSafety, may, || {
            format!("{from} speaks as the leader of term {term}, and is not: {envelope}")
        })
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::{ClusterTime, Index, Message, Round};

    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    #[test]
    fn two_leaders_of_one_term_are_detected() {
        let mut elections = Elections::default();
        elections.on_leader(&Judge::default(), id(1), Term(2)).unwrap();
        elections.on_leader(&Judge::default(), id(2), Term(3)).unwrap();
        assert_eq!(
            elections.on_leader(&Judge::default(), id(2), Term(2)).unwrap_err().checker,
            Rule::ElectionSafety.name()
        );
        assert!(
            elections.on_leader(&Judge::default(), id(2), Term(3)).is_err(),
            "the same one twice"
        );
    }

    #[test]
    fn heartbeat_from_a_non_leader_is_detected() {
        let mut elections = Elections::default();
        elections.on_leader(&Judge::default(), id(1), Term(2)).unwrap();
        let message =
            Message::Heartbeat { commit_index: Index(0), round: Round(0), time: ClusterTime(0) };
        let mut envelope = Envelope { from: id(1), to: id(2), term: Term(2), message };
        elections.on_send(&Judge::default(), &envelope).unwrap();
        envelope.from = id(3);
        assert!(elections.on_send(&Judge::default(), &envelope).is_err());
    }
}
