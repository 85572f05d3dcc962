//! One vote per server and term (paper §5.2: "each server will vote for at most one candidate in a
//! given term"), across crashes: the checker remembers votes that the server may have lost.
//!
//! A vote counts when the server has sent it. A vote that was decided, but lost with the process
//! before it was durable, was never granted.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Envelope, Event, Message, NodeId, Quorum, Term};
use tenure_replica::PeerMessage;
use tenure_sim_cluster::quorum::is_quorum;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Records every vote that was granted, and checks that each server votes once per term and that
/// each leader has a quorum.
#[derive(Clone, Default, Debug)]
pub(crate) struct Votes {
    given: BTreeMap<(NodeId, Term), NodeId>,
}

impl Checker for Votes {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                self.on_send(judge, envelope)
            }
            Observation::Raft { member, event: Event::BecameLeader { term, .. } } => {
                self.on_self_vote(judge, member.id(), *term)?;
                self.check_won(judge, member.id(), *term, member.in_force)
            }
            _ => Ok(()),
        }
    }
}

impl Votes {
    fn on_send(&mut self, judge: &Judge, envelope: &Envelope) -> CheckResult {
        match envelope.message {
            Message::RequestVoteReply { granted: true } => {
                self.give(judge, envelope.from, envelope.term, envelope.to)
            }
            // A candidate votes for itself before it asks others.
            Message::RequestVote { .. } => self.on_self_vote(judge, envelope.from, envelope.term),
            _ => Ok(()),
        }
    }

    /// Records the vote that a candidate gives to itself.
    fn on_self_vote(&mut self, judge: &Judge, candidate: NodeId, term: Term) -> CheckResult {
        self.give(judge, candidate, term, candidate)
    }

    /// Checks that a new leader has the votes of a quorum in each half of its configuration (paper
    /// §5.2, §6). Only votes that the voters have sent count.
    fn check_won(
        &self,
        judge: &Judge,
        leader: NodeId,
        term: Term,
        configuration: &Configuration,
    ) -> CheckResult {
        let voted = |id: NodeId| self.given.get(&(id, term)) == Some(&leader);
        let has_quorum = is_quorum(configuration, Quorum::Election, voted);
        judge.require(Rule::ElectedByQuorum, has_quorum, || {
            let voters: Vec<String> =
                configuration.members().filter(|&id| voted(id)).map(|id| id.to_string()).collect();
            format!("{leader} leads term {term}; of {configuration} it has the votes of {voters:?}")
        })
    }

    fn give(&mut self, judge: &Judge, voter: NodeId, term: Term, candidate: NodeId) -> CheckResult {
        let given = *self.given.entry((voter, term)).or_insert(candidate);
        judge.require(Rule::OneVotePerTerm, given == candidate, || {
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
        votes.on_send(&Judge::default(), &vote(1, 2, 5)).unwrap();
        votes.on_send(&Judge::default(), &vote(1, 2, 5)).unwrap();
        votes.on_send(&Judge::default(), &vote(1, 3, 6)).unwrap();
        assert_eq!(
            votes.on_send(&Judge::default(), &vote(1, 3, 5)).unwrap_err().checker,
            Rule::OneVotePerTerm.name()
        );
        assert!(votes.on_self_vote(&Judge::default(), NodeId::new(1).unwrap(), Term(6)).is_err());
    }

    #[test]
    fn leader_without_a_joint_quorum_is_detected() {
        let id = |number| NodeId::new(number).unwrap();
        let mut votes = Votes::default();
        votes.on_self_vote(&Judge::default(), id(1), Term(5)).unwrap();
        votes.on_send(&Judge::default(), &vote(4, 1, 5)).unwrap();
        votes.on_send(&Judge::default(), &vote(5, 1, 5)).unwrap();
        let new = Configuration::from_voters([1, 4, 5].map(id));
        votes.check_won(&Judge::default(), id(1), Term(5), &new).unwrap();
        let old_voters = Some(Configuration::from_voters([1, 2, 3].map(id)).voters);
        let joint = Configuration { old_voters, ..new };
        assert_eq!(
            votes.check_won(&Judge::default(), id(1), Term(5), &joint).unwrap_err().checker,
            Rule::ElectedByQuorum.name()
        );
    }
}
