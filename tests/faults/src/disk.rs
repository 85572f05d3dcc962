//! The disk of a member: a directory on the real disk, or a small file system in memory that can be
//! filled.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

/// The size of the tmpfs that is used for disk-full faults: enough for the log with its spare
/// segments, and for some checkpoints.
const SMALL_BYTES: u64 = 400 << 20;
const BALLAST_CHUNK_BYTES: usize = 1 << 20;

/// A member's disk: a plain directory, or a small tmpfs.
#[derive(Debug)]
pub(crate) struct Disk {
    directory: PathBuf,
    is_small: bool,
}

impl Disk {
    /// Creates a plain directory on the machine's disk.
    pub(crate) fn directory(directory: PathBuf) -> io::Result<Disk> {
        fs::create_dir_all(&directory)?;
        Ok(Disk { directory, is_small: false })
    }

    /// Mounts a small tmpfs at `directory`.
    pub(crate) fn small(directory: PathBuf) -> io::Result<Disk> {
        fs::create_dir_all(&directory)?;
        let size = std::ffi::CString::new(format!("size={SMALL_BYTES}")).expect("no zero in it");
        mount("tmpfs", &directory, "tmpfs", MountFlags::empty(), size.as_c_str())?;
        Ok(Disk { directory, is_small: true })
    }

    /// Whether the disk is a small tmpfs, which can be filled without affecting other programs.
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

    /// Fills the disk with a ballast file. The disk must be a small tmpfs.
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

    /// Copies the member's data to `to` for later examination, if the disk is a tmpfs, whose
    /// contents are lost when the run ends.
    pub(crate) fn keep(&self, to: &Path) -> io::Result<()> {
        if self.is_small { copy(&self.data_dir(), to) } else { Ok(()) }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_small {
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
