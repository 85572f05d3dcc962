//! Checks values on disk (`docs/internals/design/store.md`): every record's value is readable after
//! each crash, snapshot and removal of files, and the size of the unsaved values stays within its
//! bound.
//!
//! The store itself asserts that the event loop never reads from a disk. The checks of state hashes
//! and of responses show that thresholds, caches and failed reads change no result.

use std::collections::BTreeMap;

use tenure_kv::{Kv, KvReplica};
use tenure_raft::NodeId;
use tenure_replica::CheckpointDone;
use tenure_store::{Store, ValueError};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, MemberView, Observation};
use crate::plan::Plan;
use crate::rule::Rule;

/// Checks the values that the store keeps in files instead of in memory. Each must be readable,
/// unless the simulation damages that member's files. The total size of the values not yet saved to
/// files must stay within its bound.
#[derive(Clone, Default, Debug)]
pub(crate) struct Values {
    /// The members whose unsaved values may exceed the bound, after a failed checkpoint or a
    /// repair.
    backlogs: BTreeMap<NodeId, Backlog>,
}

/// The state of a member whose unsaved values may exceed the bound.
#[derive(Clone, Copy, Debug)]
enum Backlog {
    /// The last checkpoint has failed. Apply does not wait for the retry
    /// (docs/internals/design/storage.md).
    Growing,
    /// The values will be saved, and the bound applies again once they are below the limit. Until
    /// then one more entry may be applied, because a checkpoint needs a new entry.
    Draining,
}

impl Checker for Values {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let plan = moment.plan;
        if let Observation::CheckpointJobDone { member, done, .. } = observation {
            self.on_checkpoint(*member, done);
        }
        match observation {
            _ if !plan.has_value_files => Ok(()),
            Observation::Started { member, .. } => {
                check_kept(judge, plan, member.id(), member.replica.store())
            }
            Observation::CheckpointJobDone {
                member,
                done:
                    CheckpointDone::Installed { .. }
                    | CheckpointDone::Taken { holds_obsolete_files: true, .. },
                replica,
                ..
            } => replica
                .checkpointed_machine()
                .map(Kv::store)
                .map_or(Ok(()), |store| check_kept(judge, plan, *member, store)),
            Observation::Workload(Activity::AtRest { members }) => {
                members.iter().try_for_each(|member| {
                    check_kept(judge, plan, member.id(), member.replica.store())
                })
            }
            Observation::Settled { member, .. } => self.check_bounded(judge, plan, member),
            _ => Ok(()),
        }
    }
}

impl Values {
    fn on_checkpoint(&mut self, member: NodeId, done: &CheckpointDone) {
        match (done, self.backlogs.get_mut(&member)) {
            (CheckpointDone::NotTaken { .. }, _) => {
                self.backlogs.insert(member, Backlog::Growing);
            }
            (CheckpointDone::Taken { .. }, Some(backlog)) => *backlog = Backlog::Draining,
            _ => {}
        }
    }

    /// Checks the size of a member's unsaved values, unless it cannot save them.
    fn check_bounded(
        &mut self,
        judge: &Judge,
        plan: &Plan,
        member: &MemberView<'_>,
    ) -> CheckResult {
        let store = member.replica.store();
        let is_repairing = member.replica.value_status().damaged > 0;
        let member = member.id();
        // The last entry may cross the bound. It has up to two values, and may copy a third.
        let entry_bytes = 3 * plan.clients.value_bytes;
        let bytes = store.values().unsaved_bytes();
        let limit = 3 * plan.cluster.replica.max_unsaved_bytes;
        let bound = limit + entry_bytes as u64;
        if is_repairing {
            // The values of a whole repair response become unsaved at once.
            self.backlogs.entry(member).or_insert(Backlog::Draining);
        }
        match self.backlogs.get(&member) {
            Some(Backlog::Draining) if bytes < limit && !is_repairing => {
                self.backlogs.remove(&member);
            }
            Some(Backlog::Growing | Backlog::Draining) => {
                judge.skip(
                    Rule::UnsavedValuesAreBounded,
                    "a checkpoint has failed, or values are repaired",
                );
                return Ok(());
            }
            None => {}
        }
        judge.require(Rule::UnsavedValuesAreBounded, bytes <= bound, || {
            format!("{member} has {bytes} bytes of unsaved values, of {bound} that it may")
        })
    }
}

/// Whether the simulation damages the files of `member`, which may then lack values for a while.
fn is_damaged(plan: &Plan, member: NodeId) -> bool {
    plan.cluster.faults.bad_sectors_ppm > 0 && member.as_u64() == 1
}

fn check_kept(judge: &Judge, plan: &Plan, member: NodeId, store: &Store) -> CheckResult {
    if is_damaged(plan, member) {
        return Ok(());
    }
    let stored = store.puts().filter(|(_, value)| value.bytes().is_none());
    let errors = stored
        .filter_map(|(revision, value)| store.values().get(value.reference(revision)).read().err());
    let is_planned =
        |error: &ValueError| error.errno.is_some() || error.kind == std::io::ErrorKind::Other;
    let (planned, unplanned): (Vec<_>, Vec<_>) = errors.partition(is_planned);
    if unplanned.is_empty() && !planned.is_empty() {
        judge.skip(Rule::EveryRecordHasItsValue, "an injected error has hit a value file");
        return Ok(());
    }
    judge.require(Rule::EveryRecordHasItsValue, unplanned.is_empty(), || {
        format!("{member} cannot read a value: {:?}", unplanned[0])
    })
}
