//! Checks that a log is truncated only at a conflict (paper §5.3: "if an existing entry conflicts
//! with a new one, delete the existing entry and all that follow it"; §7). Entries that agree with
//! the leader's log stay on the disk, whether an append or a snapshot makes the follower change its
//! log.
//!
//! The leader may have counted these entries and may commit them at any moment, and all committed
//! entries are in its log (§5.4.3). So a follower that truncates more breaks a promise, whether or
//! not an entry is lost this time. (This does not hold across terms: entries that a follower
//! truncates for one leader may still be committed by the next one, with other followers.)

use std::collections::BTreeSet;

use tenure_raft::{EntryId, Index, Node, NodeId, Term};
use tenure_sim_cluster::CheckpointTask;
use tenure_sim_cluster::history::{DurableLog, History};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks that no member removes entries that agree with its leader's log.
#[derive(Clone, Default, Debug)]
pub(crate) struct Truncation {
    /// The members that have paused applying entries, or had when they accepted the snapshot that
    /// they are installing. A repair may end the pause before the installation begins.
    paused: BTreeSet<NodeId>,
}

impl Checker for Truncation {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let history = moment.history;
        match observation {
            Observation::LogJobDone { member } => {
                let Some(change) = history.disks.in_flight(*member) else { return Ok(()) };
                let disk = history.disks.log_of(*member);
                let term = change.hard_state(disk.hard_state()).current_term;
                check(judge, *member, disk, term, history, |id| change.keeps(id))
            }
            Observation::Started { member, recovered, .. } => {
                let before = history.disks.log_of(member.id());
                let after = DurableLog::from_recovered(recovered);
                let term = after.hard_state().current_term;
                check(judge, member.id(), before, term, history, |id| after.holds(id))
            }
            Observation::CheckpointJobBegun {
                member,
                job: CheckpointTask::Install(snapshot),
                ..
            } if !self.paused.contains(&member.id()) => {
                check_needed(judge, member.node(), snapshot.last_included)
            }
            Observation::Settled { member, .. } => {
                let node = member.node();
                self.on_settled(node.id(), node.is_apply_paused(), node.is_installing());
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl Truncation {
    fn on_settled(&mut self, member: NodeId, is_apply_paused: bool, is_installing: bool) {
        if is_apply_paused {
            self.paused.insert(member);
        } else if !is_installing {
            self.paused.remove(&member);
        }
    }
}

/// Checks that a member installs a snapshot only if its log lacks the snapshot's last entry.
/// Otherwise the log must be kept, including the entries after the snapshot (paper §7). The
/// exception is a member that has paused applying entries, for example because its state is
/// corrupt: it keeps its log and takes only the snapshot's state.
fn check_needed(judge: &Judge, node: &Node, last_included: EntryId) -> CheckResult {
    judge.require(
        Rule::TruncateOnlyOnConflict,
        !node.log().matches(last_included) || node.is_apply_paused(),
        || {
            format!(
                "{} has {last_included} in its log, and installs a snapshot that ends there",
                node.id()
            )
        },
    )
}

/// The logs of the leaders of a run.
trait LeaderLogs {
    /// The terms after `term` that have had a leader, in ascending order.
    fn terms_after(&self, term: Term) -> impl Iterator<Item = Term>;
    /// The term of the entry at `index` in the log of the leader of `term`.
    fn term_at(&self, term: Term, index: Index) -> Option<Term>;
}

impl LeaderLogs for History {
    fn terms_after(&self, term: Term) -> impl Iterator<Item = Term> {
        self.leaders.after(term).map(|(term, _)| term)
    }

    fn term_at(&self, term: Term, index: Index) -> Option<Term> {
        self.in_leaders_log(term, index)
    }
}

/// Checks that a change of `disk`, a member's durable log, removes only conflicting entries.
/// `is_kept` returns whether an entry remains, and `new_term` is the member's term afterwards.
///
/// One write may span several terms, so a conflict with the leader of any of them counts.
fn check(
    judge: &Judge,
    member: NodeId,
    disk: &DurableLog,
    new_term: Term,
    leaders: &impl LeaderLogs,
    is_kept: impl Fn(EntryId) -> bool,
) -> CheckResult {
    // Most changes only append.
    if is_kept(disk.last()) {
        return Ok(());
    }
    let earlier_term = Term(disk.hard_state().current_term.0.saturating_sub(1));
    let terms = leaders.terms_after(earlier_term).take_while(|&term| term <= new_term);
    let agreed: Vec<Option<EntryId>> =
        terms.map(|term| last_agreed(disk, |index| leaders.term_at(term, index))).collect();
    if agreed.is_empty() {
        judge.skip(Rule::TruncateOnlyOnConflict, "the member's term has had no leader");
        return Ok(());
    }
    let has_conflict = agreed.iter().any(|agreed| agreed.is_none_or(&is_kept));
    judge.require(Rule::TruncateOnlyOnConflict, has_conflict, || {
        let lost = agreed.into_iter().flatten().min().unwrap_or_default();
        format!("{member} has removed {lost} in term {new_term}, although its leader has it")
    })
}

/// The last entry in which a log agrees with the leader's.
fn last_agreed(
    disk: &DurableLog,
    in_leaders_log: impl Fn(Index) -> Option<Term>,
) -> Option<EntryId> {
    let held = (disk.start().index.0 + 1..=disk.last().index.0).rev().map(Index);
    let mut held = held.filter_map(|index| disk.term_at(index).map(|term| EntryId { index, term }));
    held.find(|id| in_leaders_log(id.index) == Some(id.term))
}

#[cfg(test)]
mod tests {
    use tenure_raft::{
        ClusterTime, Entry, HardState, Options, Payload, Restored, Snapshot, Time, WriteToken,
    };
    use tenure_replica::LogJob;

    use super::*;
    use tenure_sim_cluster::history::Disks;

    fn id(index: u64, term: u64) -> EntryId {
        EntryId::new(Index(index), Term(term))
    }

    fn write(term: u64, ids: &[EntryId]) -> LogJob {
        let entries = ids
            .iter()
            .map(|&id| Entry { id, time: ClusterTime(0), payload: Payload::Empty })
            .collect();
        let hard_state = Some(HardState { current_term: Term(term), voted_for: None });
        LogJob::Write {
            hard_state,
            entries,
            commit_index: Index(0),
            token: WriteToken { attempt: 1, last: EntryId::ZERO },
        }
    }

    /// Whether the checker allows `job` on the log 1@1, 2@2, 3@2, 4@2 (index@term) in term 3, when
    /// the leader has 1@1, 2@2 and then entries of its own term.
    fn may(job: &LogJob) -> bool {
        let member = NodeId::new(1).unwrap();
        let mut disks = Disks::default();
        disks.begin(member, &write(3, &[id(1, 1), id(2, 2), id(3, 2), id(4, 2)]));
        disks.finish(member);
        disks.begin(member, job);
        let change = disks.in_flight(member).unwrap();
        let disk = disks.log_of(member);
        let term = change.hard_state(disk.hard_state()).current_term;
        check(&Judge::default(), member, disk, term, &TwoLeaders, |id| change.keeps(id)).is_ok()
    }

    /// The leader of term 3 has 1@1 and 2@2 before its own entries, and that of term 4 has 1@1.
    struct TwoLeaders;

    impl LeaderLogs for TwoLeaders {
        fn terms_after(&self, term: Term) -> impl Iterator<Item = Term> {
            [Term(3), Term(4)].into_iter().filter(move |&later| later > term)
        }

        fn term_at(&self, term: Term, index: Index) -> Option<Term> {
            let inherited = if term == Term(3) { 2 } else { 1 };
            Some(if index.0 <= inherited { Term(index.0) } else { term })
        }
    }

    #[test]
    fn installing_a_snapshot_that_the_log_already_covers_is_detected() {
        let restored = Restored {
            commit_index: Index(0),
            hard_state: HardState { current_term: Term(3), voted_for: None },
            snapshot: Snapshot::default(),
            log_start: EntryId::ZERO,
            unread: Vec::new(),
            entries: [id(1, 1), id(2, 2)]
                .map(|id| Entry { id, time: ClusterTime(0), payload: Payload::Empty })
                .to_vec(),
        };
        let node = Node::new(NodeId::new(1).unwrap(), Options::default(), 1, restored, Time(0));
        check_needed(&Judge::default(), &node, id(2, 3)).unwrap();
        check_needed(&Judge::default(), &node, id(3, 3)).unwrap();
        assert_eq!(
            check_needed(&Judge::default(), &node, id(1, 1)).unwrap_err().checker,
            Rule::TruncateOnlyOnConflict.name()
        );
    }

    #[test]
    fn a_pause_counts_until_its_snapshot_is_installed_even_if_a_repair_ends_it() {
        let member = NodeId::new(1).unwrap();
        let mut checker = Truncation::default();
        checker.on_settled(member, true, true);
        checker.on_settled(member, false, true);
        assert!(checker.paused.contains(&member));
        checker.on_settled(member, false, false);
        assert!(!checker.paused.contains(&member));
    }

    #[test]
    fn truncating_entries_that_the_leader_has_is_detected() {
        assert!(may(&write(3, &[id(3, 3)])));
        assert!(!may(&write(3, &[id(2, 3)])) && !may(&write(3, &[id(1, 1)])));
        assert!(may(&write(4, &[id(2, 4)])), "another term, another leader");
        assert!(!may(&write(4, &[id(1, 4)])), "both leaders have 1@1");
        assert!(
            may(&LogJob::Reset { start: id(5, 3) }) && !may(&LogJob::Reset { start: id(1, 1) })
        );
    }
}
