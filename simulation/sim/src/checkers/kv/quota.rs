//! Checks the quota on the size of the state (docs/internals/design/storage.md). All members
//! compute the same size at the same index, and report a lack of space while the size exceeds the
//! quota. A member that knows of no quorum with space accepts no puts, and puts that were in flight
//! are refused when they are applied.
//!
//! The phases of a run check that deletes and compactions free space: in runs with a quota, a probe
//! client of the healed majority deletes all keys and compacts the history, and must then be able
//! to write.

use std::collections::{BTreeMap, BTreeSet};

use tenure_kv::KvReplica;
use tenure_raft::{Configuration, NodeId, Quorum};
use tenure_replica::{PeerMessage, ReplicaStatus};
use tenure_sim_cluster::quorum::is_quorum;
use tenure_store::{ClusterCommand, Command};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Fault, MemberView, Observation};
use crate::rule::Rule;
use crate::workload::{Action, Content, OperationId};

/// One member's view of which members are over the quota or low on disk space, recorded when it
/// last finished handling its input.
#[derive(Clone, Default, Debug)]
struct Known {
    /// Whether, as far as this member knew, the members with free storage space were too few to
    /// form a commit quorum.
    is_full: bool,
    /// The members that were known to be over the quota or low on disk space.
    short: Vec<NodeId>,
    /// The puts that the member should refuse, and has not responded to yet. They arrived in its
    /// current batch of input, while it knew that no quorum had free storage space.
    taken: BTreeSet<OperationId>,
}

impl Known {
    /// Records that the members `short` of `configuration` lack space at the end of a batch of
    /// input. Returns whether no quorum had space throughout that batch.
    fn update(&mut self, configuration: &Configuration, short: &[NodeId]) -> bool {
        let has_space = |id| !short.contains(&id);
        self.is_full = !short.is_empty() && !is_quorum(configuration, Quorum::Commit, has_space);
        // In one batch a snapshot may bring other voters, and a state that is found too large only
        // at the end of that batch.
        let earlier = std::mem::replace(&mut self.short, short.to_vec());
        let was_free = |id| has_space(id) || !earlier.contains(&id);
        self.is_full && !is_quorum(configuration, Quorum::Commit, was_free)
    }
}

/// Checks three rules of the storage quota: all members compute the same state size at the same
/// index, no put grows a state that exceeds the quota, and a member refuses puts while it knows
/// that no quorum has free space.
#[derive(Clone, Default, Debug)]
pub(crate) struct Quota {
    sizes: BTreeMap<u64, u64>,
    members: BTreeMap<NodeId, Known>,
    /// Whether an entry that sets the quota is committed.
    is_set: bool,
    /// The exactly-once writes. A member without space accepts one, to look up its earlier result.
    repeatable: BTreeSet<OperationId>,
}

impl Checker for Quota {
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let Some(quota_bytes) = moment.plan.cluster.replica.quota_bytes else { return Ok(()) };
        match observation {
            Observation::Settled { member, .. } => {
                let status = member.replica.status();
                self.check_size(judge, member, &status, quota_bytes)?;
                return self.on_settled(judge, member, &status);
            }
            &Observation::Workload(Activity::Committed {
                entry,
                content,
                state_bytes: Some(bytes),
                ..
            }) => return self.on_committed(judge, entry.index.0, content, bytes, quota_bytes),
            Observation::Workload(Activity::Invoked { operation, name: Some(_), .. }) => {
                self.repeatable.insert(*operation);
            }
            Observation::Workload(Activity::Accepted { member, operation, action })
                if may_put(*action) && !self.repeatable.contains(operation) =>
            {
                let known = self.members.entry(*member).or_default();
                if known.is_full {
                    known.taken.insert(*operation);
                }
            }
            Observation::Workload(Activity::Responded { member, operation, .. }) => {
                if let Some(known) = self.members.get_mut(member) {
                    known.taken.remove(operation);
                }
            }
            // The member's knowledge of the sender's space was outdated, and it did not rely on
            // that knowledge when it accepted the puts.
            Observation::Arrived { member, message: PeerMessage::DiskSpace { .. }, .. } => {
                if let Some(known) = self.members.get_mut(&member.id()) {
                    known.taken.clear();
                }
            }
            // After a restart or a pause, the member's knowledge is lost or may be outdated.
            Observation::Started { member, .. } => drop(self.members.remove(&member.id())),
            Observation::Fault { member, fault: Fault::Resumed } => {
                self.members.remove(member);
            }
            _ => {}
        }
        Ok(())
    }
}

