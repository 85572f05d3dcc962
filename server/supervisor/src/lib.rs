//! Runs a member of a *declared cluster*: the operator declares only the list of members, and the
//! members bootstrap, add, replace and remove each other to match that list (ADR 54).
//!
//! Each process has a supervisor, which runs even while the process has no member. In a loop, the
//! supervisor reads the [`Declaration`], publishes its own status, reads the status of its peers,
//! and takes the one action that the module `decision` derives from them. A supervisor never sends
//! a command to another.
//!
//! This crate does not know about client requests, or about the formats of the log and of backups.
#![forbid(unsafe_code)]
#![warn(missing_docs)]
#![allow(dead_code, unused_imports, reason = "the loop follows")]

mod decision;
mod declaration;
mod error;
mod status;

pub use declaration::{Declaration, DeclaredMember, Recovery, RecoverySource};
pub use error::SupervisorError;
