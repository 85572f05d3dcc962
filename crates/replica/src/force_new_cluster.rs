//! A member that survives the loss of a majority, and becomes the only one of its cluster (`--force-new-cluster`).
//!
//! It does what a new leader does, and keeps its whole log: the last entries may have been committed, and acknowledged to
//! clients, without this member knowing. All of them are applied. The next place in the log is taken by a configuration
//! with this member alone.
//!
//! The result is stored as a checkpoint that replaces the log, like one that another member has sent
//! (docs/data-directory.md). Until its manifest is durable nothing has changed, and from then on the others are removed
//! members: there is no moment at which this member would listen to them. (docs/adr/0025-the-only-survivor.md)

use tenure_disk::Disk;
use tenure_raft::{Configuration, EntryId, NodeId, Payload, Snapshot, Term};
use tenure_store::Store;

use crate::apply::{Executable, removed_between};
use crate::recovery::{Recovery, recover, take_checkpoint};
use crate::{CheckpointWorker, MemberInfo, RecoveryError, Start};

/// How far the term is raised. The lost members may come back and elect leaders among themselves; none of their entries
/// may have the index and the term of a different entry here. So it is more than the elections of any outage.
const TERM_JUMP: u64 = 1 << 16;

/// A member that does not run, with all that it has.
pub struct Survivor<D: Disk> {
    checkpoints: CheckpointWorker<D>,
    /// The state after the last entry of the log.
    store: Store,
    /// The place of that state in the log, and the members.
    end: Snapshot,
    /// The term of the configuration that follows.
    next_term: Term,
    id: NodeId,
}

impl<D: Disk> Survivor<D> {
    /// Reads the directories of a member, and applies its whole log.
    pub fn open(start: &Start, log_disk: D, checkpoint_disk: D) -> Result<Survivor<D>, RecoveryError> {
        let Recovery { state, checkpoints, .. } = recover(start, log_disk, checkpoint_disk)?;
        let (mut store, restored) = (state.store, state.restored);
        let mut end = restored.snapshot;
        for entry in restored.entries {
            let before = end.configuration.clone();
            if let Payload::Configuration(configuration) = &entry.payload {
                end.configuration = Configuration::clone(configuration);
            }
            let removed = || removed_between(&before, &end.configuration);
            Executable::parse(&entry, removed, |_| false, start.options.feature_level)?
                .execute(&mut store, u64::MAX);
            (end.last_included, end.time) = (entry.id, entry.time);
        }
        let id = start.identity.member_id;
        if !end.configuration.is_member(id) {
            return Err(RecoveryError::NotAMember);
        }
        let next_term = Term(restored.hard_state.current_term.0 + TERM_JUMP);
        Ok(Survivor { checkpoints, store, end, next_term, id })
    }

    /// The last entry of its log.
    pub fn last(&self) -> EntryId {
        self.end.last_included
    }

    /// The other members.
    pub fn others(&self) -> impl Iterator<Item = (NodeId, MemberInfo)> + '_ {
        let configuration = &self.end.configuration;
        let others = configuration.members().filter(|&id| id != self.id);
        others.map(|id| (id, MemberInfo::of(configuration, id)))
    }

    /// Removes the other members. Durable when it returns; the member can be started then.
    pub fn go_on_alone(self) -> Result<(), RecoveryError> {
        let Survivor { mut checkpoints, mut store, end, next_term, id } = self;
        let mut context = end.configuration.context.clone();
        context.retain(|&member, _| member == id);
        let configuration = Configuration { context, ..Configuration::of_voters([id]) };
        let last_included = EntryId::new(end.last_included.index.next(), next_term);
        store.apply_removal(last_included.index.0, &removed_between(&end.configuration, &configuration));
        let snapshot = Snapshot { last_included, time: end.time, configuration };
        take_checkpoint(&mut checkpoints, snapshot, &store)
    }
}
