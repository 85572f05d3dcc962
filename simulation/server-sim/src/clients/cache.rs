//! A client that lists a key prefix once and then keeps a cache of it up to date with a watch, as
//! kube-apiserver does.
//!
//! The client is not restarted after a disaster. Its cache may then contain writes that were lost,
//! and only a cancelled watch makes it list the keys again.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::{DeleteRangeRequest, RangeRequest, WatchCreateRequest};
use tenure_api::pb::mvccpb::event::EventType;
use tenure_api::pb::mvccpb::{Event, KeyValue};
use tenure_workload::clients::watches;
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, error_of, list, put};
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::plan::Feature;

const DIRECTORY: &str = "cached";
const KEYS: u64 = 8;
/// The longest wait for an event before the next write.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The cached keys under `cached/`, as of one revision.
struct Cache {
    pairs: BTreeMap<Bytes, KeyValue>,
    revision: i64,
    /// The value of [`undetectable_losses`] when the cache was filled. If it has changed, the
    /// cluster may have silently lost writes, and the cache must be filled again.
    losses: u32,
}

/// The reason why the client closes a watch stream that has not failed.
enum End {
    /// The cache is invalid, so the keys must be listed again.
    Invalid,
    /// The run is over, and the cache has received the client's final write.
    Done,
}

/// Maintains and checks a cache until the run is over.
pub(crate) async fn run(cluster: Rc<Cluster>) {
    loop {
        let mut cache =
            cluster.retry(async |client: Client| Cache::list(&cluster, &client).await).await;
        loop {
            match cache.follow(&cluster, &cluster.connect().await).await {
                Some(End::Done) => return,
                Some(End::Invalid) => break,
                None => sleep(RETRY_DELAY).await,
            }
        }
    }
}

/// Counts the recoveries that may have lost writes without any client being able to notice. After
/// each, the operator must restart the clients.
///
/// A rollback of all members always counts. With wrong clocks every recovery counts, because a
/// recovered cluster takes its revisions from the wall clock, so they may decrease.
fn undetectable_losses(cluster: &Cluster) -> u32 {
    let recoveries =
        if cluster.plan.has(Feature::WrongClocks) { cluster.recoveries.get() } else { 0 };
    cluster.rollbacks.get() + recoveries
}

impl Cache {
    async fn list(cluster: &Cluster, client: &Client) -> Option<Cache> {
        let losses = undetectable_losses(cluster);
        let response = client.with_timeout(client.kv().range(list(DIRECTORY))).await.ok()?;
        let pairs = response.kvs.into_iter().map(|pair| (pair.key.clone(), pair)).collect();
        Some(Cache { pairs, revision: response.header?.revision, losses })
    }

    /// Opens a watch, and then alternates between writing a key, applying the events and checking
    /// the cache. Returns `None` if a request or the stream fails.
    async fn follow(&mut self, cluster: &Cluster, client: &Client) -> Option<End> {
        let RangeRequest { key, range_end, .. } = list(DIRECTORY);
        let start_revision = self.revision + 1;
        let request =
            WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
        let (_requests, mut responses) = watches::open(client, request).await.ok()?;
        loop {
            let is_last_write = cluster.is_over.get();
            let written = write(cluster, client, is_last_write).await?;
            while let Ok(response) = timeout(WRITE_INTERVAL, responses.message()).await {
                let response = response.ok()??;
                if response.canceled {
                    // If no compaction has cancelled the watch, the cause is an expired token.
                    return (response.compact_revision > 0).then_some(End::Invalid);
                }
                response.events.into_iter().for_each(|event| self.apply(event));
            }
            if self.losses != undetectable_losses(cluster) {
                cluster.report.skip(Rule::CacheEqualsState, "no client can notice this loss");
                return Some(End::Invalid);
            }
            self.check(cluster, client).await;
            if is_last_write && self.revision == written {
                return Some(End::Done);
            }
        }
    }

    fn apply(&mut self, event: Event) {
        let is_put = event.r#type() == EventType::Put;
        let pair = event.kv.expect("an event has a key");
        self.revision = pair.mod_revision;
        if is_put {
            self.pairs.insert(pair.key.clone(), pair);
        } else {
            self.pairs.remove(&pair.key);
        }
    }

    /// Compares the cache with the cluster's keys at the cache's revision. If the cluster lacks
    /// that revision, the latest keys can still show that the cache is right.
    async fn check(&self, cluster: &Cluster, client: &Client) {
        let recovered_at = cluster.recovered_at.get();
        let read = async |revision| {
            client
                .with_timeout(client.kv().range(RangeRequest { revision, ..list(DIRECTORY) }))
                .await
        };
        let mut result = read(self.revision).await;
        let error = result.as_ref().err().and_then(error_of);
        let lacks_revision = matches!(error, Some(ApiError::Compacted | ApiError::FutureRevision));
        if lacks_revision {
            result = read(0).await;
        }
        let Ok(response) = result else { return };
        let excuse = if recovered_at.is_none() || cluster.recovered_at.get() != recovered_at {
            Some("the client may alternate between two clusters")
        } else {
            lacks_revision.then_some("the cluster lacks the cache's revision")
        };
        let is_equal = self.pairs.values().eq(&response.kvs);
        cluster.report.require_unless(excuse, is_equal, Rule::CacheEqualsState, || {
            format!("a cache differs from the keys at its revision {}", self.revision)
        });
    }
}

/// Puts or deletes a random key, and returns the revision in the response. With `must_put` it
/// always puts, since only a put is certain to cause an event.
async fn write(cluster: &Cluster, client: &Client, must_put: bool) -> Option<i64> {
    let key = format!("{DIRECTORY}/{}", cluster.split_random().below(KEYS));
    let header = if must_put || cluster.percent(70) {
        client
            .with_timeout(client.kv().put(put(&key, &cluster.now().to_string())))
            .await
            .ok()?
            .header
    } else {
        let request = DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() };
        client.with_timeout(client.kv().delete_range(request)).await.ok()?.header
    };
    Some(header?.revision)
}
