//! A disk that is either real or simulated, chosen at run time.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, SharedFile};
use crate::memory_disk::{MemoryDisk, MemoryFile};
use crate::real_disk::{RealDisk, RealFile};

/// A real or a simulated directory.
pub enum AnyDisk {
    /// Backed by the file system.
    Real(RealDisk),
    /// Simulated in memory.
    Memory(MemoryDisk),
}

/// An open file of an [`AnyDisk`].
pub enum AnyFile {
    /// Backed by the file system.
    Real(RealFile),
    /// Simulated in memory.
    Memory(MemoryFile),
}

macro_rules! forward {
    ($value:expr, $inner:ident => $call:expr) => {
        match $value {
            Self::Real($inner) => $call,
            Self::Memory($inner) => $call,
        }
    };
}

impl Disk for AnyDisk {
    type File = AnyFile;

    fn list(&self) -> io::Result<Vec<String>> {
        forward!(self, disk => disk.list())
    }

    fn open(&self, name: &str) -> io::Result<AnyFile> {
        match self {
            Self::Real(disk) => Disk::open(disk, name).map(AnyFile::Real),
            Self::Memory(disk) => disk.open(name).map(AnyFile::Memory),
        }
    }

    fn share(&self, name: &str) -> io::Result<Arc<dyn SharedFile>> {
        forward!(self, disk => disk.share(name))
    }

    fn create(&self, name: &str) -> io::Result<AnyFile> {
        match self {
            Self::Real(disk) => disk.create(name).map(AnyFile::Real),
            Self::Memory(disk) => disk.create(name).map(AnyFile::Memory),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        forward!(self, disk => disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        forward!(self, disk => disk.remove(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        forward!(self, disk => disk.sync_directory())
    }

    fn free_bytes(&self) -> Option<u64> {
        forward!(self, disk => disk.free_bytes())
    }

    fn path_of(&self, name: &str) -> PathBuf {
        forward!(self, disk => disk.path_of(name))
    }
}

impl DiskFile for AnyFile {
    fn len_bytes(&self) -> io::Result<u64> {
        forward!(self, file => file.len_bytes())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        forward!(self, file => file.read_at(offset, buffer))
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        forward!(self, file => file.write_at(offset, data))
    }

    fn append_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        forward!(self, file => file.append_at(offset, data))
    }

    fn allocate(&mut self, len_bytes: u64) -> io::Result<()> {
        forward!(self, file => file.allocate(len_bytes))
    }

    fn reserve(&mut self, len_bytes: u64) -> io::Result<bool> {
        forward!(self, file => file.reserve(len_bytes))
    }

    fn sync(&mut self) -> io::Result<()> {
        forward!(self, file => file.sync())
    }
}
