//! Files that a state machine keeps in its snapshots.

use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use tenure_disk::SharedFile;

use crate::data_dir::DATA_SUFFIX;

/// Identifies a file on this member; later files have higher ids. A copy on another member has
/// another id, so a snapshot must refer to a file by its content. Displayed as the file's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FileId(pub u64);

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{DATA_SUFFIX}", self.0)
    }
}

/// What is known of a file without reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileInfo {
    /// Its id.
    pub id: FileId,
    /// As given to [`SnapshotFiles::create`].
    pub cursor: u128,
    /// Its length.
    pub len_bytes: u64,
    /// A read has failed, or its checksum was wrong. It cannot be sent to other members, and should
    /// be replaced. If it is kept while no voter can serve the machine's [repair
    /// request](crate::capability::Repair::repair_request), snapshots are sent without it.
    pub is_damaged: bool,
}

/// The immutable files of a snapshot. Each is written once and shared by the following snapshots;
/// the member makes it durable, scrubs it, sends it to followers that lack it, and deletes it when
/// no snapshot lists it.
pub trait SnapshotFiles {
    /// The files, in the order of their ids.
    fn list(&self) -> Vec<FileInfo>;

    /// Opens a file. The handle stays valid after the file is deleted. Reads are not verified: the
    /// machine needs checksums of its own. If permission is denied, the member stops, whatever the
    /// machine does with the error.
    fn open(&self, id: FileId) -> io::Result<Arc<dyn SharedFile>>;

    /// Its path, for libraries that open files themselves. They must not change it.
    fn path(&self, id: FileId) -> PathBuf;

    /// Adds a file with what `write` writes. It must contain nothing that a state at `cursor`
    /// lacks: a follower whose snapshot has reached that
    /// [cursor](crate::capability::Incremental::cursor) is not sent it.
    fn create(
        &mut self,
        cursor: u128,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<FileId>;

    /// Leaves a file out of this snapshot.
    fn remove(&mut self, id: FileId);

    /// How many attempts have failed for lack of disk space since the last snapshot. Each should
    /// write less than the one before.
    fn failed_attempts(&self) -> u32;
}
