//! The quota of the state (ADR 12). Each member checks its own state: all come to the same size at
//! the same index, and say so while it is too large. A member that knows of no quorum with space
//! takes no puts, and puts that were in flight are refused when they are applied.
//!
//! That deletes and compactions help is checked by the phases of a run: in runs with a quota, the
//! first client of the healed majority deletes all keys and compacts the history, and must be able
//! to write then.

use std::collections::{BTreeMap, BTreeSet};

use tenure_kv::KvReplica;
use tenure_raft::{NodeId, Quorum};
use tenure_replica::{PeerMessage, ReplicaStatus};
use tenure_store::{ClusterCommand, Command};

use crate::checkers::checker::{Checker, Moment, Verdict, require};
use crate::observation::{Fault, MemberView, Observation};
use crate::quorum::is_quorum;
use crate::workload::{Action, Content, OperationId};

const ALIKE: &str = "quota-is-alike";
const REFUSED: &str = "puts-need-space";
const BOUNDED: &str = "quota-bounds-state";

/// What a member knew when it was last seen.
#[derive(Clone, Default, Debug)]
struct Known {
    /// No quorum has space.
    is_full: bool,
    /// The members that have none.
    short: Vec<NodeId>,
    /// The puts that it has received since, and not responded to.
    taken: BTreeSet<OperationId>,
}

/// The size of the state at every index at which one was seen, and what each member knows.
#[derive(Clone, Default, Debug)]
pub(crate) struct Quota {
    sizes: BTreeMap<u64, u64>,
    members: BTreeMap<NodeId, Known>,
    /// Whether the quota is in the log.
    is_set: bool,
    /// The entries since then that are unconditional puts.
    puts: BTreeSet<u64>,
}

impl Checker for Quota {
    const RULES: &'static [&'static str] = &[ALIKE, REFUSED, BOUNDED];

    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
        let Some(quota_bytes) = moment.plan.replica.quota_bytes else { return Ok(()) };
        match observation {
            Observation::Settled { member, .. } => {
                let status = member.replica.status();
                self.check_size(member, &status, quota_bytes)?;
                return self.on_settled(member, &status);
            }
            Observation::Committed { entry, content, .. } => match content {
                Content::Command(command) => {
                    self.is_set |=
                        matches!(**command, Command::Cluster(ClusterCommand::SetQuota(_)));
                }
                Content::Operation(_, Action::Put { .. } | Action::PutTwo { .. }, _)
                    if self.is_set =>
                {
                    self.puts.insert(entry.index.0);
                }
                _ => {}
            },
            Observation::Accepted { member, operation, action } if may_put(*action) => {
                let known = self.members.entry(*member).or_default();
                if known.is_full {
                    known.taken.insert(*operation);
                }
            }
            Observation::Answered { member, operation, .. } => {
                if let Some(known) = self.members.get_mut(member) {
                    known.taken.remove(operation);
                }
            }
            // What it knew of this disk was outdated, and it did not count on it when it accepted
            // the puts.
            Observation::Arrived { member, message: PeerMessage::DiskSpace { .. }, .. } => {
                if let Some(known) = self.members.get_mut(&member.id()) {
                    known.taken.clear();
                }
            }
            // What it knew may be outdated by now, or gone.
            Observation::Started { member, .. } => drop(self.members.remove(&member.id())),
            Observation::Fault { member, fault: Fault::Resumed } => {
                drop(self.members.remove(member))
            }
            _ => {}
        }
        Ok(())
    }
}

impl Quota {
    fn check_size(
        &mut self,
        member: &MemberView<'_>,
        status: &ReplicaStatus,
        quota_bytes: u64,
    ) -> Verdict {
        let id = member.id();
        let bytes = status.state_bytes;
        let index = member.replica.store().applied_index();
        let known = *self.sizes.entry(index).or_insert(bytes);
        require(ALIKE, known == bytes, || {
            format!(
                "at {index} the state of {id} has {bytes} bytes, and that of another member {known}"
            )
        })?;
        if let Some(&before) =
            self.sizes.get(&index.wrapping_sub(1)).filter(|_| self.puts.contains(&index))
        {
            require(BOUNDED, before <= quota_bytes || bytes == before, || {
                format!(
                    "at {index} a put takes the state of {id} from {before} to {bytes} bytes of {quota_bytes}"
                )
            })?;
        }
        let lacks_space = bytes > quota_bytes || member.replica.is_low_on_space();
        require(ALIKE, status.short.contains(&id) == lacks_space, || {
            format!(
                "{id} has {bytes} bytes of {quota_bytes}, and knows of no space at {:?}",
                status.short
            )
        })
    }

    fn on_settled(&mut self, member: &MemberView<'_>, status: &ReplicaStatus) -> Verdict {
        let has_space = |id| !status.short.contains(&id);
        let configuration = member.node().configuration();
        let is_full =
            !status.short.is_empty() && !is_quorum(configuration, Quorum::Commit, has_space);
        let known = self.members.entry(member.id()).or_default();
        let taken = std::mem::take(&mut known.taken);
        // In one turn a snapshot may bring other voters, and a state that is found too large only
        // at the end of that turn.
        let was_free = |id| has_space(id) || !known.short.contains(&id);
        let stayed_full = is_full && !is_quorum(configuration, Quorum::Commit, was_free);
        known.is_full = is_full;
        known.short.clone_from(&status.short);
        require(REFUSED, !stayed_full || taken.is_empty(), || {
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
