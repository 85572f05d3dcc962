//! Quorum calculations: pure functions of a configuration and of one value for each server.
//!
//! One function, [`quorum_value`], serves every decision that needs a quorum: the commit index
//! (over match indexes, paper §5.3), check-quorum (over the times when each server last responded),
//! ReadIndex (over the rounds that each has acknowledged), elections (over votes). For a joint
//! configuration it is the minimum of both sets of voters (paper §6), so callers need not know
//! about joint consensus.

use std::collections::BTreeMap;

use crate::{Configuration, NodeId, Quorum, Voters};

/// Returns the largest value, such as a match index, that a quorum has reached: the voters whose
/// `value_of` is at least that value form a quorum, among both the old and the new voters if the
/// configuration is joint. Returns `T::default()` if there are no voters.
pub fn quorum_value<T: Ord + Copy + Default>(
    configuration: &Configuration,
    quorum: Quorum,
    value_of: impl Fn(NodeId) -> T,
) -> T {
    configuration
        .halves()
        .map(|voters| half_value(voters, quorum, &value_of))
        .min()
        .unwrap_or_default()
}

/// Returns the largest value, such as a match index, that a quorum of one set of voters has
/// reached. A joint configuration has two such sets.
fn half_value<T: Ord + Copy + Default>(
    voters: &Voters,
    quorum: Quorum,
    value_of: &impl Fn(NodeId) -> T,
) -> T {
    let quorum_votes = voters.quorum_votes(quorum);
    let is_reached = |value: &T| {
        let mut sum = 0;
        voters.iter().filter(|&(id, _)| value_of(id) >= *value).any(|(_, votes)| {
            sum += u64::from(votes);
            sum >= quorum_votes
        })
    };
    // For the few voters of a cluster this is faster than sorting the values, which needs an
    // allocation.
    let mut largest = None;
    for (id, _) in voters.iter() {
        let value = value_of(id);
        if Some(value) > largest && is_reached(&value) {
            largest = Some(value);
        }
    }
    largest.unwrap_or_default()
}

/// The state of an election.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum VoteResult {
    /// A quorum has granted its votes: in a joint configuration, a quorum of both the old and the
    /// new voters.
    Won,
    /// The election can no longer be won, because too many voters have refused.
    Lost,
    /// The result depends on voters that have not responded yet.
    Pending,
}

/// Returns the state of an election, given whether each server that has responded granted its vote.
/// Responses from non-voters are ignored.
pub fn vote_result(configuration: &Configuration, votes: &BTreeMap<NodeId, bool>) -> VoteResult {
    let granted = quorum_value(configuration, Quorum::Election, |id| votes.get(&id) == Some(&true));
    let still_possible =
        quorum_value(configuration, Quorum::Election, |id| votes.get(&id) != Some(&false));
    match (granted, still_possible) {
        (true, _) => VoteResult::Won,
        (false, true) => VoteResult::Pending,
        (false, false) => VoteResult::Lost,
    }
}

#[cfg(test)]
mod tests;
