//! State machine safety (paper §5.4.3, figure 3): "if a server has applied a log entry at a given
//! index to its state machine, no other server will ever apply a different log entry for the same
//! index" (behaviours M1, M6).
//!
//! The hash of the whole state must be equal on all members at equal applied indexes, whether a
//! member reached the state by applying entries, from its own checkpoint or from another member's
//! snapshot.

use std::collections::BTreeMap;

use tenure_kv::KvReplica;
use tenure_raft::NodeId;
use tenure_replica::{CheckpointDone, CheckpointJob};
use tenure_store::StateHash;

use crate::checkers::checker::{Checker, Moment, Verdict, require};
use crate::observation::Observation;

const CHECKER: &str = "state-machine-safety";
const COMMITTED: &str = "only-committed-applied";
/// The name of the rule that no member has an etcd alarm. Members raise one if they compare their
/// states and find a difference, which must never happen in a simulated run.
const ALARMS: &str = "no-false-alarm";
/// The rule that the revision which a member serves never decreases, even across restarts.
const MONOTONIC: &str = "visible-revision-never-falls";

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
    const RULES: &'static [&'static str] = &[CHECKER, COMMITTED, ALARMS, MONOTONIC];

    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
        match observation {
            Observation::Settled { member, .. } => {
                let id = member.id();
                let store = member.replica.store();
                let index = store.applied_index();
                let committed = moment.history.committed.last_index();
                require(COMMITTED, index <= committed.0, || {
                    format!("{id} has applied {index}, but only {committed} is committed")
                })?;
                require(ALARMS, store.alarms().len() == 0, || {
                    format!("{id} knows of {:?}", store.alarms().collect::<Vec<_>>())
                })?;
                self.on_applied(id, index, store.state_hash())?;
                if member.replica.has_caught_up() {
                    self.on_shown(id, store.revision())
                } else {
                    Ok(())
                }
            }
            Observation::Started { member, .. } => {
                let id = member.id();
                let store = member.replica.store();
                let checkpoint = member.node().log().snapshot().last_included;
                self.on_started(id, checkpoint.index.0);
                self.on_state(id, checkpoint.index.0, store.state_hash())
            }
            Observation::CheckpointJobBegun { member, .. } => {
                let CheckpointJob::Take { state, .. } = &member.replica.checkpoint_jobs()[0] else {
                    return Ok(());
                };
                let store = state.machine().store();
                self.on_state(member.id(), store.applied_index(), store.state_hash())
            }
            Observation::CheckpointJobDone {
                member,
                done: CheckpointDone::Installed { last_included },
                replica,
                ..
            } => {
                let Some(kv) = replica.checkpointed_machine() else { return Ok(()) };
                self.on_state(*member, last_included.index.0, kv.store().state_hash())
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

    fn on_applied(&mut self, member: NodeId, index: u64, hash: StateHash) -> Verdict {
        let applied = self.applied.entry(member).or_default();
        let before = std::mem::replace(applied, index);
        require(CHECKER, index >= before, || {
            format!("{member} goes back from {before} to {index}")
        })?;
        self.on_state(member, index, hash)
    }

    fn on_shown(&mut self, member: NodeId, revision: i64) -> Verdict {
        let before = self.shown.insert(member, revision).unwrap_or(0);
        require(MONOTONIC, revision >= before, || {
            format!("{member} shows revision {revision} after {before}")
        })
    }

    fn on_state(&mut self, member: NodeId, index: u64, hash: StateHash) -> Verdict {
        let (known, first) = *self.states.entry(index).or_insert((hash, member));
        require(CHECKER, known == hash, || {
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
        states.on_applied(one, 5, StateHash(50)).unwrap();
        states.on_applied(two, 5, StateHash(50)).unwrap();
        states.on_applied(one, 6, StateHash(60)).unwrap();
        assert_eq!(states.on_applied(two, 6, StateHash(61)).unwrap_err().checker, CHECKER);
        assert!(states.on_applied(one, 5, StateHash(50)).is_err(), "it goes back");
        states.on_started(one, 5);
        states.on_applied(one, 5, StateHash(50)).unwrap();
    }
}
