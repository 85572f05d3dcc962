//! Migration from etcd and back (ADR 41).
//!
//! A member continues etcd's log, with the same indexes and terms. From the bottom up:
//!
//! - `format`: etcd's WAL, snapshot files, member records and peer messages.
//! - `translate`: etcd's entries as ours, and our proposals as etcd's.
//! - `directory`: takes over a data directory, and exports one.
//! - `bridge`: a replica among etcd's members, without I/O. It decides when to switch to Tenure's
//!   protocol.
//! - `peers`: etcd's peer protocol over HTTP.
//!
//! Only the server's wiring and the command line know this crate.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod bridge;
mod directory;
mod error;
pub mod format;
mod peers;
pub mod translate;

pub use directory::check::{Report, check};
pub use directory::export::{Exported, export};
pub use directory::layout::Layout;
pub use directory::take_over::{EtcdLock, finish_snapshot};
pub use error::MigrateError;
pub use peers::join::{join, take_over};
pub use peers::streams::next_message;
pub use peers::{Migration, Settings};
