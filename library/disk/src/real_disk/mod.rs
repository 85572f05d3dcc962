//! A directory in the real file system. No other part of this crate does real I/O.
//!
//! In addition to the plain operations, `RealDisk` locks the directory against a second process,
//! and its allocations really reserve disk space. Appends to the log use [direct I/O](direct_io).
//! io_uring is not used, because container runtimes forbid it.
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the one place where files are files"
)]

mod direct_io;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FallocateFlags, FlockOperation, fallocate, flock, statvfs};
#[cfg(target_os = "linux")]
use rustix::fs::{IFlags, fstatvfs, ioctl_getflags, ioctl_setflags};
use rustix::io::{Errno, retry_on_intr};

use self::direct_io::DirectIo;
use crate::disk::{Disk, DiskFile, SharedFile};
use crate::error::DiskError;

/// The file whose lock shows that a process is using the directory.
const LOCK_FILE: &str = "lock";
/// The unit of `st_blocks`, in which `stat` reports the disk space of a file.
const STAT_BLOCK_BYTES: u64 = 512;

/// A directory that is locked for exclusive use by this process.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    /// The directory itself, kept open so that a sync needs no free file descriptor.
    directory: Option<File>,
    /// The device and the inode of the directory, which `path` must continue to name.
    inode: (u64, u64),
    /// The id of the user who owns the directory.
    owner: u32,
    _lock: Lock,
    uses_direct_io: bool,
}

/// The lock file, kept open to hold the lock. The kernel releases the lock when the process exits.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread is starting shares the descriptor
        // until it executes its program.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

impl RealDisk {
    /// Opens and locks a directory, creating it with owner-only permissions if it does not exist.
    ///
    /// # Errors
    ///
    /// [`DiskError::InUse`] if another process holds the lock, and [`DiskError::Io`] if a system
    /// call fails.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, DiskError> {
        let path = path.into();
        let io = |op| {
            let path = path.clone();
            move |source| DiskError::Io { op, path, source }
        };
        create_directory(&path)?;
        let directory = File::open(&path).map_err(io("open"))?;
        let metadata = directory.metadata().map_err(io("open"))?;
        let inode = (metadata.dev(), metadata.ino());
        let owner = metadata.uid();
        let directory = Some(directory);
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(path.join(LOCK_FILE))
            .map_err(io("open the lock file of"))?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                Ok(Self { path, directory, inode, owner, _lock: Lock(lock), uses_direct_io: false })
            }
            Err(Errno::WOULDBLOCK) => Err(DiskError::InUse { path }),
            Err(errno) => Err(io("lock")(errno.into())),
        }
    }
}

impl RealDisk {
    /// Like [`open`](Self::open), but for a write-ahead log, whose files are repeatedly overwritten
    /// in place and seldom read. Appends use direct I/O where it is supported.
    ///
    /// A copy-on-write file system (btrfs) would allocate new space for each write, so that
    /// preallocation would guarantee nothing. On Linux the directory therefore gets the `NOCOW`
    /// attribute. That also disables the file system's checksums, but the log's records have their
    /// own. File systems that always overwrite in place ignore the attribute.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::open`].
    pub fn open_for_log(path: impl Into<PathBuf>) -> Result<Self, DiskError> {
        let disk = Self { uses_direct_io: true, ..Self::open(path)? };
        #[cfg(target_os = "linux")]
        if let Some(directory) = &disk.directory
            && let Ok(flags) = ioctl_getflags(directory)
            && !flags.contains(IFlags::NOCOW)
        {
            let _ = ioctl_setflags(directory, flags | IFlags::NOCOW);
        }
        Ok(disk)
    }

    /// Closes the directory's file descriptor, for a process with hundreds of directories. Each
    /// sync of the directory then opens it again. The lock is still held.
    #[must_use]
    pub fn without_directory_handle(self) -> Self {
        Self { directory: None, ..self }
    }

    /// Returns the path of a file that may be changed. Fails if another directory, such as
    /// a restored one, has taken the place of the locked one: its files are not ours.
    fn path_to_change(&self, name: &str) -> io::Result<PathBuf> {
        let metadata = fs::metadata(&self.path)?;
        if (metadata.dev(), metadata.ino()) != self.inode {
            return Err(io::Error::other("the directory was replaced while it was in use"));
        }
        Ok(self.path.join(name))
    }
}

/// The errors of a sync which show that we have not created anything in that directory: we may not
/// read it, or its file system is read-only. SquashFS has no sync, and returns `EINVAL`.
const FOREIGN_PARENT: [io::ErrorKind; 3] = [
    io::ErrorKind::PermissionDenied,
    io::ErrorKind::ReadOnlyFilesystem,
    io::ErrorKind::InvalidInput,
];

/// Creates a directory and its missing parents, and makes each of them durable in its parent.
fn create_directory(path: &Path) -> Result<(), DiskError> {
    let parent = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        Some(_) | None => Path::new("."),
    };
    let io = |op, path: &Path| {
        let path = path.to_owned();
        move |source| DiskError::Io { op, path, source }
    };
    let sync_parent = || File::open(parent)?.sync_all();
    if path.is_dir() {
        // An earlier process may have created the directory, and crashed before this sync.
        return match sync_parent() {
            Err(error) if FOREIGN_PARENT.contains(&error.kind()) => Ok(()),
            synced => synced.map_err(io("sync the directory", parent)),
        };
    }
    create_directory(parent)?;
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(io("create", path)(error));
        }
        Ok(()) | Err(_) => {}
    }
    sync_parent().map_err(io("sync the directory", parent))
}

