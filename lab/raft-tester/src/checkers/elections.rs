//! The rules about terms, votes and leaders (paper §5.2).

use std::collections::BTreeMap;

use super::Transition;
use crate::protocol::{NodeId, Quorum};
use crate::rule::{Finding, Rule};
use crate::script::names;

/// The history of all elections.
#[derive(Default)]
pub(crate) struct Elections {
    /// The first leader of each term, and the time of its election.
    leaders: BTreeMap<u64, (NodeId, u64)>,
    /// The first vote by term and voter.
    votes: BTreeMap<(u64, NodeId), Vote>,
    /// The time at which a vote was lost in a restart, by term, voter and candidate.
    lost_ms: BTreeMap<(u64, NodeId, NodeId), u64>,
}

#[derive(Clone, Copy)]
struct Vote {
    candidate: NodeId,
    at_ms: u64,
    /// The term and the index of the voter's last entry at that time.
    last_entry: Option<(u64, u64)>,
}

impl Elections {
    /// Checks a step. `winner` has won the node's term, even if it crashed in that very step.
    pub(crate) fn check(
        &mut self,
        change: &Transition<'_>,
        winner: Option<NodeId>,
        findings: &mut Vec<Finding>,
    ) {
        let Transition { node, before, after, .. } = *change;
        if change.is_restart {
            self.discard_lost_votes(change);
        } else if after.term < before.term {
            let cause = format!("{node}'s term goes back from {} to {}", before.term, after.term);
            findings.push((Rule::MonotonicTerm, cause));
        }
        findings.extend(self.check_vote(change, winner));
        if change.becomes_leader() {
            findings.extend(self.check_only_leader(change));
            findings.extend(self.check_majority(change));
        }
    }

    /// A node may lose a vote that it has not yet stored or sent. The tester cannot tell from the
    /// messages whether it was sent, so the loss is a violation only if a leader needs the vote.
    fn discard_lost_votes(&mut self, change: &Transition<'_>) {
        let Transition { at_ms, node, after, .. } = *change;
        let is_lost = |&(term, voter): &(u64, NodeId), _: &mut Vote| {
            voter == node
                && (term > after.term || (term == after.term && after.voted_for.is_none()))
        };
        for ((term, _), vote) in self.votes.extract_if(.., is_lost) {
            self.lost_ms.insert((term, node, vote.candidate), at_ms);
        }
    }

    fn check_vote(&mut self, change: &Transition<'_>, winner: Option<NodeId>) -> Option<Finding> {
        let Transition { at_ms, node, after, .. } = *change;
        let candidate = after.voted_for?;
        let term = after.term;
        // Recording the winner of the term in place of the vote cannot elect anybody else.
        if winner == Some(candidate) && !change.becomes_leader() {
            return None;
        }
        let vote = Vote { candidate, at_ms, last_entry: after.last_entry() };
        let first = *self.votes.entry((term, node)).or_insert(vote);
        if first.candidate == candidate {
            return None;
        }
        let cause = format!(
            "{node} votes for {candidate} in term {term}, but it voted for {} in that term \
             at {} ms",
            first.candidate, first.at_ms
        );
        Some((Rule::OneVotePerTerm, cause))
    }

    fn check_only_leader(&mut self, change: &Transition<'_>) -> Option<Finding> {
        let Transition { at_ms, node, after, .. } = *change;
        let term = after.term;
        let (first, elected_ms) = *self.leaders.entry(term).or_insert((node, at_ms));
        let cause = format!(
            "{node} becomes the leader of term {term}, but {first} won that term at {elected_ms} ms"
        );
        (first != node).then_some((Rule::ElectionSafety, cause))
    }

    fn check_majority(&self, change: &Transition<'_>) -> Option<Finding> {
        let Transition { node, after, .. } = *change;
        // Reporting votes is optional.
        if self.votes.is_empty() {
            return None;
        }
        let term = after.term;
        let is_voter = |voter: &NodeId| {
            *voter == node
                || self.votes.get(&(term, *voter)).is_some_and(|vote| vote.candidate == node)
        };
        let voters: Vec<NodeId> = change.nodes().map(|(id, _)| id).filter(is_voter).collect();
        if change.is_quorum(Quorum::Election, &voters) {
            return self.check_restriction(change, voters);
        }
        let loss = change.nodes().find_map(|(voter, _)| {
            let at_ms = self.lost_ms.get(&(term, voter, node))?;
            Some(format!("; {voter} restarted without its vote at {at_ms} ms"))
        });
        let cause = format!(
            "{node} becomes the leader of term {term}, but of {} voters only {} recorded a vote \
             for it in that term{}",
            after.configuration.voters.len(),
            names(&voters, " and "),
            loss.unwrap_or_default()
        );
        Some((Rule::MajorityVote, cause))
    }

    /// Checks that the leader has a quorum without the voters whose logs were ahead of its own.
    fn check_restriction(
        &self,
        change: &Transition<'_>,
        mut voters: Vec<NodeId>,
    ) -> Option<Finding> {
        let Transition { node, before, after, .. } = *change;
        let ours = before.last_entry()?;
        let last_entry = |voter: NodeId| self.votes.get(&(after.term, voter))?.last_entry;
        let is_ahead = |voter: &mut NodeId| *voter != node && last_entry(*voter) > Some(ours);
        let voter = voters.extract_if(.., is_ahead).last()?;
        let theirs = last_entry(voter)?;
        let cause = format!(
            "{node} wins term {} with the vote of {voter}, whose log ended with entry {} of term \
             {}, although its own ends with entry {} of term {}",
            after.term, theirs.1, theirs.0, ours.1, ours.0
        );
        (!change.is_quorum(Quorum::Election, &voters)).then_some((Rule::ElectionRestriction, cause))
    }
}
