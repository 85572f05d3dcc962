//! Applies the entry that raises the feature level, and undoes it.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tenure_raft::Entry;

use super::executor::{Executor, Target, panic_text};
use super::{ApplyError, Committed, Oversight, decode};
use crate::FeatureLevel;
use crate::machine::{AnyTransaction, Effects, SnapshotReader};
use crate::state::State;

impl State {
    /// Returns whether the migration in `entry` would succeed, and leaves the state as it was.
    /// Fails only if the state cannot be put back.
    pub(super) fn try_upgrade(
        &mut self,
        entry: Entry,
        level: FeatureLevel,
    ) -> Result<Result<(), String>, ApplyError> {
        let machine_type = self.machine_type();
        let decoded = decode(machine_type, &entry, level)?;
        let mut cluster = self.cluster.clone();
        let mut sessions = self.sessions.clone();
        let mut database = self.database.clone();
        let mut applied_index = self.applied_index;
        let apply = move |mut target: Target<'_>| {
            let mut executor = Executor {
                target: target.reborrow(),
                cluster: &mut cluster,
                sessions: &mut sessions,
                database: &mut database,
                applied_index: &mut applied_index,
                machine_type,
                oversight: &Oversight::default(),
            };
            let run = || executor.apply(&Committed::alone(entry), decoded, &mut Effects::default());
            match catch_unwind(AssertUnwindSafe(run)) {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(ApplyError::Upgrade { level, why })) => {
                    Err(format!("the migration to feature level {level} failed: {why}"))
                }
                Ok(Err(error)) => Err(error.to_string()),
                Err(panic) => Err(format!("in a migration, {}", panic_text(&*panic))),
            }
        };
        if machine_type.has_database {
            let mut result = None;
            // The batch's error makes the database roll its transaction back.
            let written = self.machine.write(Box::new(|transaction: &mut dyn AnyTransaction| {
                result = Some(apply(Target::Transaction(transaction)));
                Err(io::Error::other("the migration was only a trial"))
            }));
            let Err(error) = written else {
                let why = "the database has committed a batch that had failed".to_owned();
                return Err(ApplyError::Upgrade { level: level.0, why });
            };
            return Ok(result.unwrap_or_else(|| Err(error.to_string())));
        }
        if let Some(mut copy) = self.machine.fork() {
            return Ok(apply(Target::Worker(&mut copy)));
        }
        let mut saved = Vec::new();
        if let Err(error) = self.save_machine(None, &mut saved) {
            return Ok(Err(format!("the state cannot be saved for a trial: {error}")));
        }
        let result = apply(Target::Worker(&mut self.machine));
        let saved_level = self.feature_level();
        let loaded = self.machine.load(&mut SnapshotReader::new(&mut &saved[..], saved_level));
        loaded.map(|()| result).map_err(|error| ApplyError::Upgrade {
            level: level.0,
            why: format!("the state cannot be loaded after a trial: {error}"),
        })
    }
}
