//! Compares this member's keys with those of etcd's leader, by HashKV, for as long as it follows.
//!
//! etcd is never told a hash of this member: a difference would raise its CORRUPT alarm, and stop all writes.

use std::time::Duration;

use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tenure_service::Service;
use tenure_store::HashKv;
use tokio::time::{Instant, sleep};

use super::{Shared, client};

/// The shortest pause between two comparisons.
const INTERVAL: Duration = Duration::from_secs(5);
/// Both read all keys, so the pause is at least this many times as long as that took.
const PAUSE_RATIO: u32 = 100;
/// How long etcd may take.
const HASH_TIMEOUT: Duration = Duration::from_mins(5);
/// How often a match is logged.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Resolves if the hashes differ, with what to do.
pub(super) async fn run(shared: &Shared, service: &Service) -> String {
    let (mut pause, mut logged_at) = (shared.client.timeout, None::<Instant>);
    while shared.is_following() {
        sleep(pause).await;
        let started = Instant::now();
        let Some((own, etcds)) = hashes(shared, service).await else {
            pause = shared.client.timeout.max(PAUSE_RATIO / 10 * started.elapsed());
            continue;
        };
        let (revision, hash) = (own.hash_revision, own.hash);
        if hash != etcds {
            return format!(
                "this member's keys differ from those of etcd's leader at revision {revision} (HashKV {hash}, not {etcds}). Compare \
                 the etcd members by `endpoint hashkv`. Then remove this member, empty its data directory and add it again"
            );
        }
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            tracing::info!(revision, hash, "HashKV matches that of etcd's leader");
            logged_at = Some(Instant::now());
        }
        pause = INTERVAL.max(PAUSE_RATIO * started.elapsed());
    }
    std::future::pending().await
}

/// None if they cannot be compared now.
async fn hashes(shared: &Shared, service: &Service) -> Option<(HashKv, u32)> {
    let url = shared.view.borrow().leader.first()?.clone();
    let permit = service.pool().hash_permit().await.ok()?;
    let (state, _) = service.state().await.ok()?;
    let request =
        client::request(Method::GET, "/members/hashkv", json!({"revision": state.revision()}).to_string());
    let response = shared
        .client
        .call(&url, request, HASH_TIMEOUT)
        .await
        .ok()
        .filter(|it| it.status() == StatusCode::OK)?;
    let response: Value = serde_json::from_slice(response.body()).ok()?;
    // Go leaves out zeros.
    let number = |name: &str| response[name].as_i64().unwrap_or(0);
    if number("compact_revision") != state.compact_revision() {
        return None;
    }
    let own = service.pool().run(move || {
        let _permit = permit;
        state.hash_kv(0)
    });
    Some((own.await.ok()?.ok()?, u32::try_from(number("hash")).ok()?))
}
