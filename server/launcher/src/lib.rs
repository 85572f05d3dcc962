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

use std::ffi::OsString;
use std::path::Path;

pub use rustix::process::Signal;

pub use self::cluster::Cluster;
pub use self::error::Error;
pub use self::free_ports::free_ports;
pub use self::member::{AsMember, Member};
pub use self::ports::Ports;
pub use self::process::{Process, command, own_program};
pub use self::wait::{unless_exited, wait_until};

/// The polling interval of all waits.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);

/// Returns the flags that set a member's name, data directory and URLs. A caller can override any
/// of them by appending the same flag again.
pub fn member_flags(
    name: &str,
    data_dir: &Path,
    client_url: &str,
    peer_url: &str,
) -> Vec<OsString> {
    let mut flags = vec!["--name".into(), name.into(), "--data-dir".into(), data_dir.into()];
    for (flag, url) in [
        ("--listen-client-urls", client_url),
        ("--advertise-client-urls", client_url),
        ("--listen-peer-urls", peer_url),
        ("--initial-advertise-peer-urls", peer_url),
    ] {
        flags.extend([flag.into(), url.into()]);
    }
    flags
}

/// Builds the value of `--initial-cluster` from the names and peer URLs of all members.
pub fn initial_cluster<N: AsRef<str>>(members: impl IntoIterator<Item = (N, String)>) -> String {
    let entries = members.into_iter().map(|(name, url)| format!("{}={url}", name.as_ref()));
    entries.collect::<Vec<_>>().join(",")
}
