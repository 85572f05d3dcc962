//! A write-ahead log for Raft.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod error;
mod format;
mod index;
mod reader;
mod recovery;
mod replay;
mod segments;
mod types;
mod wal;

pub use error::WalError;
pub use format::{FORMAT_VERSION, MAX_BATCH_BYTES};
pub use types::{HardState, Options, Position, Record, Recovered, Run, TornTail};
pub use wal::Wal;
