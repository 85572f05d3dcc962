//! The rules about terms, votes and leaders (paper §5.2).

use std::collections::BTreeMap;

use super::Transition;
use crate::protocol::NodeId;
use crate::rule::{Finding, Rule};
use crate::script::names;

/// The history of all elections.
#[derive(Default)]
pub(crate) struct Elections {
    /// The first leader of each term, and the time of its election.
    leaders: BTreeMap<u64, (NodeId, u64)>,
    /// The first vote by term and voter: the candidate and the time.
    votes: BTreeMap<(u64, NodeId), (NodeId, u64)>,
    /// The time of each node's latest start.
    started_ms: BTreeMap<NodeId, u64>,
}

impl Elections {
    pub(crate) fn check(&mut self, change: &Transition<'_>, findings: &mut Vec<Finding>) {
        let Transition { at_ms, node, before, after, .. } = *change;
        if change.is_restart {
            self.started_ms.insert(node, at_ms);
        } else if after.term < before.term {
            let cause = format!("{node}'s term goes back from {} to {}", before.term, after.term);
            findings.push((Rule::MonotonicTerm, cause));
        }
        findings.extend(self.check_vote(change));
        if change.becomes_leader() {
            findings.extend(self.check_only_leader(change));
            findings.extend(self.check_majority(change));
        }
    }

    fn check_vote(&mut self, change: &Transition<'_>) -> Option<Finding> {
        let Transition { at_ms, node, after, .. } = *change;
        let candidate = after.voted_for?;
        let term = after.term;
        let (first, voted_ms) = *self.votes.entry((term, node)).or_insert((candidate, at_ms));
        if first == candidate {
            return None;
        }
        let has_restarted = self.started_ms.get(&node).is_some_and(|&ms| ms > voted_ms);
        let cause = format!(
            "{node} votes for {candidate} in term {term}, but it voted for {first} in that term at \
             {voted_ms} ms{}",
            if has_restarted { ", before it restarted" } else { "" }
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
            *voter == node || self.votes.get(&(term, *voter)).is_some_and(|vote| vote.0 == node)
        };
        let voters: Vec<NodeId> = change.nodes().map(|(id, _)| id).filter(is_voter).collect();
        let cause = format!(
            "{node} becomes the leader of term {term}, but of {} nodes only {} recorded a vote for \
             it in that term",
            change.states.len(),
            names(&voters, " and ")
        );
        (voters.len() < change.majority()).then_some((Rule::MajorityVote, cause))
    }
}
