//! State machine safety (paper §5.4.3, figure 3): "if a server has applied a log entry at a given
//! index to its state machine, no other server will ever apply a different log entry for the same
//! index" (behaviours M1, M6).
//!
//! The hash of the whole state must be equal on all members at equal applied indexes, whether a
//! member reached the state by applying entries, from its own checkpoint or from another member's
//! snapshot.

use std::collections::BTreeMap;

use tenure_kv::{Kv, KvReplica};
use tenure_raft::NodeId;
use tenure_replica::{CheckpointDone, CheckpointJob};
use tenure_store::StateHash;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks four rules about the members' state machines:
///
/// - Members have equal state hashes at equal applied indexes, and a member's applied index does
///   not decrease while it runs.
/// - A member applies only committed entries.
/// - No member has an alarm.
/// - The revision that a member serves never decreases, even across restarts.
#[derive(Clone, Default, Debug)]
pub(crate) struct StateMachines {
    states: BTreeMap<u64, (StateHash, NodeId)>,
    /// The applied index of each member, which is reset when the member restarts.
    applied: BTreeMap<NodeId, u64>,
    /// The latest revision that each member has made visible to clients. It is kept across
    /// restarts.
    shown: BTreeMap<NodeId, i64>,
}

impl Checker for StateMachines {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Settled { member, .. } => {
                let id = member.id();
                let store = member.replica.store();
                let index = store.applied_index();
                let committed = moment.history.committed.last_index();
                judge.require(Rule::OnlyCommittedApplied, index <= committed.0, || {
                    format!("{id} has applied {index}, but only {committed} is committed")
                })?;
                judge.require(Rule::NoFalseAlarm, store.alarms().len() == 0, || {
                    format!("{id} knows of {:?}", store.alarms().collect::<Vec<_>>())
                })?;
                self.on_applied(judge, id, index, store.state_hash())?;
                if member.replica.has_caught_up() {
                    self.on_shown(judge, id, store.revision())
                } else {
                    Ok(())
                }
            }
            Observation::Started { member, .. } => {
                let id = member.id();
                let store = member.replica.store();
                let checkpoint = member.node().log().snapshot().last_included;
                self.on_started(id, checkpoint.index.0);
                self.on_state(judge, id, checkpoint.index.0, store.state_hash())
            }
            Observation::CheckpointJobBegun { member, .. } => {
                let CheckpointJob::Take { state, .. } = &member.replica.checkpoint_jobs()[0] else {
                    return Ok(());
                };
                let store = state.machine::<Kv>().store();
                self.on_state(judge, member.id(), store.applied_index(), store.state_hash())
            }
            Observation::CheckpointJobDone {
                member,
                done: CheckpointDone::Installed { last_included },
                replica,
                ..
            } => {
                let Some(kv) = replica.checkpointed_machine::<Kv>() else {
                    judge.skip(Rule::StateMachineSafety, "a worker has the installed state");
                    return Ok(());
                };
                self.on_state(judge, *member, last_included.index.0, kv.store().state_hash())
            }
            _ => Ok(()),
        }
    }
}

impl StateMachines {
    /// Resets the applied index of a member that starts from a checkpoint at `index`.
    fn on_started(&mut self, member: NodeId, index: u64) {
        self.applied.insert(member, index);
    }

    fn on_applied(
        &mut self,
        judge: &Judge,
        member: NodeId,
        index: u64,
        hash: StateHash,
    ) -> CheckResult {
        let applied = self.applied.entry(member).or_default();
        let before = std::mem::replace(applied, index);
        judge.require(Rule::StateMachineSafety, index >= before, || {
            format!("{member} goes back from {before} to {index}")
        })?;
        self.on_state(judge, member, index, hash)
    }

    fn on_shown(&mut self, judge: &Judge, member: NodeId, revision: i64) -> CheckResult {
        let before = self.shown.insert(member, revision).unwrap_or(0);
        judge.require(Rule::VisibleRevisionNeverFalls, revision >= before, || {
            format!("{member} shows revision {revision} after {before}")
        })
    }

    fn on_state(
        &mut self,
        judge: &Judge,
        member: NodeId,
        index: u64,
        hash: StateHash,
    ) -> CheckResult {
        let (known, first) = *self.states.entry(index).or_insert((hash, member));
        judge.require(Rule::StateMachineSafety, known == hash, || {
            format!("at {index} the state of {member} is {hash}, and that of {first} was {known}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diverging_states_and_a_decreasing_applied_index_are_detected() {
        let [one, two] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let mut states = StateMachines::default();
        states.on_applied(&Judge::default(), one, 5, StateHash(50)).unwrap();
        states.on_applied(&Judge::default(), two, 5, StateHash(50)).unwrap();
        states.on_applied(&Judge::default(), one, 6, StateHash(60)).unwrap();
        assert_eq!(
            states.on_applied(&Judge::default(), two, 6, StateHash(61)).unwrap_err().checker,
            Rule::StateMachineSafety.name()
        );
        assert!(
            states.on_applied(&Judge::default(), one, 5, StateHash(50)).is_err(),
            "it goes back"
        );
        states.on_started(one, 5);
        states.on_applied(&Judge::default(), one, 5, StateHash(50)).unwrap();
    }
}
