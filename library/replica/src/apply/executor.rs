//! Applies one entry to the replicated state.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{Entry, Index, NodeId, Payload};

use super::{ApplyError, Committed, Decoded, Outcome, Oversight, needs_transaction};
use crate::database::{Ledger, failed};
use crate::feature_level::check_migrations;
use crate::identity::{HistoryId, next_log_hash};
use crate::machine::schema::Schema;
use crate::machine::sessions::{Once, Seen, SessionTable};
use crate::machine::{
    AnyMachine, AnyOutput, AnyTransaction, ClusterEvent, Command, Context, Effects, EntryContext,
    InvalidCommand, MachineType, Notice, SnapshotReader, SnapshotWriter, StateReplaced,
};
use crate::membership::cluster_state::{ClusterCommand, ClusterState, Inheritance};
use crate::proposal::command::{Body, Conditions};
use crate::request::Failure;
use crate::skip;
use crate::state::State;

/// The bytes that a session stores in place of the output of an [`InvalidCommand`]. No MessagePack
/// value begins with this byte.
const INVALID_OUTPUT: &[u8] = b"\xc1invalid command";

/// The receiver of the state machine's commands.
pub(super) enum Target<'a> {
    /// The machine, in the event loop.
    EventLoop(&'a mut AnyMachine),
    /// The machine, on a thread that may block.
    Worker(&'a mut AnyMachine),
    /// An open transaction of the machine's database.
    Transaction(&'a mut dyn AnyTransaction),
}

impl Target<'_> {
    pub(super) fn machine(&mut self) -> Option<&mut AnyMachine> {
        match self {
            Target::EventLoop(machine) | Target::Worker(machine) => Some(machine),
            Target::Transaction(_) => None,
        }
    }

    pub(super) fn reborrow(&mut self) -> Target<'_> {
        match self {
            Target::EventLoop(machine) => Target::EventLoop(machine),
            Target::Worker(machine) => Target::Worker(machine),
            Target::Transaction(it) => Target::Transaction(&mut **it),
        }
    }

    fn size_bytes(&mut self) -> u64 {
        self.machine().map_or(0, |machine| machine.size_bytes())
    }

    fn state_hash(&self) -> Result<Option<u64>, ApplyError> {
        match self {
            Target::EventLoop(machine) | Target::Worker(machine) => Ok(machine.state_hash()),
            Target::Transaction(it) => Ok(it.state_hash().map_err(failed("state_hash"))?),
        }
    }

    /// Whether the batch must end before the next entry.
    pub(super) fn is_full(&self) -> bool {
        matches!(self, Target::Transaction(it) if it.is_full())
    }

    /// Returns the output only if the entry is awaited.
    fn apply(
        &mut self,
        context: &mut EntryContext<'_>,
        command: &dyn Command,
    ) -> Result<Option<Result<AnyOutput, Failure>>, ApplyError> {
        let output = match self {
            Target::EventLoop(machine) => machine.apply(context, command),
            Target::Worker(machine) => machine.try_apply(context, command).map_err(|error| {
                let id = tenure_raft::EntryId::new(context.entry.index, context.entry.term);
                ApplyError::Unreadable { id, why: error.to_string() }
            })?,
            Target::Transaction(it) => match it.apply(context, command) {
                Err(error) if InvalidCommand::is(&error) => return Ok(Some(Err(Failure::Invalid))),
                result => result.map_err(failed("apply"))?,
            },
        };
        Ok(output.map(Ok))
    }

    fn on_upgrade(&mut self, context: &mut EntryContext<'_>) -> Result<(), ApplyError> {
        let level = context.entry.feature_level;
        let result = match self {
            Target::EventLoop(machine) | Target::Worker(machine) => machine.on_upgrade(context),
            Target::Transaction(it) => it.on_upgrade(context),
        };
        result.map_err(|error| ApplyError::Upgrade { level, why: error.to_string() })
    }
}

/// The parts of a [`State`], borrowed separately, because a transaction borrows the machine.
pub(super) struct Executor<'a> {
    pub(super) target: Target<'a>,
    pub(super) cluster: &'a mut ClusterState,
    pub(super) sessions: &'a mut Arc<SessionTable>,
    pub(super) database: &'a mut Ledger,
    pub(super) applied_index: &'a mut Index,
    pub(super) machine_type: &'static MachineType,
    pub(super) oversight: &'a Oversight,
}

