//! Recovery from the loss of a quorum: one surviving member becomes the only member of its cluster
//! (`Options::force_new_cluster` in `tenure-runtime`).
//!
//! Like a new leader, the survivor keeps its whole log, because the last entries may have been
//! committed and acknowledged to clients without its knowledge. It applies all entries, followed by
//! a new configuration entry in which it is the only member.
//!
//! Nothing has changed until the new history is in the member's record. The state is then stored as
//! a checkpoint that replaces the log, like a checkpoint received from another member. After a
//! crash between the two writes, the next start repeats the second one.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use tenure_disk::Disk;
use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{Configuration, Entry, EntryId, Index, NodeId, Payload, Snapshot, Term};

use crate::apply::{digest_after, panic_text};
use crate::checkpoint::worker::CheckpointWorker;
use crate::first_term::first_term;
use crate::identity::{History, HistoryId, InitialState, LogDigest};
use crate::recovery::{RecoveredStorage, take_checkpoint};
use crate::skip::EntryName;
use crate::state::State;
use crate::{MemberInfo, RecoveryError, Start, skip};

/// The minimum increase of the term when one surviving member is forced to become a new cluster.
///
/// The lost members may come back and elect leaders among themselves, and none of their entries may
/// have the same index and term as a different entry of the new cluster. The jump therefore exceeds
/// the number of elections in any outage.
const TERM_JUMP: u64 = 1 << 16;

impl<D: Disk> RecoveredStorage<D> {
    /// The id of the last entry in the recovered log, or in the checkpoint if no entry follows it.
    pub fn last(&self) -> EntryId {
        self.restored.entries.last().map_or(self.restored.snapshot.last_included, |entry| entry.id)
    }

    /// The members in the configuration at the end of the log, each with its [`MemberInfo`].
    pub fn members(&self) -> impl Iterator<Item = (NodeId, MemberInfo)> + '_ {
        let configuration = self.configuration();
        configuration.members().map(|id| (id, MemberInfo::from_configuration(configuration, id)))
    }

    /// The configuration at the end of the log.
    pub fn configuration(&self) -> &Configuration {
        let in_log = self.restored.entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Empty | Payload::Command(_) => None,
        });
        in_log.unwrap_or(&self.restored.snapshot.configuration)
    }

    /// The stored commit index.
    pub fn commit_index(&self) -> Index {
        self.restored.commit_index
    }

    /// Returns the digest of the checkpoint `state` and of the entries up to the index `last`, or
    /// `None` if their history has no id yet.
    pub fn digest_through(&self, state: &State, last: Index) -> Option<LogDigest> {
        let entries = self.restored.entries.iter().take_while(|entry| entry.id.index <= last);
        digest_after(&state.cluster, entries)
    }

    /// Applies all entries after the checkpoint to `state`, whether or not they are committed.
    /// A database's transaction stays open until a checkpoint is written.
    ///
    /// # Errors
    ///
    /// Returns [`RecoveryError::Apply`] or [`RecoveryError::Panicked`] if an entry cannot be
    /// applied.
    pub fn apply_log(&mut self, state: &mut State) -> Result<(), RecoveryError> {
        let mut before = self.restored.snapshot.configuration.clone();
        let has_safeguards = state.machine_type().has_safeguards;
        for entry in std::mem::take(&mut self.restored.entries) {
            let replay = AssertUnwindSafe(|| state.replay(entry.clone(), &before));
            catch_unwind(replay).map_err(|panic| match EntryName::of(&entry) {
                Some(entry) if has_safeguards => {
                    RecoveryError::Panicked { entry, why: panic_text(&*panic).to_string() }
                }
                _ => resume_unwind(panic),
            })??;
            if let Payload::Configuration(next) = entry.payload {
                before = *next;
            }
        }
        Ok(())
    }

    /// Applies the whole log to `state`, and removes all other members. Nothing is written yet.
    /// `peer_urls` are this member's new URLs, if it has moved.
    ///
    /// # Errors
    ///
    /// Fails if this server is not a member according to its log, or an entry cannot be applied.
    pub fn force_new_cluster(
        mut self,
        start: &Start,
        mut state: State,
        peer_urls: Option<Vec<String>>,
    ) -> Result<ForcedCluster<D>, RecoveryError> {
        let id = start.record.identity.member_id;
        if !self.configuration().is_member(id) {
            return Err(RecoveryError::NotAMember);
        }
        let mut context = self.configuration().context.clone();
        context.retain(|&member, _| member == id);
        if let Some(peer_urls) = peer_urls {
            // New members would otherwise dial the old address, where the original may still run.
            let info = MemberInfo::from_configuration(self.configuration(), id);
            context.insert(id, MemberInfo { peer_urls, ..info }.encode());
        }
        let configuration = Configuration { context, ..Configuration::from_voters([id]) };
        let mut term = Term(self.restored.hard_state.current_term.0 + TERM_JUMP);
        term = term.max(first_term(start.options.unix_time));
        if start.record.history.initial_state == InitialState::Inherited {
            term = term.max(Term(TERM_FENCE.0 + TERM_JUMP));
        }
        let last_included = EntryId::new(self.last().index.next(), term);
        let time =
            self.restored.entries.last().map_or(self.restored.snapshot.time, |entry| entry.time);
        let alone = Entry {
            id: last_included,
            time,
            payload: Payload::Configuration(configuration.clone().into()),
        };
        // No other member is left whose refusal would be needed.
        for entry in &mut self.restored.entries {
            if start.options.refused.iter().any(|name| name.names(entry)) {
                skip::mark(entry);
            }
        }
        self.restored.entries.push(alone);
        self.apply_log(&mut state)?;
        state.cluster.accept_state();
        state.machine.on_forced(term);
        let mut history = start.record.history.clone();
        if !start.record.is_forcing {
            // The record lacks the id if the member has crashed right after it learned the id.
            history.id = state.cluster.history_id.or(history.id);
            let id = HistoryId::from_random(start.record.incarnation().id);
            history = history.forced(id, start.record.identity.member_id);
        }
        state.cluster.history_id = history.id;
        state.cluster.log = history.id.map(|id| LogDigest::new(id, last_included));
        let snapshot = Snapshot { last_included, time, configuration };
        Ok(ForcedCluster { history, snapshot, state, checkpoints: self.checkpoints })
    }
}

/// A one-member cluster that [`RecoveredStorage::force_new_cluster`] has prepared in memory.
pub struct ForcedCluster<D: Disk> {
    /// The new history, which the caller saves in the member's record before it calls
    /// [`write`](Self::write).
    pub history: History,
    snapshot: Snapshot,
    state: State,
    checkpoints: CheckpointWorker<D>,
}

impl<D: Disk> ForcedCluster<D> {
    /// Writes the state as a durable checkpoint, and returns the state. The caller then recovers
    /// the member again, and starts it.
    ///
    /// # Errors
    ///
    /// Fails if the checkpoint cannot be written.
    pub fn write(mut self) -> Result<State, RecoveryError> {
        take_checkpoint(&mut self.checkpoints, self.snapshot, self.state)
    }
}
