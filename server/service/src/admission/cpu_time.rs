//! The clock by which clients are charged for work on threads that they share.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The CPU time that the current thread has consumed.
pub(super) fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
