//! Applies committed entries: fast ones in the event loop, slow ones on a worker.
//!
//! One command may delete a million keys, and a member sends no heartbeats while its event loop
//! applies a command. A slow command is therefore applied on a worker, together with all committed
//! entries that are queued after it. The result does not depend on where an entry is applied.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{Configuration, Entry, EntryId, NodeId, Payload};

use crate::FeatureLevel;
use crate::database::{DatabaseError, failed};
use crate::identity::{HistoryId, LogDigest};
use crate::machine::receipt::Stamp;
use crate::machine::schema::Schema;
use crate::machine::sessions::Seen;
use crate::machine::{ClusterEvent, Context, Effects, SnapshotReader, StateMachine, StateReplaced};
use crate::membership::cluster_state::{ClusterCommand, ClusterState, Inheritance};
use crate::proposal::command::{self, Body, CommandError, Conditions, ProposalId};
use crate::request::Failure;
use crate::state::State;

/// A committed entry, with the facts for applying it that come from outside the replicated state,
/// such as whether a client waits for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Committed {
    pub(crate) entry: Entry,
    /// The members that the entry removes from the cluster.
    pub(crate) removed: Vec<NodeId>,
    /// Whether a client of this member waits for the output: see [`Context::is_awaited`].
    pub(crate) is_awaited: bool,
    /// Whether the entry may have been applied before the restart: see [`Context::is_replay`].
    pub(crate) is_replay: bool,
}

/// The proposal id and the decoded command of an entry; `None` for an entry without a command.
pub(crate) type Decoded<C> = Option<(ProposalId, Body<C>)>;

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
pub(crate) fn decode<M: StateMachine>(
    entry: &Entry,
    level: FeatureLevel,
) -> Result<Decoded<M::Command>, NotUnderstood> {
    let Payload::Command(bytes) = &entry.payload else { return Ok(None) };
    command::decode::<M>(bytes, level).map(Some).map_err(|why| NotUnderstood { id: entry.id, why })
}

/// Whether the entry is applied in a transaction of the machine's database. Other entries leave the
/// database alone, so an idle cluster does not write to it.
pub(crate) fn needs_transaction<M: StateMachine>(
    decoded: Option<&(ProposalId, Body<M::Command>)>,
) -> bool {
    M::HAS_DATABASE
        && matches!(
            decoded,
            Some((_, Body::Machine(_) | Body::Cluster(ClusterCommand::RaiseLevel { .. })))
        )
}

