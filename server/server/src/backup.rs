//! The continuous backup of the key-value store: its settings, and the states that can be recovered
//! from it.

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;

use tempfile::TempDir;
use tenure_backup::{Archive, ArchiveError, Moment, Observer, Plan, Settings, Target};
use tenure_disk::RealDisk;
use tenure_kv::Kv;
use tenure_replica::{Replay, Restore};
use tenure_runtime::StartError;
use tenure_store::{Cursor, Snapshot};

/// A replay moves values to files when it has this much of them in memory.
const MAX_UNSAVED_BYTES: u64 = 128 << 20;

/// Where and how a cluster is backed up.
#[derive(Clone, Debug)]
pub struct BackupConfig {
    /// The bucket, and the keys.
    pub archive: Archive,
    /// The intervals.
    pub settings: Settings,
    /// How much of the log a member keeps until it is uploaded.
    pub max_log_bytes: u64,
}

/// The state right after a revision was written.
pub fn revision_target(revision: i64) -> Target {
    let cursor = |zxid| Cursor { revision, zxid }.into();
    Target::Cursor { first: cursor(0), last: cursor(i64::MAX) }
}

/// A state from an archive. Its large values are in a temporary directory, which is removed with
/// it.
pub struct Recovered {
    replay: Replay<Kv, RealDisk>,
    /// Where it is in the archive.
    pub moment: Moment,
    _directory: TempDir,
}

impl Recovered {
    /// Executes a plan, with temporary files in `work_dir`. Blocks the thread.
    pub async fn replay(
        archive: &Archive,
        mut plan: Plan,
        work_dir: &Path,
        observer: &mut (impl Observer<Kv> + Send),
    ) -> Result<Recovered, ArchiveError> {
        let directory = tempfile::Builder::new().prefix("tenure-replay-").tempdir_in(work_dir);
        let directory = directory.map_err(|source| StartError::File {
            op: "create a directory in",
            path: work_dir.into(),
            source,
        })?;
        let restore = Restore::begin(
            RealDisk::open(directory.path()).map_err(StartError::from)?,
            Kv::default(),
        )?;
        plan.max_unsaved_bytes = MAX_UNSAVED_BYTES;
        let (replay, moment) = archive.replay(&plan, restore, observer).await?;
        Ok(Recovered { replay, moment, _directory: directory })
    }

    /// The keys, leases, users and znodes.
    pub fn state(&self) -> Snapshot {
        self.replay.state().machine().store().snapshot()
    }

    /// Writes it to an empty file as an etcd snapshot, and rewinds that.
    pub fn write_snapshot(&self, file: &mut File) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(1 << 20, &mut *file);
        tenure_etcd::write_snapshot(&self.state(), self.replay.last().term.0, &mut out)?;
        out.flush()?;
        drop(out);
        file.rewind()
    }
}
