//! Checks that committed entries never change (paper §5.4.3; behaviour M6): once any server reports
//! an index as committed, the entry at that index is the same on every server, at all times and
//! across restarts.

use tenure_raft::{EntryId, Event, Index, NodeId};
use tenure_sim_cluster::history::Committed;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{MemberView, Observation};
use crate::rule::Rule;

/// Checks that the entries which members report as committed agree with each other.
#[derive(Clone, Default, Debug)]
pub(crate) struct CommittedStay;

impl Checker for CommittedStay {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let committed = &moment.history.committed;
        match observation {
            Observation::Raft { member, event: Event::CommitAdvanced { commit } } => {
                if committed.is_news(*commit) {
                    check_news(judge, committed, member, *commit)
                } else {
                    check_known(judge, committed, member.id(), *commit)
                }
            }
            Observation::Raft { member, event: Event::SnapshotInstalled { last_included } } => {
                check_known(judge, committed, member.id(), *last_included)
            }
            Observation::Started { member, .. } => check_known(
                judge,
                committed,
                member.id(),
                member.node().log().snapshot().last_included,
            ),
            _ => Ok(()),
        }
    }
}

/// Checks that `commit`, which `member` reports as committed, is the entry already known to be
/// committed at that index.
fn check_known(
    judge: &Judge,
    committed: &Committed,
    member: NodeId,
    commit: EntryId,
) -> CheckResult {
    let known = committed.term_at(commit.index);
    judge.require(Rule::CommittedEntriesStay, known == Some(commit.term), || match known {
        Some(term) => {
            format!("{member} says that {commit} is committed, and {}@{term} is", commit.index)
        }
        None => format!("{member} has state up to {commit}, which nobody called committed"),
    })
}

/// Checks the member that is the first to report `commit` as committed. Its log must agree with the
/// entries committed earlier, and contain all newly committed entries.
fn check_news(
    judge: &Judge,
    committed: &Committed,
    member: &MemberView<'_>,
    commit: EntryId,
) -> CheckResult {
    let known = committed.last_index();
    let log = member.node().log();
    let id = member.id();
    let agrees = known < log.start().index || log.term_at(known) == committed.term_at(known);
    judge.require(Rule::CommittedEntriesStay, agrees, || {
        format!("{id} commits {commit} on top of another entry at {known} than is committed")
    })?;
    let lacking =
        (known.0 + 1..=commit.index.0).map(Index).find(|&index| log.term_at(index).is_none());
    judge.require(Rule::CommittedEntriesStay, lacking.is_none(), || {
        format!("{id} commits {commit} and lacks {}", lacking.unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use tenure_raft::Term;

    use super::*;

    #[test]
    fn another_entry_at_a_committed_index_is_detected() {
        let committed = Committed::from_terms(&[1, 1, 2], Term(2));
        let member = NodeId::new(1).unwrap();
        check_known(&Judge::default(), &committed, member, EntryId::new(Index(2), Term(1)))
            .unwrap();
        assert!(
            check_known(&Judge::default(), &committed, member, EntryId::ZERO).is_ok(),
            "an empty checkpoint"
        );
        let other =
            check_known(&Judge::default(), &committed, member, EntryId::new(Index(3), Term(3)));
        assert_eq!(other.unwrap_err().checker, Rule::CommittedEntriesStay.name());
        let never =
            check_known(&Judge::default(), &committed, member, EntryId::new(Index(4), Term(2)));
        assert!(never.is_err(), "never committed");
    }
}
