//! The recovery of states from the key-value store's continuous backup.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use tempfile::TempDir;
use tenure_backup::{ContinuousBackup, ContinuousBackupError, Moment, Observer, Plan, Target};
use tenure_disk::RealDisk;
use tenure_kv::Kv;
use tenure_replica::{Replay, Restore};
use tenure_runtime::StartError;
use tenure_store::{Cursor, Snapshot};

use crate::config::{Config, imitates_next_release};
use crate::error::ServeError;
use crate::restore::{Keep, restore_replayed};

/// While a backup is replayed, large values are moved from memory to files whenever they add up to
/// this many bytes.
const MAX_UNSAVED_BYTES: u64 = 128 << 20;

/// Returns the restore target for the state right after `revision` was written.
pub fn revision_target(revision: i64) -> Target {
    let cursor = |zxid| Cursor { revision, zxid }.into();
    Target::Cursor { first: cursor(0), last: cursor(i64::MAX) }
}

/// A state that was recovered from a backup. Its large values are in a temporary directory, which
/// is removed when the state is dropped.
pub struct ReplayedState {
    replay: Replay<RealDisk>,
    /// The restore point that identifies this state in the backup, and a time at which the cluster
    /// had this state.
    pub moment: Moment,
    _directory: TempDir,
}

impl ReplayedState {
    /// Recovers a state by replaying the snapshot and the log entries that `plan` selects from
    /// `archive`, with temporary files in `work_dir`. This blocks the thread.
    ///
    /// # Errors
    ///
    /// Fails if the backup cannot be read or replayed, or if the temporary files cannot be written.
    pub async fn replay(
        archive: &ContinuousBackup,
        mut plan: Plan,
        work_dir: &Path,
        observer: &mut (impl Observer<Kv> + Send),
    ) -> Result<ReplayedState, ContinuousBackupError> {
        let directory = tempfile::Builder::new().prefix("tenure-replay-").tempdir_in(work_dir);
        let directory = directory.map_err(|source| StartError::File {
            op: "create a directory in",
            path: work_dir.into(),
            source,
        })?;
        let restore = Restore::begin(
            RealDisk::open(directory.path()).map_err(StartError::from)?,
            Kv::default().into(),
        )?
        .imitating_next_release(imitates_next_release());
        plan.max_unsaved_bytes = MAX_UNSAVED_BYTES;
        let (replay, moment) = archive.replay(&plan, restore, observer).await?;
        Ok(ReplayedState { replay, moment, _directory: directory })
    }

    /// Returns a snapshot of the recovered keys, leases, users and znodes.
    pub fn state(&self) -> Snapshot {
        self.replay.state().machine::<Kv>().store().snapshot()
    }

    /// Creates the data directory of a new member with this state.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`restore_replayed`].
    pub async fn restore(self, config: &Config, keep: Keep) -> Result<(), ServeError> {
        let state = self.state();
        let keys = self.replay.state().saved_keys();
        let term = self.replay.last().term;
        // This frees memory. The temporary directory stays until its values are copied.
        drop(self.replay);
        restore_replayed(config, state, keys, term, keep).await
    }

    /// Writes the state to the empty `file` as an etcd snapshot.
    ///
    /// # Errors
    ///
    /// Fails if a value cannot be read, or if the file cannot be written.
    pub fn write_snapshot(&self, file: &mut File) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(1 << 20, file);
        let keys = self.replay.state().saved_keys();
        tenure_etcd::write_snapshot(&self.state(), keys, self.replay.last().term.0, &mut out)?;
        out.flush()
    }
}
