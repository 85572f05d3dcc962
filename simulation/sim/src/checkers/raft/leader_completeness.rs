//! Leader completeness (paper §5.4.3, figure 3): "if a log entry is committed in a given term, then
//! that entry will be present in the logs of the leaders for all higher-numbered terms" (behaviour
//! R9).
//!
//! The property is checked in both directions. A newly elected leader must have all entries that
//! were committed in earlier terms. When a leader commits an entry, all leaders that were already
//! elected in later terms must have that entry. (Votes that were delayed for a long time may still
//! elect a leader of an older term. That leader need not have the entries committed in later
//! terms.)

use tenure_raft::{EntryId, Event, Node, Term};
use tenure_sim_cluster::history::{Committed, Entries, Leaders, inherited_by};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks that every leader's log contains all entries committed in earlier terms.
#[derive(Clone, Default, Debug)]
pub(crate) struct LeaderCompleteness;

impl Checker for LeaderCompleteness {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let Observation::Raft { member, event } = observation else { return Ok(()) };
        let history = moment.history;
        match event {
            Event::BecameLeader { term, .. } => {
                check_elected(judge, &history.committed, member.node(), *term)
            }
            Event::CommitAdvanced { commit } if history.committed.is_news(*commit) => {
                check_committed(judge, &history.leaders, &history.entries, *commit)
            }
            _ => Ok(()),
        }
    }
}

/// Checks that a node which has just won `term` has every entry committed in earlier terms.
fn check_elected(judge: &Judge, committed: &Committed, node: &Node, term: Term) -> CheckResult {
    let Some(last) = committed.last_before(term) else { return Ok(()) };
    // By log matching, a log with the last entry has all earlier ones.
    let has_it = last.index < node.log().start().index || node.log().matches(last);
    judge.require(Rule::LeaderCompleteness, has_it, || {
        let inherited = inherited_by(node, term);
        format!(
            "{} leads term {term} with a log to {inherited}, and {last} was committed before",
            node.id()
        )
    })
}

/// Checks that all leaders of later terms had the newly committed entry `commit` when they were
/// elected.
fn check_committed(
    judge: &Judge,
    leaders: &Leaders,
    entries: &Entries,
    commit: EntryId,
) -> CheckResult {
    for (term, inherited) in leaders.after(commit.term) {
        let there = entries.term_behind(inherited, commit.index);
        judge.require(Rule::LeaderCompleteness, there == Some(commit.term), || {
            format!(
                "{commit} is committed, and the leader of term {term} was elected with a log to \
                 {inherited}"
            )
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tenure_raft::{
        ClusterTime, Configuration, Entry, Index, NodeId, Options, Payload, Restored, Snapshot,
        Time,
    };

    use super::*;

    fn id(index: u64, term: u64) -> EntryId {
        EntryId::new(Index(index), Term(term))
    }

    #[test]
    fn a_leader_without_a_committed_entry_is_detected() {
        let id = NodeId::new(1).unwrap();
        let snapshot =
            Snapshot { configuration: Configuration::from_voters([id]), ..Snapshot::default() };
        let restored = Restored { snapshot, ..Restored::default() };
        let node = Node::new(id, Options::default(), 1, restored, Time(0));
        let committed = Committed::from_terms(&[1, 2], Term(2));
        assert_eq!(
            check_elected(&Judge::default(), &committed, &node, Term(3)).unwrap_err().checker,
            Rule::LeaderCompleteness.name()
        );
        assert!(
            check_elected(&Judge::default(), &committed, &node, Term(2)).is_ok(),
            "its votes were given before"
        );
    }

    #[test]
    fn commit_of_an_entry_that_a_later_leader_lacks_is_detected() {
        let entry = |id| Entry { id, time: ClusterTime(0), payload: Payload::Empty };
        let mut entries = Entries::default();
        entries.learn(EntryId::ZERO, &[id(1, 1), id(2, 1), id(3, 2)].map(entry));
        let leaders = Leaders::from_inherited(BTreeMap::from([(Term(3), id(2, 1))]));
        check_committed(&Judge::default(), &leaders, &entries, id(2, 1)).unwrap();
        check_committed(&Judge::default(), &leaders, &entries, id(3, 3)).unwrap();
        assert_eq!(
            check_committed(&Judge::default(), &leaders, &entries, id(3, 2)).unwrap_err().checker,
            Rule::LeaderCompleteness.name()
        );
        assert_eq!(leaders.term_at(&entries, Term(3), Index(1)), Some(Term(1)));
        assert_eq!(leaders.term_at(&entries, Term(3), Index(3)), Some(Term(3)));
        assert_eq!(leaders.term_at(&entries, Term(4), Index(1)), None);
    }
}
