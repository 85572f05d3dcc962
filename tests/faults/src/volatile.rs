//! A disk with a volatile write cache, whose power can be cut.
//!
//! The member's ext4 is an image file on a second, outer ext4. The page cache of the outer file
//! system is the disk's write cache: only a flush of the member's disk syncs the image. Shutting
//! down the outer file system discards that cache.
//!
//! Shutting down the member's own file system would not be enough. The log is written with direct
//! I/O, which would survive even without a sync.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::mount::{UnmountFlags, unmount};

const BLOCK_BYTES: usize = 4096;
/// The space that the outer file system needs besides the image.
const OVERHEAD_BYTES: u64 = 256 << 20;
/// Maximum time until the kernel has released a loop device.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);

/// Two nested file systems. All methods block, and need root.
#[derive(Debug)]
pub(crate) struct VolatileDisk {
    /// The mount point of the member's file system.
    inner: PathBuf,
    /// The mount point of the file system that contains the image of the member's.
    outer: PathBuf,
}

impl VolatileDisk {
    /// Creates a file system of `bytes`, and mounts it at `directory`.
    pub(crate) fn new(directory: &Path, bytes: u64) -> io::Result<VolatileDisk> {
        let disk =
            VolatileDisk { inner: directory.to_owned(), outer: directory.with_extension("outer") };
        fs::create_dir_all(&disk.inner)?;
        fs::create_dir_all(&disk.outer)?;
        format(&disk.outer_image(), bytes + OVERHEAD_BYTES)?;
        mount(&disk.outer_image(), &disk.outer)?;
        format(&disk.inner_image(), bytes)?;
        rustix::fs::syncfs(File::open(&disk.outer)?)?;
        mount(&disk.inner_image(), &disk.inner)?;
        disk.check_loses_data()?;
        Ok(disk)
    }

    /// Discards everything that has not been flushed, and fails all further I/O.
    pub(crate) fn cut_power(&self) -> io::Result<()> {
        if fs::metadata(&self.outer)?.dev() == fs::metadata(self.outer.join(".."))?.dev() {
            return Err(io::Error::other("the outer file system is not mounted"));
        }
        // ext4 has the same ioctl as XFS. Without `-f`, it does not commit the journal.
        run(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(&self.outer))
    }

    /// Mounts both file systems again, which replays their journals. No file may be open.
    pub(crate) fn restore_power(&self) -> io::Result<()> {
        unmount_when_released(&self.inner)?;
        unmount_when_released(&self.outer)?;
        mount(&self.outer_image(), &self.outer)?;
        mount(&self.inner_image(), &self.inner)
    }

    /// Fails unless a power cut on this machine keeps a synced block, and loses a direct write that
    /// has overwritten it.
    fn check_loses_data(&self) -> io::Result<()> {
        let path = self.inner.join("probe");
        fs::write(&path, [1; BLOCK_BYTES])?;
        File::open(&path)?.sync_all()?;
        let buffer = [2; 2 * BLOCK_BYTES];
        let aligned = &buffer[buffer.as_ptr().align_offset(BLOCK_BYTES)..][..BLOCK_BYTES];
        let direct = rustix::fs::open(&path, OFlags::WRONLY | OFlags::DIRECT, Mode::empty())?;
        File::from(direct).write_all(aligned)?;
        self.cut_power()?;
        self.restore_power()?;
        if fs::read(&path)? != [1; BLOCK_BYTES] {
            return Err(io::Error::other("a power cut does not work as expected"));
        }
        Ok(())
    }

    fn outer_image(&self) -> PathBuf {
        self.inner.with_extension("image")
    }

    fn inner_image(&self) -> PathBuf {
        self.outer.join("image")
    }
}

impl Drop for VolatileDisk {
    fn drop(&mut self) {
        // If this fails, the mounts disappear with this program's mount namespace.
        let _ = unmount(&self.inner, UnmountFlags::DETACH);
        let _ = unmount(&self.outer, UnmountFlags::DETACH);
    }
}

fn format(image: &Path, bytes: u64) -> io::Result<()> {
    File::create(image)?.set_len(bytes)?;
    // No thread initializes the tables later: its flushes would make unsynced data durable.
    let options = ["-q", "-m0", "-b4096", "-N16384", "-E", "lazy_itable_init=0,lazy_journal_init"];
    run(Command::new("mkfs.ext4").args(options).arg(image))
}

fn mount(image: &Path, directory: &Path) -> io::Result<()> {
    run(Command::new("mount").args(["-t", "ext4", "-o", "loop"]).arg(image).arg(directory))
}

fn unmount_when_released(directory: &Path) -> io::Result<()> {
    let began = Instant::now();
    loop {
        match unmount(directory, UnmountFlags::empty()) {
            Err(rustix::io::Errno::BUSY) if began.elapsed() < RELEASE_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(2));
            }
            result => return Ok(result?),
        }
    }
}

fn run(command: &mut Command) -> io::Result<()> {
    let why = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("{command:?}: {why}")))
}
