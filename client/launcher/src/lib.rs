//! Starts clusters whose members are child processes, for `tenure dev`, benchmarks and tests.
//! Scripts use `tests/harness` instead.
//!
//! [`Ports`] lays out the members. A [`Cluster`] builds their command lines, and each [`Member`]
//! owns its [`Process`], which is killed on drop. [`wait_until`] waits for readiness, or for any
//! other condition, and fails as soon as a member exits.
//!
//! Only etcd's flags are used, so the server can be Tenure or etcd. The launcher has no client:
//! the caller decides what a ready member must be able to do.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod cluster;
mod error;
mod free_ports;
mod member;
mod ports;
mod process;
mod wait;

pub use rustix::process::Signal;

pub use self::cluster::Cluster;
pub use self::error::Error;
pub use self::free_ports::free_ports;
pub use self::member::{AsMember, Member};
pub use self::ports::Ports;
pub use self::process::{Process, command, own_program, sibling_program};
pub use self::wait::{unless_exited, wait_until};

/// The polling interval of all waits.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);
