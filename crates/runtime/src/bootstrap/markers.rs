//! Files in a data directory that keep a member from bootstrapping the wrong cluster.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tenure_disk::{Disk, FrameError, RealDisk, SmallFile, SmallFileError, replace_file};
use tenure_replica::bootstrap::EMPTY_STATE;
use tenure_replica::data_dir::names::{DISOWNED_FILE, MEMBER_DIR, RESTORED_FILE};

use crate::error::StartError;

const RESTORED: SmallFile = SmallFile { magic: b"TENURERS", version: 1 };

fn failed(op: &'static str, path: PathBuf) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::File { op, path, source }
}

fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    File::open(path.parent().expect("a file is in a directory"))?.sync_all()
}

/// Remembers that a peer knows this member with another data directory. A supervisor restarts a member again and again;
/// it must not found a cluster as soon as that peer is down for a moment.
pub(crate) fn mark_disowned(data_dir: &Path, why: &str) {
    let path = data_dir.join(MEMBER_DIR).join(DISOWNED_FILE);
    if let Err(error) = write_durably(&path, why) {
        tracing::warn!(path = %path.display(), %error, "cannot record that this member must not start again");
    }
}

/// Refuses a directory that was marked by [`mark_disowned`].
pub(crate) fn refuse_disowned(data_dir: &Path) -> Result<(), StartError> {
    let path = data_dir.join(MEMBER_DIR).join(DISOWNED_FILE);
    match fs::read_to_string(&path) {
        Ok(why) => Err(StartError::Disowned { why, path }),
        Err(_) => Ok(()),
    }
}

/// Records the state that the cluster is restored with. To be called before the directory has an identity.
pub(crate) fn mark_restored(disk: &RealDisk, hash: u64) -> Result<(), StartError> {
    let content = RESTORED.encode(&hash.to_le_bytes());
    replace_file(disk, RESTORED_FILE, &content).map_err(failed("write", disk.path_of(RESTORED_FILE)))
}

/// The hash of the state that the cluster began with.
pub(crate) fn initial_state(disk: &RealDisk) -> Result<u64, StartError> {
    let load = || -> io::Result<u64> {
        let Some(body) = RESTORED.load(disk, RESTORED_FILE)? else { return Ok(EMPTY_STATE) };
        let hash = body[..].try_into().map_err(|_| SmallFileError::from(FrameError::Damaged))?;
        Ok(u64::from_le_bytes(hash))
    };
    load().map_err(failed("read", disk.path_of(RESTORED_FILE)))
}
