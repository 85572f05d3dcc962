//! Election safety (paper §5.2, figure 3): "at most one leader can be elected in a given term". A
//! server that is elected twice in the same term, before and after a crash, counts as two leaders.
//!
//! A consequence (behaviour T3): only the leader of a term sends AppendEntries, heartbeats,
//! snapshots and TimeoutNow of that term.

use std::collections::BTreeMap;

use tenure_raft::{Envelope, Event, NodeId, Term};
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment, Verdict, require};
use crate::observation::Observation;

const CHECKER: &str = "election-safety";

/// Checks that each term has at most one leader, and that only this leader sends a leader's
/// messages.
#[derive(Clone, Default, Debug)]
pub(crate) struct Elections {
    leaders: BTreeMap<Term, NodeId>,
}

impl Checker for Elections {
    const RULES: &'static [&'static str] = &[CHECKER];

    #[inline]
    fn observe(&mut self, _: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                self.on_send(envelope)
            }
            Observation::Raft { member, event: Event::BecameLeader { term, .. } } => {
                self.on_leader(member.id(), *term)
            }
            _ => Ok(()),
        }
    }
}

impl Elections {
    fn on_leader(&mut self, member: NodeId, term: Term) -> Verdict {
        let earlier = self.leaders.insert(term, member);
        require(CHECKER, earlier.is_none(), || {
            let earlier = earlier.expect("the rule was broken");
            format!("{member} is elected in term {term}, and {earlier} was before")
        })
    }

    fn on_send(&self, envelope: &Envelope) -> Verdict {
        let Envelope { from, term, message, .. } = envelope;
        let may = !message.is_from_leader() || self.leaders.get(term) == Some(from);
        require(CHECKER, may, || {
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
        elections.on_leader(id(1), Term(2)).unwrap();
        elections.on_leader(id(2), Term(3)).unwrap();
        assert_eq!(elections.on_leader(id(2), Term(2)).unwrap_err().checker, CHECKER);
        assert!(elections.on_leader(id(2), Term(3)).is_err(), "the same one twice");
    }

    #[test]
    fn heartbeat_from_a_non_leader_is_detected() {
        let mut elections = Elections::default();
        elections.on_leader(id(1), Term(2)).unwrap();
        let message =
            Message::Heartbeat { commit_index: Index(0), round: Round(0), time: ClusterTime(0) };
        let mut envelope = Envelope { from: id(1), to: id(2), term: Term(2), message };
        elections.on_send(&envelope).unwrap();
        envelope.from = id(3);
        assert!(elections.on_send(&envelope).is_err());
    }
}
