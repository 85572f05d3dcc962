//! Recovery from the loss of a quorum: one surviving member becomes the only member of its cluster
//! (`Options::force_new_cluster` in `tenure-runtime`).
//!
//! Like a new leader, the survivor keeps its whole log, because the last entries may have been
//! committed and acknowledged to clients without its knowledge. It applies all entries, followed by
//! a new configuration entry in which it is the only member.
//!
//! The resulting state is stored as a checkpoint that replaces the log, like a checkpoint received
//! from another member. The change is atomic: nothing has changed until the manifest is durable,
//! and from then on the other members are removed, so the survivor never accepts their messages.

use tenure_disk::Disk;
use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{Configuration, Entry, EntryId, NodeId, Payload, Snapshot, Term};

use crate::first_term::first_term;
use crate::identity::{HistoryId, InitialState, LogDigest};
use crate::machine::StateMachine;
use crate::recovery::{Recovery, take_checkpoint};
use crate::state::State;
use crate::{MemberInfo, RecoveryError, Start};

/// The minimum increase of the term when one surviving member is forced to become a new cluster.
///
/// The lost members may come back and elect leaders among themselves, and none of their entries may
/// have the same index and term as a different entry of the new cluster. The jump therefore exceeds
/// the number of elections in any outage.
const TERM_JUMP: u64 = 1 << 16;

impl<D: Disk> Recovery<D> {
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

    /// Applies all entries after the checkpoint to `state`, whether or not they are committed.
    ///
    /// # Errors
    ///
    /// Returns [`RecoveryError::Apply`] if an entry cannot be applied.
    pub fn apply_log<M: StateMachine>(
        &mut self,
        state: &mut State<M>,
    ) -> Result<(), RecoveryError> {
        let mut before = self.restored.snapshot.configuration.clone();
        for entry in std::mem::take(&mut self.restored.entries) {
            let payload = entry.payload.clone();
            state.replay(entry, &before)?;
            if let Payload::Configuration(next) = payload {
                before = *next;
            }
        }
        Ok(())
    }

    /// Applies the whole log to `state`, removes all other members, and writes the result as a
    /// durable checkpoint. The caller then recovers the member again, and starts it.
    ///
    /// # Errors
    ///
    /// Fails if this server is not a member according to its log, an entry cannot be applied, or
    /// the checkpoint cannot be written.
    pub fn force_new_cluster<M: StateMachine>(
        mut self,
        start: &Start,
        mut state: State<M>,
    ) -> Result<State<M>, RecoveryError> {
        let id = start.record.identity.member_id;
        if !self.configuration().is_member(id) {
            return Err(RecoveryError::NotAMember);
        }
        let mut context = self.configuration().context.clone();
        context.retain(|&member, _| member == id);
        let configuration = Configuration { context, ..Configuration::from_voters([id]) };
        let mut term = Term(self.restored.hard_state.current_term.0 + TERM_JUMP);
        term = term.max(first_term(start.options.unix_time));
        if start.record.initial_state == InitialState::Inherited {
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
        self.restored.entries.push(alone);
        self.apply_log(&mut state)?;
        state.cluster.accept_state();
        (M::CAPABILITIES.on_forced)(&mut state.machine, term);
        let random = start.record.incarnation().id;
        let history_id = state.cluster.history_id.unwrap_or(HistoryId::first(random));
        let history_id = history_id.forced(random >> 40);
        state.cluster.history_id = Some(history_id);
        state.cluster.log = Some(LogDigest::new(history_id, last_included));
        take_checkpoint(
            &mut self.checkpoints,
            Snapshot { last_included, time, configuration },
            state,
        )
    }
}
