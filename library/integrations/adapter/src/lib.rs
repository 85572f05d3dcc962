#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod timers;

use std::io;
use std::panic::resume_unwind;

use tenure_runtime::Failure;
use tokio::task::{JoinError, spawn_blocking};

pub use crate::timers::{Deadline, Timers};

/// Runs a query on tokio's blocking pool, and passes its panic on.
pub async fn run_query<T: Send + 'static>(
    query: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    match spawn_blocking(query).await.map_err(JoinError::try_into_panic) {
        Ok(result) => Ok(result),
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_)) => Err(Failure::Stopped),
    }
}

/// Checks the hash of the rows that a snapshot is about to copy. A snapshot with another hash than
/// its receipts would fail only when it is needed.
pub fn verify_copy(found: u64, expected: u64) -> io::Result<()> {
    if found == expected {
        return Ok(());
    }
    Err(io::Error::other(
        "the rows do not match the state hash: they were lost, or changed outside a command. \
         Take the backup from another member, and replace this one",
    ))
}

/// Returns the name of a type, without its module and parameters.
pub fn short_name<T: ?Sized>() -> String {
    let path = std::any::type_name::<T>().split('<').next().unwrap_or_default();
    path.rsplit("::").next().unwrap_or(path).to_owned()
}
