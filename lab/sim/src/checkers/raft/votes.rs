//! One vote per server and term (paper §5.2: "each server will vote for at most one candidate in a
//! given term"), across crashes: the checker remembers votes that the server may have lost.
//!
//! A vote counts when the server has sent it. A vote that was decided, but lost with the process
//! before it was durable, was never granted.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Envelope, Event, Message, NodeId, Quorum, Term};
use tenure_replica::PeerMessage;
use tenure_sim_cluster::quorum::is_quorum;

use crate::checkers::checker::{Checker, Moment, Verdict, require};
use crate::observation::Observation;

const CHECKER: &str = "one-vote-per-term";
const WON: &str = "elected-by-quorum";

/// Records every vote that was granted, and checks that each server votes once per term and that
/// each leader has a quorum.
#[derive(Clone, Default, Debug)]
pub(crate) struct Votes {
    given: BTreeMap<(NodeId, Term), NodeId>,
}

impl Checker for Votes {
    const RULES: &'static [&'static str] = &[CHECKER, WON];

    #[inline]
    fn observe(&mut self, _: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                self.on_send(envelope)
            }
            Observation::Raft { member, event: Event::BecameLeader { term, .. } } => {
                self.on_self_vote(member.id(), *term)?;
                self.check_won(member.id(), *term, member.in_force)
            }
            _ => Ok(()),
        }
    }
}

impl Votes {
    fn on_send(&mut self, envelope: &Envelope) -> Verdict {
        match envelope.message {
            Message::RequestVoteReply { granted: true } => {
                self.give(envelope.from, envelope.term, envelope.to)
            }
            // A candidate votes for itself before it asks others.
            Message::RequestVote { .. } => self.on_self_vote(envelope.from, envelope.term),
            _ => Ok(()),
        }
    }

    /// Records the vote that a candidate gives to itself.
    fn on_self_vote(&mut self, candidate: NodeId, term: Term) -> Verdict {
        self.give(candidate, term, candidate)
    }

    /// Checks that a new leader has the votes of a quorum in each half of its configuration (paper
    /// §5.2, §6). Only votes that the voters have sent count.
    fn check_won(&self, leader: NodeId, term: Term, configuration: &Configuration) -> Verdict {
        let voted = |id: NodeId| self.given.get(&(id, term)) == Some(&leader);
        let has_quorum = is_quorum(configuration, Quorum::Election, voted);
        require(WON, has_quorum, || {
            let voters: Vec<String> =
                configuration.members().filter(|&id| voted(id)).map(|id| id.to_string()).collect();
            format!("{leader} leads term {term}; of {configuration} it has the votes of {voters:?}")
        })
    }

    fn give(&mut self, voter: NodeId, term: Term, candidate: NodeId) -> Verdict {
        let given = *self.given.entry((voter, term)).or_insert(candidate);
        require(CHECKER, given == candidate, || {
            format!("{voter} votes for {candidate} in term {term}, and voted for {given} before")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(from: u64, to: u64, term: u64) -> Envelope {
        let id = |number| NodeId::new(number).unwrap();
        let message = Message::RequestVoteReply { granted: true };
        Envelope { from: id(from), to: id(to), term: Term(term), message }
    }

    #[test]
    fn double_vote_is_detected_and_a_repeated_vote_is_allowed() {
        let mut votes = Votes::default();
        votes.on_send(&vote(1, 2, 5)).unwrap();
        votes.on_send(&vote(1, 2, 5)).unwrap();
        votes.on_send(&vote(1, 3, 6)).unwrap();
        assert_eq!(votes.on_send(&vote(1, 3, 5)).unwrap_err().checker, CHECKER);
        assert!(votes.on_self_vote(NodeId::new(1).unwrap(), Term(6)).is_err());
    }

    #[test]
    fn leader_without_a_joint_quorum_is_detected() {
        let id = |number| NodeId::new(number).unwrap();
        let mut votes = Votes::default();
        votes.on_self_vote(id(1), Term(5)).unwrap();
        votes.on_send(&vote(4, 1, 5)).unwrap();
        votes.on_send(&vote(5, 1, 5)).unwrap();
        let new = Configuration::from_voters([1, 4, 5].map(id));
        votes.check_won(id(1), Term(5), &new).unwrap();
        let old_voters = Some(Configuration::from_voters([1, 2, 3].map(id)).voters);
        let joint = Configuration { old_voters, ..new };
        assert_eq!(votes.check_won(id(1), Term(5), &joint).unwrap_err().checker, WON);
    }
}
