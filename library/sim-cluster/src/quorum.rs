//! Quorum calculations. They are implemented separately from the Raft core's, since they are used
//! to check the core.

use tenure_raft::{Configuration, NodeId, Quorum};

/// Whether the members for which `is_in` holds form a `quorum`, in both halves of a joint
/// configuration (paper §6).
pub fn is_quorum(
    configuration: &Configuration,
    quorum: Quorum,
    is_in: impl Fn(NodeId) -> bool,
) -> bool {
    configuration.halves().all(|voters| {
        let inside = voters.iter().filter(|&(id, _)| is_in(id));
        let inside: u64 = inside.map(|(_, votes)| u64::from(votes)).sum();
        let all: u64 = voters.iter().map(|(_, votes)| u64::from(votes)).sum();
        match (voters.quorums(), quorum) {
            (None, _) => 2 * inside > all,
            (Some(quorums), Quorum::Election) => inside >= quorums.election_votes,
            (Some(quorums), Quorum::Commit) => inside >= quorums.commit_votes,
        }
    })
}

/// Whether the members for which `is_there` holds can both elect a leader and commit.
pub fn can_decide(configuration: &Configuration, is_there: impl Fn(NodeId) -> bool) -> bool {
    [Quorum::Election, Quorum::Commit]
        .into_iter()
        .all(|quorum| is_quorum(configuration, quorum, &is_there))
}