impl Quota {
    fn check_size(
        &mut self,
        judge: &Judge,
        member: &MemberView<'_>,
        status: &ReplicaStatus,
        quota_bytes: u64,
    ) -> CheckResult {
        let id = member.id();
        let bytes = status.state_bytes;
        let index = member.replica.store().applied_index();
        let known = *self.sizes.entry(index).or_insert(bytes);
        judge.require(Rule::QuotaIsAlike, known == bytes, || {
            format!(
                "at {index} the state of {id} has {bytes} bytes, and that of another member {known}"
            )
        })?;
        let lacks_space = bytes > quota_bytes || member.replica.is_low_on_space();
        judge.require(Rule::QuotaIsAlike, status.short.contains(&id) == lacks_space, || {
            format!(
                "{id} has {bytes} bytes of {quota_bytes}, and knows of no space at {:?}",
                status.short
            )
        })
    }

    /// Records the size of the state after the entry at `index`, and checks that no unconditional
    /// put changes a state that exceeds the quota.
    fn on_committed(
        &mut self,
        judge: &Judge,
        index: u64,
        content: &Content,
        bytes: u64,
        quota_bytes: u64,
    ) -> CheckResult {
        self.sizes.insert(index, bytes);
        match content {
            Content::Command(command) => {
                self.is_set |= matches!(**command, Command::Cluster(ClusterCommand::SetQuota(_)));
                Ok(())
            }
            Content::Operation(_, Action::Put { .. } | Action::PutTwo { .. }, _) if self.is_set => {
                let before = self.sizes[&(index - 1)];
                judge.require(
                    Rule::QuotaBoundsState,
                    before <= quota_bytes || bytes == before,
                    || {
                        format!(
                            "the put at {index} takes {before} bytes to {bytes}, of {quota_bytes}"
                        )
                    },
                )
            }
            _ => Ok(()),
        }
    }

    fn on_settled(
        &mut self,
        judge: &Judge,
        member: &MemberView<'_>,
        status: &ReplicaStatus,
    ) -> CheckResult {
        let known = self.members.entry(member.id()).or_default();
        let taken = std::mem::take(&mut known.taken);
        let stayed_full = known.update(member.node().configuration(), &status.short);
        if !stayed_full {
            return Ok(());
        }
        judge.require(Rule::PutsNeedSpace, taken.is_empty(), || {
            format!(
                "{} takes {taken:?}, and knows that {:?} have no space",
                member.id(),
                status.short
            )
        })
    }
}

/// Whether a request may make the state larger.
fn may_put(action: Action) -> bool {
    let makes_space = matches!(
        action,
        Action::Delete { .. } | Action::DeleteSome { .. } | Action::Compact { .. }
    );
    action.is_write() && !makes_space
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_that_a_snapshot_brings_counts_only_after_its_batch() {
        let [one, two, three] = [1, 2, 3].map(|id| NodeId::new(id).unwrap());
        let mut known = Known::default();
        known.update(&Configuration::from_voters([one]), &[one]);
        assert!(known.is_full);
        let joined = Configuration::from_voters([one, two, three]);
        assert!(!known.update(&joined, &[one, three]), "n3 had space when it took the put");
        assert!(known.update(&joined, &[one, three]));
    }
}
