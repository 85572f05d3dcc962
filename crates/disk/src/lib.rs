//! A directory of files, real or simulated.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod disk;
mod error;
#[cfg(any(test, feature = "simulated"))]
mod memory_disk;
#[cfg(unix)]
mod real_disk;
mod replace;
mod room;
mod small_file;

pub use disk::{Disk, DiskFile, ForkedDisk, exists, is_full, lacks_room, read_exact_at, remove_if_there};
pub use error::DiskError;
#[cfg(any(test, feature = "simulated"))]
pub use memory_disk::{Crash, Fault, FaultKind, MemoryDisk, MemoryFile, Operation, SECTOR_BYTES};
#[cfg(unix)]
pub use real_disk::{RealDisk, RealFile};
pub use replace::{TEMPORARY_SUFFIX, clear_leftovers, replace_file};
pub use room::{ROOM_FILE, keep_room, reserve};
pub use small_file::{FrameError, SmallFile, SmallFileError};
