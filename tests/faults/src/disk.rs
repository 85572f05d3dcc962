//! The disk of a member: a file system that can lose power, if this machine permits that. Otherwise
//! it is a small file system in memory, or a directory on the real disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::volatile::VolatileDisk;

/// The size of a disk that is used for disk-full faults: enough for the log with its spare
/// segments, and for some checkpoints.
const SMALL_BYTES: u64 = 400 << 20;
/// The size of any other disk that can lose power. Its image is sparse.
const LARGE_BYTES: u64 = 4 << 30;
const BALLAST_CHUNK_BYTES: usize = 1 << 20;

/// The disk of a member, or of the backup.
#[derive(Debug)]
pub(crate) struct Disk {
    pub(crate) directory: PathBuf,
    is_small: bool,
    /// The file system, if it can lose power.
    pub(crate) volatile: Option<Arc<VolatileDisk>>,
}

impl Disk {
    /// Creates a plain directory on the machine's disk.
    pub(crate) fn directory(directory: PathBuf) -> io::Result<Disk> {
        fs::create_dir_all(&directory)?;
        Ok(Disk { directory, is_small: false, volatile: None })
    }

    /// Mounts a small tmpfs at `directory`.
    pub(crate) fn tmpfs(directory: PathBuf) -> io::Result<Disk> {
        fs::create_dir_all(&directory)?;
        let size = std::ffi::CString::new(format!("size={SMALL_BYTES}")).expect("no zero in it");
        mount("tmpfs", &directory, "tmpfs", MountFlags::empty(), size.as_c_str())?;
        Ok(Disk { directory, is_small: true, volatile: None })
    }

    /// Mounts a file system that can lose power at `directory`.
    pub(crate) fn volatile(directory: PathBuf, is_small: bool) -> io::Result<Disk> {
        let disk = VolatileDisk::new(&directory, if is_small { SMALL_BYTES } else { LARGE_BYTES })?;
        Ok(Disk { directory, is_small, volatile: Some(Arc::new(disk)) })
    }

    /// Whether the disk can be filled without affecting other programs.
    pub(crate) fn is_small(&self) -> bool {
        self.is_small
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Removes the member's data.
    pub(crate) fn wipe(&self) -> io::Result<()> {
        fs::remove_dir_all(self.data_dir())
    }

    /// Fills the disk with a ballast file. The disk must be small.
    pub(crate) fn fill(&self) -> io::Result<()> {
        assert!(self.is_small, "only a small disk is filled");
        let mut ballast = File::create(self.ballast())?;
        let mut chunk = vec![0_u8; BALLAST_CHUNK_BYTES];
        // Halves the chunk until not even one byte fits.
        while !chunk.is_empty() {
            match ballast.write(&chunk) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    chunk.truncate(chunk.len() / 2);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Deletes the ballast file that `fill` wrote.
    pub(crate) fn free(&self) -> io::Result<()> {
        fs::remove_file(self.ballast())
    }

    fn ballast(&self) -> PathBuf {
        self.directory.join("ballast")
    }

    /// Copies the disk's files to `to` for later examination, if they are lost when the run ends.
    pub(crate) fn keep(&self, to: &Path) -> io::Result<()> {
        if self.is_small || self.volatile.is_some() { copy(&self.directory, to) } else { Ok(()) }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_small && self.volatile.is_none() {
            // Unmounts lazily, because a process that is about to exit may still have files open.
            // If that fails, the mount disappears with this program's mount namespace.
            let _ = unmount(&self.directory, UnmountFlags::DETACH);
        }
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
