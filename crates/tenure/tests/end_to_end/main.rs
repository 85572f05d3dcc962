//! End-to-end tests: real processes, real disks, real sockets.
//!
//! They test the binary only from outside, as a user sees it. Tests wait for conditions (an answer, a
//! line in a log), never for a fixed time; a time limit says when to give up.

#![forbid(unsafe_code)]

mod backups;
mod bad_data;
mod bad_requests;
mod bad_start;
mod benchmarks;
mod checks;
mod client;
mod cluster;
mod commands;
mod console;
mod crowds;
mod dashboards;
mod dev;
mod discovery;
mod encryption;
mod garbage;
mod gateway;
mod greed;
mod grpc;
mod http;
mod initial_flags;
mod kills;
mod large_answers;
mod leases;
mod load;
mod locks;
mod members;
mod moving;
mod observing;
mod older_copies;
mod ports;
mod process;
mod quotas;
mod readiness;
mod recipes;
mod restarts;
mod serializable;
mod sockets;
mod strangers;
mod survivors;
mod upgrades;
mod users;
mod watches;

use std::time::{Duration, Instant};

/// How long a test waits before it gives up: far more than anything takes on a loaded machine.
const PATIENCE: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Tries again and again until there is an answer.
async fn eventually<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(started.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
