//! Migration from etcd and back (`docs/internals/design/migration.md`).
//!
//! A Tenure member continues etcd's log, with the same indexes and terms. The modules, from the
//! bottom up:
//!
//! - `format`: etcd's WAL, snapshot files, member records and peer messages.
//! - `translate`: converts etcd's entries to Tenure's, and Tenure's proposals to etcd's requests.
//! - `directory`: takes over an etcd data directory, and exports a member to such a directory.
//! - `bridge`: lets a replica take part in an etcd cluster, and decides when to switch to Tenure's
//!   protocol. It does no I/O.
//! - `peers`: etcd's peer protocol over HTTP.
//!
//! Only the server's wiring and the command line depend on this crate.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod bridge;
mod directory;
mod error;
pub mod format;
mod peers;
pub mod translate;

pub use directory::check::{Report, check};
pub use directory::export::{ExportReport, export};
pub use directory::layout::Layout;
pub use directory::loss::Loss;
pub use directory::take_over::{EtcdLock, finish_snapshot};
pub use error::MigrateError;
pub use peers::join::{join, take_over};
pub use peers::streams::next_message;
pub use peers::{Migration, Settings};
