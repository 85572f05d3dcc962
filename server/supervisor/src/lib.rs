//! Runs a member of a *declared cluster*: the operator declares only the list of members, and the
//! members bootstrap, add, replace and remove each other to match that list
//! (docs/internals/design/identity.md).
//!
//! Each process has a supervisor, which runs even while the process has no member. In a loop, the
//! supervisor reads the [`Declaration`], publishes its own status, reads the status of its peers,
//! and takes the one action that the module `decision` derives from them. A supervisor never sends
//! a command to another.
//!
//! This crate does not know about client requests, or about the formats of the log and of backups.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod decision;
mod declaration;
mod error;
mod http;
mod invariants;
mod kubernetes;
mod member;
mod platform;
mod ports;
mod status;
mod supervisor;
mod volume;

pub use declaration::{Declaration, DeclaredMember, Recovery, RecoverySource};
pub use error::SupervisorError;
pub use kubernetes::StatefulSet;
pub use platform::{LocalFuture, Platform};
pub use supervisor::{Options, supervise};
