//! Applies a batch of entries outside the event loop, where the state machine may block.

use std::collections::VecDeque;

use tenure_raft::{Configuration, Entry, Payload};

use super::executor::{Executor, Target};
use super::{
    ApplyError, Committed, Outcome, Oversight, decode, needs_transaction, removed_between,
};
use crate::FeatureLevel;
use crate::machine::{AnyOutput, Effects};
use crate::membership::cluster_state::ClusterCommand;
use crate::proposal::command::{self, Body};
use crate::request::Failure;
use crate::state::State;

/// A batch of committed entries for a worker to apply, with the state to apply them to.
#[derive(Clone, Debug)]
pub struct ApplyJob {
    pub(crate) state: Box<State>,
    pub(crate) entries: VecDeque<Committed>,
    pub(crate) level: FeatureLevel,
    pub(crate) oversight: Oversight,
    /// An entry that raises the feature level, to be applied on trial instead of `entries`.
    pub(crate) trial: Option<Entry>,
    /// The job stops early once the state machine holds this many bytes in memory that a checkpoint
    /// would move to files (unsaved bytes). Even a small
    /// entry may add many.
    pub(crate) max_unsaved_bytes: u64,
}

/// The results of an [`ApplyJob`].
#[derive(Clone, Debug)]
pub struct ApplyDone {
    pub(crate) state: Box<State>,
    pub(crate) outcomes: Vec<Outcome>,
    pub(crate) effects: Effects,
    /// The entries that were not applied.
    pub(crate) remaining: VecDeque<Committed>,
    /// The result of the job's trial, if it was one.
    pub(crate) trial: Option<Result<(), String>>,
    /// The error that stopped the job before its last entry, if any.
    pub error: Option<ApplyError>,
}

impl ApplyJob {
    /// Applies the entries in order. Stops early after an error, before an entry that the replica
    /// must check first, or when the state machine's `unsaved_bytes` reach the job's limit. In a
    /// database, the entries are one transaction.
    #[must_use]
    pub fn run(self) -> ApplyDone {
        let ApplyJob { mut state, mut entries, level, oversight, trial, max_unsaved_bytes } = self;
        let mut effects = Effects::default();
        if let Some(entry) = trial {
            let result = state.try_upgrade(entry, level);
            let error = result.as_ref().err().cloned();
            let trial = result.ok();
            let outcomes = Vec::new();
            return ApplyDone { state, outcomes, effects, remaining: entries, trial, error };
        }
        let is_admitted = |it: &&Committed| !it.is_refused && !needs_admission(&it.entry);
        let count = entries.iter().take_while(is_admitted).count();
        let outcomes = Vec::with_capacity(count);
        let mut batch = Progress {
            entries: &entries.make_contiguous()[..count],
            level,
            max_unsaved_bytes,
            outcomes,
        };
        let error = state.apply_batch(&mut batch, &oversight, &mut effects).err();
        let outcomes = batch.outcomes;
        entries.drain(..outcomes.len());
        ApplyDone { state, outcomes, effects, remaining: entries, trial: None, error }
    }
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

/// The entries of a job, and the outcomes of those that have been applied.
struct Progress<'a> {
    entries: &'a [Committed],
    level: FeatureLevel,
    max_unsaved_bytes: u64,
    outcomes: Vec<Outcome>,
}

/// The reason why an executor has stopped without an error.
#[derive(PartialEq, Eq)]
enum Stop {
    Finished,
    NeedsTransaction,
}

impl Progress<'_> {
    fn apply(
        &mut self,
        mut executor: Executor<'_>,
        effects: &mut Effects,
    ) -> Result<Stop, ApplyError> {
        while let Some(committed) = self.entries.get(self.outcomes.len()) {
            let decoded = decode(executor.machine_type, &committed.entry, self.level)?;
            if needs_transaction(executor.machine_type, decoded.as_ref())
                && !executor.has_stored(committed.entry.id.index)
                && executor.target.machine().is_some()
            {
                return Ok(Stop::NeedsTransaction);
            }
            // A transaction has the commands of only one level, and so one set of rules.
            let is_last = executor.target.machine().is_none()
                && matches!(decoded, Some((_, Body::Cluster(ClusterCommand::RaiseLevel { .. }))));
            self.outcomes.push(executor.apply(committed, decoded, effects)?);
            let unsaved_bytes = executor.target.machine().map_or(0, |it| it.unsaved_bytes());
            let is_full = executor.database.is_receipt_full() || executor.target.is_full();
            if is_last || is_full || unsaved_bytes >= self.max_unsaved_bytes {
                break;
            }
        }
        Ok(Stop::Finished)
    }
}

impl State {
    /// Applies the next committed entry without a replica, for tools and checkers, and returns the
    /// result of its command, if any. `before` is the configuration in force before the entry.
    ///
    /// # Errors
    ///
    /// Fails if this release cannot execute the entry, or the state machine fails.
    pub fn replay(
        &mut self,
        entry: Entry,
        before: &Configuration,
    ) -> Result<Option<Result<AnyOutput, Failure>>, ApplyError> {
        self.replay_if(entry, before, true)
    }

    /// Applies an entry like [`Self::replay`]. If `is_awaited` is false, no output is returned, and
    /// the state machine may skip the work of producing one.
    pub(crate) fn replay_if(
        &mut self,
        entry: Entry,
        before: &Configuration,
        is_awaited: bool,
    ) -> Result<Option<Result<AnyOutput, Failure>>, ApplyError> {
        let removed = match &entry.payload {
            Payload::Configuration(configuration) => removed_between(before, configuration),
            Payload::Empty | Payload::Command(_) => Vec::new(),
        };
        let mut batch = Progress {
            entries: &[Committed {
                removed,
                is_awaited,
                is_replay: true,
                ..Committed::alone(entry)
            }],
            level: FeatureLevel(self.machine_type().feature_level),
            max_unsaved_bytes: u64::MAX,
            outcomes: Vec::new(),
        };
        self.apply_batch(&mut batch, &Oversight::default(), &mut Effects::default())?;
        Ok(batch.outcomes.pop().expect("the entry was applied").output)
    }

    /// Applies entries, from the first that changes a database on in one transaction.
    fn apply_batch(
        &mut self,
        batch: &mut Progress<'_>,
        oversight: &Oversight,
        effects: &mut Effects,
    ) -> Result<(), ApplyError> {
        let State { machine, cluster, sessions, database, applied_index, .. } = self;
        let machine_type = machine.machine_type();
        let target = Target::Worker(machine);
        let executor = Executor {
            target,
            cluster,
            sessions,
            database,
            applied_index,
            machine_type,
            oversight,
        };
        if batch.apply(executor, effects)? == Stop::Finished {
            return Ok(());
        }
        database.write(machine, |database, transaction| {
            let target = Target::Transaction(transaction);
            let executor = Executor {
                target,
                cluster,
                sessions,
                database,
                applied_index,
                machine_type,
                oversight,
            };
            batch.apply(executor, effects).map(drop)
        })
    }
}
