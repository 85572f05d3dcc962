//! Files that a state machine keeps in its snapshots.

use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use tenure_disk::SharedFile;

use crate::data_dir::DATA_SUFFIX;

/// The id of a data file on this member. Later files have higher ids, and an id is displayed as the
/// file's name.
///
/// A copy on another member has a different id, so a snapshot must refer to a file by its content.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FileId(pub u64);

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{DATA_SUFFIX}", self.0)
    }
}

/// The metadata of a data file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileInfo {
    /// The file's id on this member.
    pub id: FileId,
    /// The version of the state (such as a revision) beyond which the file has no data, as passed
    /// to [`SnapshotFiles::create`].
    pub cursor: u128,
    /// The file's length in bytes.
    pub len_bytes: u64,
    /// Whether a read of the file has failed, or its checksum was wrong.
    ///
    /// A damaged file cannot be sent to other members, and should be replaced. If the machine keeps
    /// it while no voter can serve the repair request,
    /// snapshots are sent without the file.
    pub is_damaged: bool,
}

/// The set of immutable data files that belong to a snapshot.
///
/// Each file is written once, and shared by later snapshots. The member makes the file durable,
/// scrubs it, sends it to followers that lack it, and deletes it when no snapshot lists it.
pub trait SnapshotFiles {
    /// Returns the metadata of all files, ascending by id.
    fn list(&self) -> Vec<FileInfo>;

    /// Opens a file for reading. The handle stays valid after the file is deleted. Reads are not
    /// verified, so the machine needs its own checksums.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened. If permission is denied, the member stops, even if the
    /// machine ignores the error.
    fn open(&self, id: FileId) -> io::Result<Arc<dyn SharedFile>>;

    /// Returns the path of a file, for libraries that open files themselves. The file must not be
    /// modified.
    fn path(&self, id: FileId) -> PathBuf;

    /// Creates a file with the contents that `write` produces, and returns its id.
    ///
    /// The file must contain no data newer than `cursor`, because it is not sent to a follower
    /// whose snapshot has reached that cursor.
    fn create(
        &mut self,
        cursor: u128,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<FileId>;

    /// Removes a file from this snapshot. The file is deleted once no other snapshot lists it.
    fn remove(&mut self, id: FileId);

    /// The number of attempts that have failed for lack of disk space since the last snapshot. Each
    /// retry should write less than the previous attempt.
    fn failed_attempts(&self) -> u32;
}
