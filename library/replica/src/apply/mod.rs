//! Applies committed entries: fast ones in the event loop, slow ones on a worker.
//!
//! One command may delete a million keys, and a member sends no heartbeats while its event loop
//! applies a command. A slow command is therefore applied on a worker, together with all committed
//! entries that are queued after it. The result does not depend on where an entry is applied.

mod executor;
mod job;
mod trial;

use std::sync::Arc;

use tenure_raft::{Configuration, Entry, EntryId, NodeId, Payload};

pub(crate) use self::executor::panic_text;
pub use self::job::{ApplyDone, ApplyJob};
use crate::database::DatabaseError;
use crate::identity::{HistoryId, LogDigest};
use crate::machine::{AnyOutput, MachineType};
use crate::membership::cluster_state::{ClusterCommand, ClusterState};
use crate::proposal::command::{self, Body, CommandError, ProposalId};
use crate::request::Failure;
use crate::skip::Witness;
use crate::{FeatureLevel, Incompatible};

/// A committed entry, with the facts for applying it that come from outside the replicated state,
/// such as whether a client waits for it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Committed {
    pub(crate) entry: Entry,
    /// The members that the entry removes from the cluster.
    pub(crate) removed: Vec<NodeId>,
    /// Whether a client of this member waits for the output: see `Context::is_awaited`.
    pub(crate) is_awaited: bool,
    /// Whether the entry may have been applied before the restart: see `Context::is_replay`.
    pub(crate) is_replay: bool,
    /// Whether the entry is the first of an interval of cluster time, so that the members compare
    /// their states after it.
    pub(crate) begins_interval: bool,
    /// Whether this member [refuses](crate::skip) the entry, and may not skip it yet.
    pub(crate) is_refused: bool,
}

impl Committed {
    /// Returns an entry that is applied outside a running member's sequence of entries.
    fn alone(entry: Entry) -> Committed {
        Committed {
            entry,
            removed: Vec::new(),
            is_awaited: false,
            is_replay: false,
            begins_interval: false,
            is_refused: false,
        }
    }
}

/// The ways in which a running member watches its state machine. By default there are none.
#[derive(Clone, Default, Debug)]
pub(crate) struct Oversight {
    /// The number of entries between two comparisons of the members' states.
    pub(crate) compare_entries: u64,
    pub(crate) witness: Option<Arc<dyn Witness>>,
}

/// The proposal id and the decoded command of an entry; `None` for an entry without a command, or
/// one that is skipped.
pub(crate) type Decoded = Option<(ProposalId, Body)>;

/// The error for a log entry that this release cannot execute.
///
/// The leader that appended the entry could execute it. Skipping the entry would make this member's
/// state diverge from that of the other members.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "entry {id} of the log was written by a newer version, or by one with other commands: {why}. \
     Start this member with that version"
)]
pub struct NotUnderstood {
    /// The index and term of the entry.
    pub id: EntryId,
    /// The reason why the entry cannot be executed.
    pub why: CommandError,
}

/// Decodes the command of an entry. Fails if the command is malformed, or needs a feature level
/// above `level`.
pub(crate) fn decode(
    machine_type: &MachineType,
    entry: &Entry,
    level: FeatureLevel,
) -> Result<Decoded, NotUnderstood> {
    let Payload::Command(bytes) = &entry.payload else { return Ok(None) };
    if command::is_skipped(bytes) {
        return Ok(None);
    }
    command::decode(machine_type, bytes, level)
        .map(Some)
        .map_err(|why| NotUnderstood { id: entry.id, why })
}

/// Whether the entry is applied in a transaction of the machine's database. Other entries leave the
/// database alone, so an idle cluster does not write to it.
pub(crate) fn needs_transaction(
    machine_type: &MachineType,
    decoded: Option<&(ProposalId, Body)>,
) -> bool {
    machine_type.has_database
        && matches!(
            decoded,
            Some((_, Body::Machine(_) | Body::Cluster(ClusterCommand::RaiseLevel { .. })))
        )
}

/// Returns the members of `before` that are not in the next `configuration`. A joint configuration
/// still contains the old voters, so they are returned only for the configuration that ends it.
pub(crate) fn removed_between(
    before: &Configuration,
    configuration: &Configuration,
) -> Vec<NodeId> {
    before.members().filter(|&id| !configuration.is_member(id)).collect()
}

/// The result of applying one entry.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) id: EntryId,
    pub(crate) entry_bytes: usize,
    /// The size of the state in bytes, before and after the entry.
    pub(crate) state_bytes: (u64, u64),
    /// The state hash after the entry, if the members compare their states at this index.
    pub(crate) state_hash: Option<u64>,
    /// Whether the entry is the first of an interval of cluster time.
    pub(crate) begins_interval: bool,
    /// The proposal that the entry came from.
    pub(crate) proposal: Option<ProposalId>,
    /// The output, if a client of this member waits for it.
    pub(crate) output: Option<Result<AnyOutput, Failure>>,
    /// Whether the entry may have changed the configuration or the cluster's metadata
    /// (`ClusterState`).
    pub(crate) changes_cluster: bool,
}

/// Returns the digest that the log of `cluster` will have after the next `entries` are applied.
pub(crate) fn digest_after<'a>(
    cluster: &ClusterState,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Option<LogDigest> {
    let mut digest = cluster.log.clone();
    for entry in entries {
        if let Some(digest) = &mut digest {
            digest.push(entry);
        } else if let Payload::Command(bytes) = &entry.payload
            && let Some(ClusterCommand::RaiseLevel { history_id, .. }) =
                command::decode_cluster_command(bytes)
        {
            digest = HistoryId::new(history_id).map(|id| LogDigest::new(id, entry.id));
        }
    }
    digest
}

/// The reason why an entry could not be applied.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// This release cannot execute the entry. The member must stop.
    #[error(transparent)]
    NotUnderstood(#[from] NotUnderstood),
    /// The machine's database has failed. The member must stop.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// The release has other migrations than the cluster. The member must stop.
    #[error(transparent)]
    Incompatible(#[from] Incompatible),
    /// `StateMachine::on_upgrade` failed. The member must stop.
    #[error(
        "the upgrade to feature level {level} failed: {why}. Remove the cause or correct the \
         migration, and start the member again"
    )]
    Upgrade {
        /// The feature level that the state was to be migrated to.
        level: u8,
        /// The state machine's error message.
        why: String,
    },
    /// `StateMachine::try_apply` failed. The entry is retried later.
    #[error("the state machine cannot read what it needs for entry {id}: {why}")]
    Unreadable {
        /// The index and term of the entry.
        id: EntryId,
        /// The state machine's error message.
        why: String,
    },
}
