//! A client that writes with idempotency keys, and sends them again: after a failure, after a
//! success, with another request, and after a recovery of the cluster.
//!
//! Each write creates a key of its own, so a second execution would find a previous value.

use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::PutRequest;
use tenure_api::session::SessionError;
use tenure_workload::{Attempt, Environment, RETRY_DELAY, Rule, TIMEOUT, put};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, KeyedWrite};
use crate::plan::Feature;

/// The age up to which a key is certainly remembered: half of the default retention.
const REMEMBERED_FOR: Duration = Duration::from_mins(5);

/// The response to an attempt of a [`KeyedWrite`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reply {
    Done { is_replay: bool, revision: i64 },
    Reused,
}

/// Runs the client until the epoch is over.
pub(super) async fn run(cluster: Rc<Cluster>) {
    // A recovery may have lost a write, but not only its idempotency key.
    for write in cluster.keyed_writes.take() {
        complete(&cluster, &write, true).await;
    }
    let mut number = 0;
    while !cluster.is_epoch_over.get() {
        cluster.pause(2000).await;
        number += 1;
        let name = format!("keyed/{}/{number}", cluster.epoch.get());
        let write = KeyedWrite { name, began_at: Instant::now() };
        let Some(Reply::Done { revision, .. }) = complete(&cluster, &write, false).await else {
            continue;
        };
        // The first and the latest write are kept.
        cluster.keyed_writes.borrow_mut().truncate(1);
        cluster.keyed_writes.borrow_mut().push(write.clone());
        cluster.pause(1000).await;
        repeat(&cluster, &write, revision).await;
    }
}

/// Sends a write that was executed at `revision` again, or another one with its key.
async fn repeat(cluster: &Cluster, write: &KeyedWrite, revision: i64) {
    // A key belongs to its user, who changes when authentication is enabled.
    let has_users = cluster.plan.has(Feature::Auth) || cluster.plan.has(Feature::RootPassword);
    let (value, expected) = if has_users || cluster.percent(70) {
        ("", Reply::Done { is_replay: true, revision })
    } else {
        ("other", Reply::Reused)
    };
    if let Some(reply) = send(cluster, write, value, true).await {
        cluster.report.require(reply == expected, Rule::ExecutedAtMostOnce, || {
            format!("{} is sent again, and gets {reply:?} instead of {expected:?}", write.name)
        });
    }
}

/// Retries a write until it has a response, the epoch is over, or its key may have expired.
async fn complete(cluster: &Cluster, write: &KeyedWrite, mut is_retry: bool) -> Option<Reply> {
    while !cluster.is_epoch_over.get() && write.began_at.elapsed() < REMEMBERED_FOR {
        if let Some(reply) = send(cluster, write, "", is_retry).await {
            cluster.report.require(reply != Reply::Reused, Rule::ExecutedAtMostOnce, || {
                format!("{} is refused as another request", write.name)
            });
            return Some(reply);
        }
        is_retry = true;
        sleep(RETRY_DELAY).await;
    }
    None
}

/// Sends one attempt to a random member. Returns `None` if the attempt fails.
async fn send(cluster: &Cluster, write: &KeyedWrite, value: &str, is_retry: bool) -> Option<Reply> {
    let attempt = Attempt { key: &write.name, is_retry };
    let request = attempt.request(PutRequest { prev_kv: true, ..put(&write.name, value) });
    let client = cluster.dial(cluster.any_member()).await?;
    let response = match timeout(TIMEOUT, client.kv().put(request)).await.ok()? {
        Ok(response) => response,
        Err(status) => {
            let is_reused = SessionError::from_status(&status) == Some(SessionError::Reused);
            return is_reused.then_some(Reply::Reused);
        }
    };
    let is_replay = attempt.is_replay(&response);
    let is_once = is_replay.is_some() && response.get_ref().prev_kv.is_none();
    cluster
        .report
        .require(is_once, Rule::ExecutedAtMostOnce, || format!("{attempt:?} gets {response:?}"));
    Some(Reply::Done { is_replay: is_replay?, revision: response.get_ref().header?.revision })
}
