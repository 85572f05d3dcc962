//! A directory of files, real or simulated.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

#[cfg(all(unix, feature = "simulated"))]
mod any_disk;
mod disk;
mod error;
#[cfg(any(test, feature = "simulated"))]
mod memory_disk;
#[cfg(unix)]
mod real_disk;
mod replace;
mod small_file;
mod space;

#[cfg(all(unix, feature = "simulated"))]
pub use any_disk::{AnyDisk, AnyFile};
pub use disk::{
    Disk, DiskFile, ForkedDisk, SharedFile, exists, is_full, lacks_space, read_exact_at,
    remove_if_exists,
};
pub use error::DiskError;
#[cfg(any(test, feature = "simulated"))]
pub use memory_disk::{Crash, Fault, FaultKind, MemoryDisk, MemoryFile, Operation, SECTOR_BYTES};
#[cfg(unix)]
pub use real_disk::{RealDisk, RealFile};
pub use replace::{TEMPORARY_SUFFIX, clear_leftovers, replace_file};
pub use small_file::{FrameError, SmallFile, SmallFileError};
pub use space::{SPACE_FILE, keep_space, reserve};