impl Disk for RealDisk {
    type File = RealFile;

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            // Subdirectories and links to directories are ignored. Any other symbolic link stands
            // for a file that an operator has moved elsewhere: ignoring it would lose its content.
            let is_directory = kind.is_dir() || kind.is_symlink() && entry.path().is_dir();
            // Files without a UTF-8 name are not ours.
            if !is_directory
                && let Ok(name) = entry.file_name().into_string()
                && name != LOCK_FILE
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        let file = OpenOptions::new().read(true).write(true).open(self.path_to_change(name)?)?;
        Ok(RealFile { file, direct: DirectIo::new(self.uses_direct_io) })
    }

    fn share(&self, name: &str) -> io::Result<Arc<dyn SharedFile>> {
        Ok(Arc::new(ReadOnlyFile { file: File::open(self.path.join(name))? }))
    }

    fn create(&self, name: &str) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);
        let file = options.open(self.path_to_change(name)?)?;
        // If root runs a service's member once, the service must still be able to use the files.
        // Only root may give a file away, and some file systems refuse even that.
        if file.metadata()?.uid() != self.owner {
            let _ = fchown(&file, Some(self.owner), None);
        }
        Ok(RealFile { file, direct: DirectIo::new(self.uses_direct_io) })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path_to_change(from)?, self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path_to_change(name)?)
    }

    fn sync_directory(&self) -> io::Result<()> {
        match &self.directory {
            Some(directory) => directory.sync_all(),
            None => File::open(&self.path)?.sync_all(),
        }
    }

    fn free_bytes(&self) -> Option<u64> {
        let volume = statvfs(&self.path).ok().filter(|volume| volume.f_blocks > 0)?;
        Some(volume.f_bavail.saturating_mul(volume.f_frsize))
    }

    fn path_of(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.path.clone() } else { self.path.join(name) }
    }
}

/// An open file of a [`RealDisk`].
#[derive(Debug)]
pub struct RealFile {
    file: File,
    direct: DirectIo,
}

impl RealFile {
    /// The disk space that is allocated to the file, including space beyond its end.
    ///
    /// Used to ignore a spurious `ENOSPC`: on a full disk, a file system may fail `fallocate` even
    /// though the file already has the requested space.
    fn held_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.blocks().saturating_mul(STAT_BLOCK_BYTES))
    }
}

#[derive(Debug)]
struct ReadOnlyFile {
    file: File,
}

impl SharedFile for ReadOnlyFile {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    #[cfg(target_os = "linux")]
    fn try_read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let len = buffer.len();
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        rustix::io::preadv2(&self.file, &mut [io::IoSliceMut::new(buffer)], offset, flags)
            == Ok(len)
    }

    #[cfg(not(target_os = "linux"))]
    fn try_read_exact_at(&self, _: u64, _: &mut [u8]) -> bool {
        false
    }
}

impl DiskFile for RealFile {
    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.direct.buffered(&self.file)?.read_at(buffer, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                done => return done,
            }
        }
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.direct.write_buffered(&self.file, offset, data)
    }

    fn append_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.direct.append(&self.file, offset, data)
    }

    fn allocate(&mut self, len_bytes: u64) -> io::Result<()> {
        let filled_bytes = self.len_bytes()?;
        if filled_bytes >= len_bytes {
            return Ok(());
        }
        let missing_bytes = len_bytes - filled_bytes;
        let reserve =
            || fallocate(&self.file, FallocateFlags::empty(), filled_bytes, missing_bytes);
        // An interruption by a signal is not a disk error.
        match retry_on_intr(reserve) {
            // If a file system cannot reserve space, writing zeros below allocates it.
            Ok(()) | Err(Errno::OPNOTSUPP) => {}
            Err(Errno::NOSPC) if self.held_bytes()? >= len_bytes => {}
            Err(errno) => return Err(errno.into()),
        }
        // The first write to a reserved block changes metadata, and causes a journal commit in the
        // next fdatasync. Write every block now, while no request is waiting.
        self.direct.write_zeros(&self.file, filled_bytes..len_bytes)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&mut self, len_bytes: u64) -> io::Result<bool> {
        // Some file systems allocate all free space before they report that it is not enough, which
        // makes other writers fail in the meantime. Check the free space first.
        let volume = fstatvfs(&self.file)?;
        let held_bytes = self.held_bytes()?;
        let free_bytes = volume.f_bavail.saturating_mul(volume.f_frsize);
        if volume.f_blocks > 0 && free_bytes < len_bytes.saturating_sub(held_bytes) {
            return Err(Errno::NOSPC.into());
        }
        let reserve = || fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, len_bytes);
        // An interruption by a signal is not a disk error.
        match retry_on_intr(reserve) {
            Ok(()) => Ok(true),
            Err(Errno::NOSPC) if held_bytes >= len_bytes => Ok(true),
            Err(Errno::OPNOTSUPP) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Only Linux's `fallocate` can leave the length of the file unchanged.
    #[cfg(not(target_os = "linux"))]
    fn reserve(&mut self, _: u64) -> io::Result<bool> {
        Ok(false)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_ends_with_its_holder_although_a_child_shares_the_descriptor() {
        let directory = tempfile::tempdir().expect("a directory");
        let RealDisk { _lock: lock, .. } = RealDisk::open(directory.path()).expect("it is free");
        let _inherited = lock.0.try_clone().expect("a descriptor");
        drop(lock);
        RealDisk::open(directory.path()).expect("it is free again");
    }
}
