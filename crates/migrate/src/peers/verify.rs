//! Compares this member's keys with those of etcd's leader, by HashKV: before it serves, and for as long as it follows.
//!
//! etcd is never told a hash of this member: a difference would raise its CORRUPT alarm, and stop all writes.

use std::time::Duration;

use hyper::{Method, StatusCode};
use serde_json::Value;
use tenure_service::Service;
use tokio::time::{Instant, sleep};

use super::{Shared, client};

/// The shortest pause between two comparisons.
const INTERVAL: Duration = Duration::from_secs(5);
/// Both read all keys, so the pause is at least this many times as long as that took.
const PAUSE_RATIO: u32 = 100;
/// The shortest pause after a comparison that was not possible.
const RETRY: Duration = Duration::from_millis(200);
/// How long etcd may take.
const HASH_TIMEOUT: Duration = Duration::from_mins(5);
/// How often a match is logged.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// How often it is logged that no comparison is possible.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The result of one attempt.
enum Comparison {
    Equal { revision: i64, hash: u32 },
    Different { revision: i64 },
    Impossible(&'static str),
}

/// Compares once. Succeeds also if the member does not follow etcd, or ceases to; the error says what to do.
pub(super) async fn first(shared: &Shared, service: &Service) -> Result<(), String> {
    let mut view = shared.view.subscribe();
    tokio::select! {
        biased;
        _ = view.wait_for(|view| !view.is_following) => Ok(()),
        result = compare(shared, service, true) => result.map(drop),
    }
}

/// Compares again and again. Resolves if the keys differ, with what to do.
pub(super) async fn run(shared: &Shared, service: &Service) -> String {
    let comparisons = async {
        let (mut took, mut logged_at) = (Duration::ZERO, Instant::now());
        loop {
            sleep(INTERVAL.max(PAUSE_RATIO * took)).await;
            let logs = logged_at.elapsed() >= LOG_INTERVAL;
            if logs {
                logged_at = Instant::now();
            }
            match compare(shared, service, logs).await {
                Ok(duration) => took = duration,
                Err(why) => return why,
            }
        }
    };
    let mut view = shared.view.subscribe();
    tokio::select! {
        biased;
        () = async { drop(view.wait_for(|view| !view.is_following).await) } => std::future::pending().await,
        why = comparisons => why,
    }
}

/// Tries until a comparison is possible, and returns how long that one took.
async fn compare(shared: &Shared, service: &Service, logs: bool) -> Result<Duration, String> {
    let mut warned_at = Instant::now();
    loop {
        let started = Instant::now();
        match attempt(shared, service).await.unwrap_or(Comparison::Impossible("no etcd leader responds")) {
            Comparison::Equal { revision, hash } => {
                if logs {
                    tracing::info!(revision, hash, "HashKV matches that of etcd's leader");
                }
                return Ok(started.elapsed());
            }
            Comparison::Different { revision } => {
                return Err(format!(
                    "this member's keys differ from those of etcd's leader at revision {revision}. Compare the etcd members by \
                     `endpoint hashkv`. Then remove this member, empty its data directory and add it again"
                ));
            }
            Comparison::Impossible(reason) => {
                if warned_at.elapsed() >= WARN_INTERVAL {
                    tracing::warn!(reason, "cannot compare HashKV with etcd's leader");
                    warned_at = Instant::now();
                }
                sleep(RETRY.max(started.elapsed().min(INTERVAL))).await;
            }
        }
    }
}

async fn attempt(shared: &Shared, service: &Service) -> Option<Comparison> {
    let url = shared.view.borrow().leader.first()?.clone();
    // This takes the longest while the member catches up, and etcd may compact meanwhile.
    let earlier = service.read().await.ok()?.state.revision();
    let request = client::request(Method::GET, "/members/hashkv", r#"{"revision":0}"#);
    let response = shared.client.call(&url, request, HASH_TIMEOUT).await.ok();
    let response: Value =
        serde_json::from_slice(response.filter(|it| it.status() == StatusCode::OK)?.body()).ok()?;
    // Go leaves out zeros.
    let number = |name: &str| response[name].as_i64().unwrap_or(0);
    let (revision, hash) = (response["header"]["revision"].as_i64()?, u32::try_from(number("hash")).ok()?);
    let permit = service.pool().hash_permit().await.ok()?;
    // A linearizable read has all that etcd had applied.
    let state = service.read().await.ok()?.state;
    if state.revision() < revision {
        return Some(Comparison::Different { revision });
    }
    if number("compact_revision") != state.compact_revision() {
        return Some(Comparison::Impossible("the compact revisions differ"));
    }
    let own = service.pool().run(move || {
        let _permit = permit;
        state.hash_kv(revision)
    });
    Some(match own.await.ok()?.ok()?.hash == hash {
        false => Comparison::Different { revision },
        // A leader may apply an entry later than its follower does. If it lacks one for good, the next write shows that.
        true if revision < earlier => {
            Comparison::Impossible("the leader has a lower revision than this member")
        }
        true => Comparison::Equal { revision, hash },
    })
}
