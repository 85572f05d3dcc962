//! The disk of a member: a directory on the real disk, or a small file system in memory that can be
//! filled.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

/// Enough for the log with its spare segments, and for some checkpoints.
const SMALL_BYTES: u64 = 400 << 20;
const BALLAST_CHUNK_BYTES: usize = 1 << 20;

/// A disk.
#[derive(Debug)]
pub(crate) struct Disk {
    directory: PathBuf,
    is_small: bool,
}

impl Disk {
    /// A directory on the existing disk.
    pub(crate) fn directory(directory: PathBuf) -> io::Result<Disk> {
        fs::create_dir_all(&directory)?;
        Ok(Disk { directory, is_small: false })
    }

    /// A small file system, mounted at this directory.
    pub(crate) fn small(directory: PathBuf) -> io::Result<Disk> {
        fs::create_dir_all(&directory)?;
        let size = std::ffi::CString::new(format!("size={SMALL_BYTES}")).expect("no zero in it");
        mount("tmpfs", &directory, "tmpfs", MountFlags::empty(), size.as_c_str())?;
        Ok(Disk { directory, is_small: true })
    }

    /// Whether it can be filled without affecting other programs.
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

    /// Fills it.
    pub(crate) fn fill(&self) -> io::Result<()> {
        assert!(self.is_small, "only a small disk is filled");
        let mut ballast = File::create(self.ballast())?;
        let mut chunk = vec![0_u8; BALLAST_CHUNK_BYTES];
        // Halves the chunk until not even one byte fits.
        while !chunk.is_empty() {
            match ballast.write(&chunk) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    chunk.truncate(chunk.len() / 2)
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Frees the space again.
    pub(crate) fn free(&self) -> io::Result<()> {
        fs::remove_file(self.ballast())
    }

    fn ballast(&self) -> PathBuf {
        self.directory.join("ballast")
    }

    /// Copies the data from a small disk, which is unmounted at the end, for examination.
    pub(crate) fn keep(&self, to: &Path) -> io::Result<()> {
        if self.is_small { copy(&self.data_dir(), to) } else { Ok(()) }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_small {
            // A lazy unmount: a process that is about to exit may still have files open. The rest
            // goes away with the mount namespace of this program.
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
