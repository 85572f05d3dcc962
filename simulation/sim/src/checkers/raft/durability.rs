//! Checks persistence (paper figure 2, "persistent state on all servers"; behaviour P1): data that
//! was reported durable survives any crash, and data that was never written does not appear.
//!
//! A restarted member must have exactly the content of its disk after the last completed write, or
//! that plus the one write that was in flight during the crash. And it must not rely on data that
//! the next power loss could destroy.

use tenure_raft::{EntryId, NodeId};
use tenure_sim_cluster::history::Disks;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Observation, RecoveredLog};
use crate::rule::Rule;

/// Checks that a starting member recovers exactly the log that was durable, with or without the
/// write in flight at its crash, and relies on no unsynced files.
#[derive(Clone, Default, Debug)]
pub(crate) struct Durability;

impl Checker for Durability {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let Observation::Started { member, recovered, unsynced_names, .. } = observation else {
            return Ok(());
        };
        judge.require(Rule::Durability, unsynced_names.is_empty(), || {
            format!(
                "{} starts from what the next loss of power may take: {}",
                member.id(),
                unsynced_names.join(", ")
            )
        })?;
        let checkpoint = member.node().log().snapshot().last_included;
        check_recovered(judge, &moment.history.disks, member.id(), checkpoint, recovered)
    }
}

/// Checks that a recovered log equals the member's durable log, with or without the write that was
/// in flight. `checkpoint` is the last entry of the checkpoint from which the member starts.
fn check_recovered(
    judge: &Judge,
    disks: &Disks,
    member: NodeId,
    checkpoint: EntryId,
    recovered: &RecoveredLog,
) -> CheckResult {
    let [without, with] = disks.after_crash(member, checkpoint);
    judge.require(Rule::Durability, without.is_in(recovered) || with.is_in(recovered), || {
        format!(
            "{member} had made durable {} and a log to {}, perhaps {} and {}, \
             and comes back with {} and {}",
            without.hard_state(),
            without.last(),
            with.hard_state(),
            with.last(),
            recovered.hard_state,
            recovered.last(),
        )
    })
}

#[cfg(test)]
mod tests {
    use tenure_raft::{ClusterTime, Entry, HardState, Index, Payload, Term, WriteToken};
    use tenure_replica::LogJob;

    use super::*;

    fn id(index: u64, term: u64) -> EntryId {
        EntryId::new(Index(index), Term(term))
    }

    fn member() -> NodeId {
        NodeId::new(1).unwrap()
    }

    fn entries(ids: &[EntryId]) -> Vec<Entry> {
        ids.iter().map(|&id| Entry { id, time: ClusterTime(0), payload: Payload::Empty }).collect()
    }

    fn in_term(term: u64) -> HardState {
        HardState { current_term: Term(term), voted_for: None }
    }

    fn write(disks: &mut Disks, term: u64, ids: &[EntryId]) {
        let entries = entries(ids);
        let hard_state = Some(in_term(term));
        let token = WriteToken { attempt: 1, last: EntryId::ZERO };
        disks
            .begin(member(), &LogJob::Write { hard_state, entries, commit_index: Index(0), token });
    }

    fn found(term: u64, ids: &[EntryId]) -> RecoveredLog {
        RecoveredLog { hard_state: in_term(term), start: EntryId::ZERO, entries: entries(ids) }
    }

    #[test]
    fn durable_writes_must_survive_a_crash_and_in_flight_writes_may() {
        let after_crash = |recovered: RecoveredLog| {
            let mut disks = Disks::default();
            write(&mut disks, 2, &[id(1, 1), id(2, 2)]);
            disks.finish(member());
            write(&mut disks, 3, &[id(2, 3), id(3, 3)]);
            check_recovered(&Judge::default(), &disks, member(), EntryId::ZERO, &recovered)
        };
        after_crash(found(2, &[id(1, 1), id(2, 2)])).unwrap();
        after_crash(found(3, &[id(1, 1), id(2, 3), id(3, 3)])).unwrap();
        for lost in [
            found(2, &[id(1, 1)]),
            found(1, &[id(1, 1), id(2, 2)]),
            found(3, &[id(1, 1), id(2, 3)]),
            found(3, &[id(1, 1), id(2, 2)]),
            found(2, &[id(1, 1), id(2, 2), id(3, 2)]),
        ] {
            assert_eq!(after_crash(lost).unwrap_err().checker, Rule::Durability.name());
        }
    }

    #[test]
    fn log_may_be_discarded_only_for_a_checkpoint_that_it_does_not_contain() {
        let restart_with = |checkpoint: EntryId| {
            let mut disks = Disks::default();
            write(&mut disks, 3, &[id(1, 1), id(2, 2), id(3, 2)]);
            disks.finish(member());
            let recovered = RecoveredLog { start: checkpoint, ..found(3, &[]) };
            check_recovered(&Judge::default(), &disks, member(), checkpoint, &recovered)
        };
        restart_with(id(9, 3)).unwrap();
        restart_with(id(2, 3)).unwrap();
        assert!(restart_with(id(2, 2)).is_err(), "entry 3 was thrown away (paper §7)");
    }
}
