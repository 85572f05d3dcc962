//! Chooses the state that a cluster continues with after it has [inherited](crate::takeover) its
//! log from etcd. This choice is called the *settlement*.
//!
//! Each member has imported its own etcd database, and has re-executed some of etcd's entries, so
//! the states may differ. Before any command follows the inherited entries, each voter reports a
//! [`Digest`] of its state, and the leader picks one state with `choose`. A member with a different
//! state replaces it with a snapshot.
//!
//! A snapshot copies a state with all its errors. Each state therefore names its *origin*, the
//! member whose database it descends from, and all states of one origin count as one *witness*.

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::{Configuration, NodeId};

use crate::machine::Digest;

/// A member's report to the leader in a migration from etcd. It describes the member's state after
/// applying all of etcd's log entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateReport {
    /// The member from whose etcd database the reported state derives.
    pub origin: NodeId,
    /// The hashes of the reporting member's state.
    pub digest: Digest,
}

/// The leader's choice of the state that the cluster continues with, among those that the members
/// have imported from etcd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Choice {
    /// A member that has the state which the cluster will continue with: the leader, if possible.
    pub(crate) source: NodeId,
    /// Whether the chosen data overrules a member with different data. True if it derives from the
    /// etcd databases of a majority, or all voters have it. Otherwise a member with different data
    /// is evidence that the choice may be wrong.
    pub(crate) is_confirmed: bool,
}

/// Chooses which of the states imported from etcd the cluster continues with. `reports` has the
/// members' reports so far, including the leader's own. Returns `None` if more are needed.
/// `has_waited` is whether all running voters have had time to report.
pub(crate) fn choose(
    reports: &BTreeMap<NodeId, StateReport>,
    configuration: &Configuration,
    leader: NodeId,
    has_waited: bool,
) -> Option<Choice> {
    let voters = configuration.voters.len();
    let reports = || reports.iter().filter(|(id, _)| configuration.is_voter(**id));
    let witnesses = |agrees: &dyn Fn(&Digest) -> bool| {
        let origins = reports().filter(|(_, it)| agrees(&it.digest)).map(|(_, it)| it.origin);
        origins.collect::<BTreeSet<_>>().len()
    };
    let is_quorum = |count: usize| 2 * count > voters;
    let is_complete = reports().count() == voters;
    if !is_quorum(reports().count()) {
        return None;
    }

    let data: BTreeSet<u64> = reports().map(|(_, it)| it.digest.data_hash).collect();
    let agreed =
        data.iter().copied().find(|&hash| is_quorum(witnesses(&|it| it.data_hash == hash)));
    let unanimous = if data.len() == 1 { data.first() } else { None };
    let (data_hash, is_confirmed) = match (agreed, unanimous) {
        (Some(hash), _) => (hash, true),
        (None, Some(&hash)) => (hash, is_complete),
        // No version has a quorum. Each member keeps its data, and the operator decides.
        (None, None) if is_complete => return Some(Choice { source: leader, is_confirmed: false }),
        (None, None) => return None,
    };

    let candidates = || reports().filter(|(_, it)| it.digest.data_hash == data_hash);
    let support = |report: &StateReport| witnesses(&|it| *it == report.digest);
    let (&source, best) =
        candidates().max_by_key(|&(&id, it)| (support(it), it.digest.rank, id == leader))?;
    let is_clear = is_quorum(support(best)) || candidates().all(|(_, it)| it.digest == best.digest);
    (is_clear || is_complete || has_waited).then_some(Choice { source, is_confirmed })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not 0")
    }

    /// Runs `choose` with member 1 as the leader of the voters 1 to 3. Returns the member whose
    /// state is chosen, and `Choice::is_confirmed`. Member 4 is not a voter.
    ///
    /// `reports` has one tuple for each member from 1 on: the member whose etcd database the state
    /// derives from, the data hash, and a number for the rest of the state, which also serves as
    /// `Digest::rank`.
    fn chosen(reports: &[(u64, u64, u64)], has_waited: bool) -> Option<(u64, bool)> {
        let report = |&(origin, data_hash, rest): &(u64, u64, u64)| StateReport {
            origin: id(origin),
            digest: Digest { hash: 100 * data_hash + rest, data_hash, rank: rest },
        };
        let reports = (1..).map(id).zip(reports.iter().map(report)).collect();
        choose(&reports, &Configuration::from_voters([1, 2, 3].map(id)), id(1), has_waited)
            .map(|choice| (choice.source.as_u64(), choice.is_confirmed))
    }

    #[test]
    fn a_quorum_that_agrees_decides_at_once() {
        assert_eq!(chosen(&[(1, 7, 0)], true), None);
        assert_eq!(chosen(&[(1, 7, 0), (2, 7, 0)], false), Some((1, true)));
        assert_eq!(
            chosen(&[(1, 8, 0), (2, 7, 0), (3, 7, 0)], false),
            Some((3, true)),
            "against the leader"
        );
        assert_eq!(
            chosen(&[(1, 7, 5), (2, 7, 0), (3, 7, 0)], false),
            Some((3, true)),
            "and against the rank"
        );
    }

    #[test]
    fn with_the_same_data_the_highest_rank_wins() {
        assert_eq!(chosen(&[(1, 7, 3), (2, 7, 5), (3, 7, 4)], false), Some((2, true)));
        assert_eq!(
            chosen(&[(1, 7, 3), (2, 7, 5)], false),
            None,
            "the third may be about to report"
        );
        assert_eq!(chosen(&[(1, 7, 3), (2, 7, 5)], true), Some((2, true)));
    }

    #[test]
    fn different_data_needs_a_quorum_however_long_that_takes() {
        assert_eq!(chosen(&[(1, 7, 0), (2, 8, 0)], true), None);
        assert_eq!(chosen(&[(1, 7, 0), (2, 8, 0), (3, 9, 0), (4, 8, 0)], false), Some((1, false)));
    }

    #[test]
    fn states_with_the_same_origin_count_once() {
        assert_eq!(chosen(&[(1, 7, 0), (1, 7, 0)], false), Some((1, false)));
        assert_eq!(chosen(&[(1, 7, 0), (1, 7, 0), (3, 8, 0)], false), Some((1, false)));
        assert_eq!(
            chosen(&[(1, 7, 0), (1, 7, 0), (1, 7, 0)], false),
            Some((1, true)),
            "nobody can object"
        );
    }
}
