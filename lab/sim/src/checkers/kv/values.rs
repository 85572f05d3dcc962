//! Checks values on disk (ADR 39): every record's value is readable after each crash, snapshot and
//! removal of files, and the size of the unsaved values stays within its bound.
//!
//! The store itself asserts that the event loop never reads from a disk. The checks of state hashes
//! and of responses show that thresholds, caches and failed reads change no result.

use tenure_kv::{Kv, KvReplica};
use tenure_raft::NodeId;
use tenure_replica::CheckpointDone;
use tenure_store::{Store, ValueError};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::plan::Plan;
use crate::rule::Rule;

/// Checks the values that the store keeps in files instead of in memory. Each must be readable,
/// unless the simulation damages that member's files. The total size of the values not yet saved to
/// files must stay within its bound.
#[derive(Clone, Default, Debug)]
pub(crate) struct Values;

impl Checker for Values {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let plan = moment.plan;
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
            Observation::Settled { member, .. } => {
                check_bounded(judge, plan, member.id(), member.replica.store())
            }
            _ => Ok(()),
        }
    }
}

fn is_damaged(plan: &Plan, member: NodeId) -> bool {
    plan.cluster.faults.bad_sectors_ppm > 0 && member.as_u64() == 1
}

fn check_kept(judge: &Judge, plan: &Plan, member: NodeId, store: &Store) -> CheckResult {
    let stored = store.puts().filter(|(_, value)| value.bytes().is_none());
    let mut errors = stored
        .filter_map(|(revision, value)| store.values().get(value.reference(revision)).read().err());
    // An injected disk error may have hit when the file was opened.
    let is_planned =
        |error: &ValueError| error.errno.is_some() || error.kind == std::io::ErrorKind::Other;
    let error = errors.find(|error| !is_planned(error));
    judge.require(Rule::EveryRecordHasItsValue, error.is_none() || is_damaged(plan, member), || {
        format!("{member} cannot read a value: {error:?}")
    })
}

fn check_bounded(judge: &Judge, plan: &Plan, member: NodeId, store: &Store) -> CheckResult {
    let can_save = plan.cluster.faults.full_disk_us.is_none()
        && plan.cluster.faults.disk_error_us.is_none()
        && !is_damaged(plan, member);
    // The last entry may cross the bound. It has up to two values, and may copy a third.
    let entry_bytes = 3 * plan.clients.value_bytes;
    let bytes = store.values().unsaved_bytes();
    let bound = 3 * plan.cluster.replica.max_unsaved_bytes + entry_bytes as u64;
    judge.require(Rule::UnsavedValuesAreBounded, !can_save || bytes <= bound, || {
        format!("{member} has {bytes} bytes of unsaved values, of {bound} that it may")
    })
}
