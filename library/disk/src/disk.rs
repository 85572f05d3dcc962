//! The traits of a disk: one flat directory of files.
//!
//! `RealDisk` implements the traits with system calls, `MemoryDisk` with a sector-level simulation.
//! The traits promise no more than POSIX does. Written data can be read back at once, but survives
//! a power failure only after [`DiskFile::sync`]. The creation, renaming or removal of a file is
//! durable only after [`Disk::sync_directory`].

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Error numbers that are the same on every Unix; the simulated disk uses them too.
pub(crate) mod errno {
    /// An I/O error.
    #[cfg(any(test, feature = "simulated"))]
    pub(crate) const EIO: i32 = 5;
    /// The system has too many open files.
    pub(crate) const ENFILE: i32 = 23;
    /// The process has too many open files.
    pub(crate) const EMFILE: i32 = 24;
    /// The disk is full.
    pub(crate) const ENOSPC: i32 = 28;
}

/// A flat directory of files, without subdirectories.
pub trait Disk {
    /// An open file of this disk.
    type File: DiskFile;

    /// Returns the names of all files, in ascending order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Opens an immutable file so that any thread can read it. The handle stays readable after the
    /// file is removed.
    fn share(&self, name: &str) -> io::Result<Arc<dyn SharedFile>>;
    /// Creates an empty file. Fails if a file of that name exists.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Renames a file, replacing `to` if it exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all creations, renames and removals so far survive a power failure.
    fn sync_directory(&self) -> io::Result<()>;
    /// Returns the free space of the volume in bytes, or `None` if it is unknown or unlimited.
    fn free_bytes(&self) -> Option<u64>;
    /// Returns the path of the file `name`, for error messages. An empty name stands for the
    /// directory itself.
    fn path_of(&self, name: &str) -> PathBuf {
        PathBuf::from(name)
    }
}

/// An open file of a [`Disk`].
pub trait DiskFile {
    /// Returns the length of the file, in bytes.
    fn len_bytes(&self) -> io::Result<u64>;
    /// Reads at `offset` into `buffer`; returns the number of bytes read, 0 at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `data` at `offset`.
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Writes `data` at `offset`, which is the end of the records in a preallocated log file.
    ///
    /// The length of the file must be a multiple of 4 KiB. The rest of the last 4 KiB block that
    /// `data` touches may be overwritten with zeros. This allows direct I/O, which writes whole
    /// blocks.
    fn append_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write_at(offset, data)
    }
    /// Makes the file at least `len_bytes` long. The new part reads as zeros and is allocated on
    /// the disk, so that overwriting it later can neither run out of space nor require a metadata
    /// update.
    fn allocate(&mut self, len_bytes: u64) -> io::Result<()>;
    /// Reserves disk space for the first `len_bytes` of the file, either all of it or none. The
    /// content and length of the file do not change.
    ///
    /// Returns whether the space is guaranteed: `false` if the file system does not support
    /// reservations.
    fn reserve(&mut self, len_bytes: u64) -> io::Result<bool>;
    /// Makes the content, and the length, survive a power failure (`fdatasync`).
    fn sync(&mut self) -> io::Result<()>;
}

/// An immutable file that several threads can read concurrently.
pub trait SharedFile: Debug + Send + Sync {
    /// Fills `buffer` from `offset`, or fails with `UnexpectedEof`.
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Fills `buffer` from `offset` if the bytes are in the page cache. Returns false instead of
    /// waiting for the disk, and on any error.
    fn try_read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> bool;
}

/// A disk that can be copied with all its contents, such as a simulated disk. A value that has
/// files open on the disk can then be copied too, and both copies continue independently.
pub trait ForkedDisk: Disk {
    /// Returns this disk's copy of `file`, which is open on the disk that this disk was copied
    /// from.
    fn counterpart(&self, file: &Self::File) -> Self::File;
}

/// Whether an operation failed for lack of a resource that may become available again: disk space
/// or file descriptors. The operation is safe to retry.
pub fn lacks_space(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(errno::EMFILE | errno::ENFILE)) || is_full(error)
}

/// Whether an operation failed because the disk is full, or a quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    // The error number is checked too, because the standard library maps these numbers to error
    // kinds only on Unix.
    error.raw_os_error() == Some(errno::ENOSPC)
        || matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Reads exactly `buffer.len()` bytes, or fails with `UnexpectedEof`.
pub fn read_exact_at(file: &impl DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        let count = file.read_at(offset + filled as u64, &mut buffer[filled..])?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        filled += count;
    }
    Ok(())
}

/// Whether the disk has a file called `name`.
///
/// # Errors
///
/// Fails if the directory cannot be listed.
pub fn exists<D: Disk>(disk: &D, name: &str) -> io::Result<bool> {
    Ok(disk.list()?.iter().any(|existing| existing == name))
}

/// Removes a file if it exists. Returns whether it existed.
///
/// # Errors
///
/// Fails if the directory cannot be listed, or the file cannot be removed.
pub fn remove_if_exists<D: Disk>(disk: &D, name: &str) -> io::Result<bool> {
    let is_there = exists(disk, name)?;
    if is_there {
        disk.remove(name)?;
    }
    Ok(is_there)
}
