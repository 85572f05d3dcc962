//! Commitment (paper §5.3, §5.4.2): an entry that a server reports as committed is on the disks of
//! a quorum of every configuration in force (behaviours Q1, R6). The checker does its own counting,
//! based on the disks, not on what the leader believes.

use tenure_raft::{Configuration, EntryId, Event, NodeId, Quorum, RoleKind, Term};
use tenure_sim_cluster::history::Disks;
use tenure_sim_cluster::quorum::is_quorum;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks that each newly committed entry is durable on a quorum.
#[derive(Clone, Default, Debug)]
pub(crate) struct CommittedOnQuorum;

impl Checker for CommittedOnQuorum {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let Observation::Raft { member, event: Event::CommitAdvanced { commit } } = observation
        else {
            return Ok(());
        };
        let node = member.node();
        if node.role() == RoleKind::Leader {
            check_term(judge, node.id(), node.current_term(), *commit)?;
        }
        if !moment.history.committed.is_news(*commit) {
            return Ok(());
        }
        check(judge, &moment.history.disks, member.in_force, *commit, node.id())
    }
}

/// Checks that `commit`, reported by `reporter`, is durable on a quorum of `configuration`.
fn check(
    judge: &Judge,
    disks: &Disks,
    configuration: &Configuration,
    commit: EntryId,
    reporter: NodeId,
) -> CheckResult {
    let has_quorum = is_quorum(configuration, Quorum::Commit, |id| disks.log_of(id).holds(commit));
    judge.require(Rule::CommittedOnQuorum, has_quorum, || {
        let holders: Vec<String> = configuration
            .members()
            .filter(|&id| disks.log_of(id).holds(commit))
            .map(|id| id.to_string())
            .collect();
        format!(
            "{reporter} says that {commit} is committed; \
             of {configuration} it is durable on {holders:?}"
        )
    })
}

/// Checks that a leader advances its commit index only to entries of its own term. Entries of
/// earlier terms are committed indirectly, never by counting replicas (paper §5.4.2, figure 8).
fn check_term(judge: &Judge, leader: NodeId, term: Term, commit: EntryId) -> CheckResult {
    judge.require(Rule::CommittedOnQuorum, commit.term == term, || {
        format!(
            "{leader} leads term {term} and says that {commit} is committed, of an earlier term"
        )
    })
}

#[cfg(test)]
mod tests {
    use tenure_raft::{ClusterTime, Entry, HardState, Index, Payload, WriteToken};
    use tenure_replica::LogJob;

    use super::*;

    #[test]
    fn half_of_the_disks_is_not_a_quorum() {
        let id = |number| NodeId::new(number).unwrap();
        let mut disks = Disks::default();
        let configuration = Configuration::from_voters((1..=4).map(id));
        let entry = Entry {
            id: EntryId::new(Index(1), Term(1)),
            time: ClusterTime(0),
            payload: Payload::Empty,
        };
        for (number, enough) in [(1, false), (2, false), (3, true)] {
            let token = WriteToken { attempt: 1, last: entry.id };
            let hard_state = Some(HardState { current_term: Term(1), voted_for: None });
            disks.begin(
                id(number),
                &LogJob::Write {
                    hard_state,
                    entries: vec![entry.clone()],
                    commit_index: Index(0),
                    token,
                },
            );
            assert!(
                check(&Judge::default(), &disks, &configuration, entry.id, id(1)).is_err(),
                "written and not yet durable"
            );
            disks.finish(id(number));
            assert_eq!(
                check(&Judge::default(), &disks, &configuration, entry.id, id(1)).is_ok(),
                enough
            );
        }
        let other = EntryId::new(Index(1), Term(2));
        assert_eq!(
            check(&Judge::default(), &disks, &configuration, other, id(1)).unwrap_err().checker,
            Rule::CommittedOnQuorum.name()
        );
    }

    #[test]
    fn committing_an_entry_of_an_earlier_term_by_counting_is_detected() {
        let id = NodeId::new(1).unwrap();
        let commit = EntryId::new(Index(2), Term(2));
        assert!(check_term(&Judge::default(), id, Term(2), commit).is_ok());
        assert_eq!(
            check_term(&Judge::default(), id, Term(4), commit).unwrap_err().checker,
            Rule::CommittedOnQuorum.name()
        );
    }
}
