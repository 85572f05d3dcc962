//! End-to-end tests, which observe servers only from the outside, as a user does.
//!
//! A test runs its servers [`in_process`], unless its subject is a real process, socket or disk, a
//! flag, a command of the binary, or a race between threads. These rules keep the tests independent
//! of the machine's speed:
//!
//! - Wait for a condition with [`eventually`], never for a fixed time.
//! - Observe a member through its responses, status and metrics. Read its log only if a message is
//!   what is tested.
//! - Members have a long election timeout, unless the test is about elections or timeouts
//!   ([`cluster`]).
//! - The client retries only what was certainly not executed ([`client`]). Any other error fails
//!   the test: such failures have found real bugs.
//!
//! `cargo test --workspace --test end_to_end` runs these tests; a plain `cargo test` does not.
//! A test that takes more than a few seconds is marked `#[ignore = "slow"]`, and `.ci/run` runs it.
//! A test that saturates the machine belongs in [`overload`].
//!
//! Half of the server processes use the single-threaded runtime, and half the multi-threaded one.
//! `WORKER_THREADS=1` or `WORKER_THREADS=4` selects one for all.

#![forbid(unsafe_code)]

mod backups;
mod bad_data;
mod bad_requests;
mod bad_start;
mod certificate_expiry;
mod client;
mod cluster;
mod commands;
mod connections;
mod console;
mod continuous_backup;
mod dashboards;
// Only Linux has the loopback addresses 127.0.0.2 and 127.0.0.3 by default.
#[cfg(target_os = "linux")]
mod declared;
mod dev;
mod discovery;
mod draining;
mod exactly_once;
mod force_new_cluster;
mod garbage;
mod gateway;
mod grpc;
mod http;
mod in_process;
mod incidents;
mod initial_flags;
mod kills;
mod late_requests;
mod leases;
mod load;
mod locks;
mod logins_without_quorum;
mod lone_member;
mod lost_values;
mod members;
mod metrics;
mod migration;
mod observing;
mod overload;
mod passwords;
mod peer_certificates;
mod pings;
mod placement;
mod process;
mod quotas;
mod read_replicas;
mod readiness;
mod recipes;
mod restarts;
mod rollback;
mod root_password;
mod routes;
mod serializable;
mod sockets;
mod streams;
mod take_over;
mod tls;
mod tokens;
#[cfg(feature = "otlp")]
mod traces;
mod tutorials;
mod unknown_peers;
mod upgrades;
mod users;
mod values;
mod watches;
mod websockets;
mod wiped_members;
mod znode_backups;
mod zookeeper;

use std::time::Duration;

use tokio::time::Instant;

/// The timeout for any wait in a test. It is far longer than anything takes on a loaded machine.
const TIME_LIMIT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls `ask` until it returns `Some`, and returns that value. Panics with `what` after
/// `TIME_LIMIT`.
async fn eventually<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(response) = ask().await {
            return response;
        }
        assert!(started.elapsed() < TIME_LIMIT, "{what}: not within {TIME_LIMIT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