impl State {
    /// Applies the next entry in the event loop. Only an upgrade can fail.
    pub(crate) fn apply(
        &mut self,
        committed: &Committed,
        decoded: Decoded,
        oversight: &Oversight,
        effects: &mut Effects,
    ) -> Result<Outcome, ApplyError> {
        let State { machine, cluster, sessions, database, applied_index, .. } = self;
        let machine_type = machine.machine_type();
        let target = Target::EventLoop(machine);
        Executor { target, cluster, sessions, database, applied_index, machine_type, oversight }
            .apply(committed, decoded, effects)
    }
}

impl Executor<'_> {
    /// Whether the machine's database contains the entry at `index` already.
    pub(super) fn has_stored(&self, index: Index) -> bool {
        self.machine_type.has_database && self.database.contains(index)
    }

    /// Applies the next entry. The new state depends only on the old state and the entry (paper
    /// §2). After [`ApplyError::Unreadable`], the state is unchanged.
    pub(super) fn apply(
        &mut self,
        committed: &Committed,
        decoded: Decoded,
        effects: &mut Effects,
    ) -> Result<Outcome, ApplyError> {
        let &Committed { ref entry, ref removed, is_awaited, begins_interval, .. } = committed;
        let id = entry.id;
        let index = entry.id.index;
        assert_eq!(index, self.applied_index.next(), "entries are applied in order");
        let is_written =
            needs_transaction(self.machine_type, decoded.as_ref()) && !self.has_stored(index);
        let (proposal, body) = decoded.unzip();
        let changes_cluster = matches!(entry.payload, Payload::Configuration(_))
            || matches!(body, Some(Body::Cluster(_)));
        let before_bytes = self.target.size_bytes();
        let conditions =
            if body.is_some() { Conditions::from_entry(entry) } else { Conditions::default() };
        let mut context = EntryContext { entry: self.context(committed, conditions), effects };
        if self.sessions.has_expired(entry.time) {
            Arc::make_mut(self.sessions).expire(entry.time, self.cluster.library_level);
        }
        let is_called = matches!(
            body,
            Some(Body::Machine(_) | Body::Cluster(ClusterCommand::RaiseLevel { .. }))
        );
        let witness = self.oversight.witness.as_deref().filter(|_| is_called);
        let output = witnessed(witness, entry, || match body {
            Some(Body::Machine(command)) => {
                self.execute(&mut context, command.erased(), conditions)
            }
            body => {
                let command = body.and_then(Body::into_cluster_command);
                // Such an entry has no output of the state machine to respond with.
                let is_close = matches!(command, Some(ClusterCommand::CloseSession(_)));
                self.change(&mut context, command, removed)?;
                Ok(is_close.then_some(Err(Failure::SessionExpired)))
            }
        })?;
        *self.applied_index = index;
        self.cluster.wall_time = context.entry.wall_time;
        if skip::is_marked(entry) {
            self.cluster.mark_skipped(index);
        }
        self.cluster.hash_entry(entry);
        if is_written {
            self.database.on_written(entry, self.cluster);
        }
        if let Inheritance::Unsettled { last, .. } = &mut self.cluster.inheritance
            && id.term < TERM_FENCE
        {
            *last = id;
        }
        Ok(Outcome {
            id,
            entry_bytes: entry.size_bytes(),
            state_bytes: (before_bytes, self.target.size_bytes()),
            state_hash: self.compared_hash(index, begins_interval)?,
            begins_interval,
            proposal,
            output: if is_awaited { output } else { None },
            changes_cluster,
        })
    }

    fn context(&self, committed: &Committed, conditions: Conditions) -> Context {
        let &Committed { ref entry, is_awaited, is_replay, .. } = committed;
        Context {
            index: entry.id.index,
            term: entry.id.term,
            time: entry.time,
            wall_time: self.cluster.wall_time.max(conditions.wall_time.unwrap_or_default()),
            seed: next_log_hash(self.cluster.log_hash().unwrap_or(0), entry),
            feature_level: self.cluster.machine_level(),
            library_level: self.cluster.library_level.0,
            is_awaited,
            is_replay,
            begins_term: self.cluster.last_term().is_some_and(|term| term != entry.id.term),
            ..Context::default()
        }
    }

    /// Returns the state hash, if the members compare their states after the entry at `index`.
    fn compared_hash(
        &self,
        index: Index,
        begins_interval: bool,
    ) -> Result<Option<u64>, ApplyError> {
        // States are compared more often at the start of the log, because the members may have
        // begun with different states.
        let entries = self.oversight.compare_entries;
        let is_due = begins_interval
            || index.0.is_multiple_of(entries)
            || index.0 < entries && index.0.is_power_of_two();
        // Inherited states are expected to differ until one is chosen.
        if !is_due
            || matches!(self.cluster.inheritance, Inheritance::Unsettled { .. })
            || self.cluster.may_hash_differently(self.machine_type)
            || self.has_stored(index.next())
        {
            return Ok(None);
        }
        Ok(self.target.state_hash()?.or_else(|| match &self.target {
            Target::Worker(machine) if begins_interval => machine.snapshot_hash(),
            Target::EventLoop(_) | Target::Worker(_) | Target::Transaction(_) => None,
        }))
    }

    /// Applies a state machine command if its preconditions on the term and the client session
    /// hold, and returns the output or the failure. Returns `None` if nobody uses the output, or
    /// the machine's database already contains the entry.
    fn execute(
        &mut self,
        context: &mut EntryContext<'_>,
        command: &dyn Command,
        conditions: Conditions,
    ) -> Result<Option<Result<AnyOutput, Failure>>, ApplyError> {
        let Context { index, time, term, .. } = context.entry;
        let once = conditions.once();
        let earlier = if conditions.term.is_some_and(|expected| expected != term) {
            Some(Err(Failure::LeaderChanged))
        } else {
            once.and_then(|once| self.earlier_result(&once, &context.entry))
        };
        if let Some(earlier) = earlier {
            self.change(context, None, &[])?;
            return Ok(context.entry.is_awaited.then(|| self.replay(command, &earlier?)));
        }
        // Every member stores the last output of a session, so the machine must produce the output
        // even if no client waits here.
        let keeps_outputs = self.machine_type.keeps_outputs;
        context.entry.is_awaited |= once.is_some() && !keeps_outputs;
        let is_new = !self.has_stored(index);
        let output = if is_new { self.target.apply(context, command)? } else { None };
        if let Some(once) = once {
            let encoded = match &output {
                _ if keeps_outputs => context.entry.kept_output.take(),
                Some(Ok(output)) => output.encode(),
                Some(Err(_)) => Some(Bytes::from_static(INVALID_OUTPUT)),
                None => self.database.take_output(index),
            };
            if self.machine_type.has_database
                && is_new
                && let Some(bytes) = &encoded
            {
                self.database.store_output(index, bytes);
            }
            if encoded.is_some() || !keeps_outputs {
                Arc::make_mut(self.sessions).record(&once, (index, time), encoded);
            }
        }
        Ok(output)
    }

    /// Returns the stored output of a command that was applied before, or the reason why the
    /// command must not be applied. Returns `None` for a new command.
    fn earlier_result(&self, once: &Once, entry: &Context) -> Option<Result<Bytes, Failure>> {
        Some(Err(match self.sessions.seen(once, (entry.index, entry.time)) {
            Seen::New if once.id.is_key() && entry.wall_time < self.cluster.keys_lost_until => {
                Failure::KeysLost
            }
            Seen::New => return None,
            Seen::Applied(Some(INVALID_OUTPUT)) => Failure::Invalid,
            Seen::Applied(Some(output)) => return Some(Ok(Bytes::copy_from_slice(output))),
            Seen::Applied(None) => Failure::OutputLost,
            Seen::Expired => Failure::SessionExpired,
            Seen::OtherRequest => Failure::KeyReused,
            Seen::Full => Failure::TooManyKeys,
            // The first leader is about to set the limits.
            Seen::KeysUnsupported if self.cluster.level == 0 => Failure::NotCaughtUp,
            Seen::KeysUnsupported => Failure::Unsupported,
        }))
    }

    /// Returns the output for a retry of `command`, whose first output was stored as `stored`.
    fn replay(&mut self, command: &dyn Command, stored: &Bytes) -> Result<AnyOutput, Failure> {
        let by_machine = self.target.machine().and_then(|it| it.replay(command, stored));
        by_machine.or_else(|| self.machine_type.decode_output(stored)).ok_or(Failure::OutputLost)
    }

    /// Applies an entry that has no command for the state machine: a change to the cluster's
    /// metadata (`ClusterCommand`), a configuration or a no-op.
    fn change(
        &mut self,
        context: &mut EntryContext<'_>,
        command: Option<ClusterCommand>,
        removed: &[NodeId],
    ) -> Result<(), ApplyError> {
        let event = match command {
            Some(ClusterCommand::RaiseLevel {
                level,
                library_level,
                history_id,
                schema,
                checksums,
            }) => {
                if checksums.len() > self.cluster.checksums.len() {
                    check_migrations(&self.machine_type.migration_checksums(), &checksums)?;
                    self.cluster.checksums = checksums;
                }
                self.cluster.library_level = self.cluster.library_level.max(library_level);
                context.entry.library_level = self.cluster.library_level.0;
                self.cluster.history_id = self.cluster.history_id.or(HistoryId::new(history_id));
                if level > self.cluster.level {
                    if !self.has_stored(context.entry.index)
                        && level <= self.machine_type.feature_level
                    {
                        self.upgrade(context, level, &schema)?;
                    }
                    if let Some(limits) = schema.session_limits {
                        Arc::make_mut(self.sessions).set_limits(limits, context.entry.time);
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
                self.cluster.disagrees = self.machine_type.stops_on_disagreement;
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
            Some(ClusterCommand::CloseSession(id)) => {
                Arc::make_mut(self.sessions).close(id, context.entry.index, context.entry.time);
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
        if let Some(machine) = self.target.machine() {
            machine.advance(context, event);
        }
        Ok(())
    }

    /// Upgrades the state machine from the cluster's feature level to the higher `level`.
    fn upgrade(
        &mut self,
        context: &mut EntryContext<'_>,
        level: u8,
        schema: &Schema,
    ) -> Result<(), ApplyError> {
        // Snapshots of the older level omit new fields, and each member has loaded one at a
        // different time, so the values of those fields differ between members. Saving and loading
        // the state now resets them on all members. If that fails, the state is unchanged, and
        // stopping would not help: a rollback is no longer possible.
        let older = self.cluster.older_state(self.machine_type);
        if older.is_some_and(|older| schema.state.is_known() && *older != *schema.state)
            && let Some(machine) = self.target.machine()
        {
            let mut bytes = Vec::new();
            let mut out = SnapshotWriter::new(&mut bytes, context.entry.feature_level);
            out.older = older;
            if machine.save(&mut out).is_ok() {
                let _ = machine
                    .load(&mut SnapshotReader::new(&mut &bytes[..], context.entry.feature_level));
                context.effects.notices.push(Notice::new(context.entry.index, StateReplaced));
            }
        }
        while context.entry.feature_level < level {
            context.entry.feature_level += 1;
            self.target.on_upgrade(context)?;
        }
        Ok(())
    }
}

/// Runs `apply` for `entry` in front of the witness, and adds the index to the message of a panic.
fn witnessed<T>(
    witness: Option<&dyn skip::Witness>,
    entry: &Entry,
    apply: impl FnOnce() -> Result<T, ApplyError>,
) -> Result<T, ApplyError> {
    if let Some(witness) = witness {
        witness.begin(entry);
    }
    let result = catch_unwind(AssertUnwindSafe(apply)).unwrap_or_else(|panic| {
        let index = entry.id.index.0;
        let text = panic_text(&*panic);
        resume_unwind(Box::new(format!("the state machine panicked at index {index}: {text}")))
    });
    if let Some(witness) = witness
        && !matches!(result, Err(ApplyError::Database(_) | ApplyError::Upgrade { .. }))
    {
        witness.end();
    }
    result
}

pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    owned.or(panic.downcast_ref::<&str>().copied()).unwrap_or("?")
}