/// Whether the entry belongs to a migration from etcd, and may make this member reject the state
/// that it has imported. The apply worker stops before such an entry, so that the replica can check
/// it first. See [`settlement`](crate::settlement).
fn needs_admission(entry: &Entry) -> bool {
    let Payload::Command(bytes) = &entry.payload else { return false };
    matches!(
        command::decode_cluster_command(bytes),
        Some(ClusterCommand::Settle { .. } | ClusterCommand::Unknown)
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
pub(crate) struct Outcome<O> {
    pub(crate) id: EntryId,
    pub(crate) entry_bytes: usize,
    /// The size of the state in bytes, before and after the entry.
    pub(crate) state_bytes: (u64, u64),
    /// The state hash after the entry, if the members compare their states at this index.
    pub(crate) state_hash: Option<u64>,
    /// The proposal that the entry came from.
    pub(crate) proposal: Option<ProposalId>,
    /// The output, if a client of this member waits for it.
    pub(crate) output: Option<Result<O, Failure>>,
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

impl<M: StateMachine> State<M> {
    /// Applies the next entry in the event loop.
    pub(crate) fn apply(
        &mut self,
        committed: &Committed,
        decoded: Decoded<M::Command>,
        compare_entries: u64,
        effects: &mut Effects,
    ) -> Outcome<M::Output> {
        let apply = |machine: &mut M, context: &mut Context<'_>, command: &M::Command| {
            Ok::<_, Infallible>(machine.apply(context, command))
        };
        let Ok(outcome) = self.apply_with(committed, decoded, compare_entries, effects, apply);
        outcome
    }

    /// Applies the next entry, and calls `apply` if it has a command for the state machine.
    ///
    /// The new state depends only on the old state and the entry (paper §2). If `apply` fails, the
    /// state is unchanged.
    fn apply_with<E>(
        &mut self,
        committed: &Committed,
        decoded: Decoded<M::Command>,
        compare_entries: u64,
        effects: &mut Effects,
        apply: impl FnOnce(&mut M, &mut Context<'_>, &M::Command) -> Result<M::Output, E>,
    ) -> Result<Outcome<M::Output>, E> {
        let &Committed { ref entry, ref removed, is_awaited, is_replay } = committed;
        let id = entry.id;
        let index = entry.id.index;
        assert_eq!(index, self.applied_index.next(), "entries are applied in order");
        let (proposal, body) = decoded.unzip();
        let changes_cluster = matches!(entry.payload, Payload::Configuration(_))
            || matches!(body, Some(Body::Cluster(_)));
        let before_bytes = self.size_bytes();
        let term = id.term;
        let time = entry.time;
        let feature_level = self.feature_level();
        let mut context =
            Context { index, term, time, feature_level, is_awaited, is_replay, effects };
        let output = catch_unwind(AssertUnwindSafe(|| match body {
            Some(Body::Machine(command)) => {
                self.execute(&mut context, &command, Conditions::from_entry(entry), apply)
            }
            body => {
                self.change(&mut context, body.and_then(Body::into_cluster_command), removed);
                Ok(None)
            }
        }))
        .unwrap_or_else(|panic| {
            let text = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or(panic.downcast_ref::<&str>().copied());
            resume_unwind(Box::new(format!(
                "the state machine panicked at index {}: {}",
                index.0,
                text.unwrap_or("?")
            )))
        })?;
        self.applied_index = index;
        self.cluster.hash_entry(entry);
        if let Inheritance::Unsettled { last, .. } = &mut self.cluster.inheritance
            && id.term < TERM_FENCE
        {
            *last = id;
        }
        // States are compared more often at the start of the log, because the members may have
        // begun with different states.
        let is_due = index.0.is_multiple_of(compare_entries)
            || index.0 < compare_entries && index.0.is_power_of_two();
        // Inherited states are expected to differ until one is chosen, and a newer release may hash
        // fields that older releases lack.
        let is_compared = is_due && !self.is_unsettled() && !self.may_have_newer_fields();
        Ok(Outcome {
            id,
            entry_bytes: entry.size_bytes(),
            state_bytes: (before_bytes, self.size_bytes()),
            state_hash: (is_compared && !self.has_stored(index.next()))
                .then(|| self.machine.state_hash())
                .flatten(),

            proposal,
            output: if is_awaited { output } else { None },
            changes_cluster,
        })
    }

    /// Applies a state machine command if its preconditions on the term and the client session
    /// hold, and returns the output or the failure. Returns `None` if the machine's database
    /// already contains the entry.
    fn execute<E>(
        &mut self,
        context: &mut Context<'_>,
        command: &M::Command,
        Conditions { term, session }: Conditions,
        apply: impl FnOnce(&mut M, &mut Context<'_>, &M::Command) -> Result<M::Output, E>,
    ) -> Result<Option<Result<M::Output, Failure>>, E> {
        let session = session.zip(M::SESSIONS.0);
        let earlier = match &session {
            _ if term.is_some_and(|term| term != context.term) => Some(Err(Failure::LeaderChanged)),
            None => None,
            Some(((id, sequence), codec)) => {
                match self.sessions.seen(*id, *sequence, context.index) {
                    Seen::New => None,
                    Seen::Applied(output) => {
                        let output = match output {
                            Some(bytes) if context.is_awaited => (codec.decode)(bytes).ok(),
                            _ => None,
                        };
                        Some(output.ok_or(Failure::OutputLost))
                    }
                    Seen::Expired => Some(Err(Failure::SessionExpired)),
                }
            }
        };
        if earlier.is_some() {
            self.change(context, None, &[]);
            return Ok(earlier);
        }
        // Every member stores the last output of a session, so the machine must produce the output
        // even if no client waits here.
        context.is_awaited |= session.is_some();
        let is_new = !self.has_stored(context.index);
        let output = is_new.then(|| apply(&mut self.machine, context, command)).transpose()?;
        if let Some(((id, sequence), codec)) = session {
            let mut buffer = Vec::new();
            let encoded = match &output {
                Some(output) => (codec.encode)(output, &mut buffer)
                    .ok()
                    .map(|()| Bytes::from(buffer))
                    .inspect(|bytes| self.database.store_output(context.index, bytes)),
                None => self.database.take_output(context.index),
            };
            Arc::make_mut(&mut self.sessions).record(id, sequence, context.index, encoded);
        }
        Ok(output.map(Ok))
    }

    /// Applies an entry that has no command for the state machine: a change to the cluster's
    /// metadata (`ClusterCommand`), a configuration or a no-op.
    fn change(
        &mut self,
        context: &mut Context<'_>,
        command: Option<ClusterCommand>,
        removed: &[NodeId],
    ) {
        let is_new = !self.has_stored(context.index);
        let event = match command {
            Some(ClusterCommand::RaiseLevel { level, history_id, schema }) => {
                self.cluster.history_id = self.cluster.history_id.or(HistoryId::new(history_id));
                if level > self.cluster.level {
                    if is_new && level <= M::FEATURE_LEVEL {
                        self.upgrade(context, level, &schema);
                    }
                    (self.cluster.level, self.cluster.schema) = (level, schema);
                }
                ClusterEvent::NoOp
            }
            Some(ClusterCommand::Diverged(id)) => {
                self.cluster.mark_diverged(id);
                ClusterEvent::Diverged(id)
            }
            Some(ClusterCommand::Disagreement) => {
                self.cluster.disagrees = M::STOPS_ON_DISAGREEMENT;
                ClusterEvent::Disagreement
            }
            Some(ClusterCommand::Settle { data_hash, is_confirmed, .. }) => {
                if let Inheritance::Unsettled { last, .. } = self.cluster.inheritance {
                    self.cluster.inheritance = if is_confirmed {
                        Inheritance::Settled
                    } else {
                        Inheritance::Unconfirmed { data_hash, last }
                    };
                }
                ClusterEvent::NoOp
            }
            Some(ClusterCommand::Confirm) => {
                self.cluster.inheritance = Inheritance::Settled;
                ClusterEvent::NoOp
            }
            // A running replica stops before such an entry. This arm is reached when the log is
            // replayed to force a new cluster, which skips the entry.
            Some(ClusterCommand::Unknown) => ClusterEvent::NoOp,
            None if removed.is_empty() => ClusterEvent::NoOp,
            None => {
                for &id in removed {
                    self.cluster.remove(id);
                }
                ClusterEvent::Removed(removed)
            }
        };
        if is_new {
            self.machine.advance(context, event);
        }
    }

    /// Upgrades the state machine from the cluster's feature level to the higher `level`.
    fn upgrade(&mut self, context: &mut Context<'_>, level: u8, schema: &Schema) {
        // Snapshots of the older level omit new fields, and each member has loaded one at a
        // different time, so the values of those fields differ between members. Saving and loading
        // the state now resets them on all members. If that fails, the state is unchanged, and
        // stopping would not help: a rollback is no longer possible.
        let mut bytes = Vec::new();
        if self
            .cluster
            .older_state::<M>()
            .is_some_and(|older| schema.state.is_known() && *older != *schema.state)
            && self.save_machine(None, &mut bytes).is_ok()
        {
            let _ =
                self.machine.load(&mut SnapshotReader::new(&mut &bytes[..], context.feature_level));
            context.notify(StateReplaced);
        }
        while context.feature_level < level {
            context.feature_level += 1;
            self.machine.on_upgrade(context);
        }
    }

    /// Applies the next committed entry without a replica, for tools and checkers, and returns the
    /// result of its command, if any. `before` is the configuration in force before the entry.
    ///
    /// # Errors
    ///
    /// Fails if this release cannot execute the entry, or the state machine cannot read data that
    /// the entry needs.
    pub fn replay(
        &mut self,
        entry: Entry,
        before: &Configuration,
    ) -> Result<Option<Result<M::Output, Failure>>, ApplyError> {
        self.replay_if(entry, before, true)
    }

    /// Commits the transaction that [`Self::replay`] has left open in the machine's database.
    ///
    /// # Errors
    ///
    /// Fails if the database does.
    pub fn commit(&mut self) -> Result<(), DatabaseError> {
        self.database.commit(&mut self.machine)
    }

    /// Applies an entry like [`Self::replay`]. If `is_awaited` is false, no output is returned, and
    /// the state machine may skip the work of producing one.
    pub(crate) fn replay_if(
        &mut self,
        entry: Entry,
        before: &Configuration,
        is_awaited: bool,
    ) -> Result<Option<Result<M::Output, Failure>>, ApplyError> {
        let removed = match &entry.payload {
            Payload::Configuration(configuration) => removed_between(before, configuration),
            Payload::Empty | Payload::Command(_) => Vec::new(),
        };
        let committed = Committed { entry, removed, is_awaited, is_replay: true };
        Ok(self
            .apply_slowly(&committed, (FeatureLevel(M::FEATURE_LEVEL), 0), &mut Effects::default())?
            .output)
    }

    /// Decodes and applies the next entry outside the event loop, where the state machine may
    /// block.
    fn apply_slowly(
        &mut self,
        committed: &Committed,
        (level, compare_entries): (FeatureLevel, u64),
        effects: &mut Effects,
    ) -> Result<Outcome<M::Output>, ApplyError> {
        let decoded = decode::<M>(&committed.entry, level)?;
        let id = committed.entry.id;
        let is_written = needs_transaction::<M>(decoded.as_ref()) && !self.has_stored(id.index);
        if is_written {
            self.database.begin(&mut self.machine)?;
        }
        match self.apply_with(committed, decoded, compare_entries, effects, M::try_apply) {
            Ok(outcome) if is_written => {
                self.database.stamp = Stamp::after(&committed.entry, self.cluster.log_hash());
                Ok(outcome)
            }
            Ok(outcome) => Ok(outcome),
            // The database may have rolled back the earlier entries of the transaction too.
            Err(error) if is_written => Err(failed("try_apply")(error).into()),
            Err(error) => Err(ApplyError::Unreadable { id, why: error.to_string() }),
        }
    }
}

/// The reason why a worker could not apply an entry.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ApplyError {
    /// This release cannot execute the entry. The member must stop.
    #[error(transparent)]
    NotUnderstood(#[from] NotUnderstood),
    /// The machine's database has failed. The member must stop.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// `StateMachine::try_apply` failed. The entry is
    /// retried later.
    #[error("the state machine cannot read what it needs for entry {id}: {why}")]
    Unreadable {
        /// The index and term of the entry.
        id: EntryId,
        /// The state machine's error message.
        why: String,
    },
}

/// A batch of committed entries for a worker to apply, with the state to apply them to.
#[derive(Clone, Debug)]
pub struct ApplyJob<M> {
    pub(crate) state: Box<State<M>>,
    pub(crate) entries: VecDeque<Committed>,
    pub(crate) level: FeatureLevel,
    pub(crate) compare_entries: u64,
    /// The job stops early once the state machine holds this many bytes in memory that a checkpoint
    /// would move to files (unsaved bytes). Even a small
    /// entry may add many.
    pub(crate) max_unsaved_bytes: u64,
}

/// The results of an [`ApplyJob`].
#[derive(Clone, Debug)]
pub struct ApplyDone<M: StateMachine> {
    pub(crate) state: Box<State<M>>,
    pub(crate) outcomes: Vec<Outcome<M::Output>>,
    pub(crate) effects: Effects,
    /// The entries that were not applied.
    pub(crate) remaining: VecDeque<Committed>,
    /// The error that stopped the job before its last entry, if any.
    pub error: Option<ApplyError>,
}

impl<M: StateMachine> ApplyJob<M> {
    /// Applies the entries in order. Stops early after an error, before an entry that the replica
    /// must check first, or when the state machine's `unsaved_bytes` reach the job's limit. In a
    /// database, the entries are one transaction.
    #[must_use]
    pub fn run(self) -> ApplyDone<M> {
        let ApplyJob { state, entries, level, compare_entries, max_unsaved_bytes } = self;
        let outcomes = Vec::with_capacity(entries.len());
        let mut done = ApplyDone {
            state,
            outcomes,
            effects: Effects::default(),
            remaining: entries,
            error: None,
        };
        while let Some(committed) = done.remaining.front() {
            if needs_admission(&committed.entry) {
                break;
            }
            match done.state.apply_slowly(committed, (level, compare_entries), &mut done.effects) {
                Ok(outcome) => done.outcomes.push(outcome),
                Err(error @ ApplyError::Database(_)) => {
                    return ApplyDone { error: Some(error), ..done };
                }
                Err(error) => {
                    done.error = Some(error);
                    break;
                }
            }
            done.remaining.pop_front();
            if done.state.machine.unsaved_bytes() >= max_unsaved_bytes
                || done.state.database.is_receipt_full()
            {
                break;
            }
        }
        if let Err(error) = done.state.commit() {
            done.error = Some(error.into());
        }
        done
    }
}
