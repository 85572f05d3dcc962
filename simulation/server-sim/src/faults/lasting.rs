//! Faults that recur throughout the run, including during the operator's mistakes and disasters.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::{DeleteRangeRequest, PutRequest};
use tenure_workload::{Client, Environment, RETRY_DELAY, error_of, put};
use tokio::time::sleep;

use super::leader;
use crate::bucket::{Health, Request};
use crate::cluster::Cluster;
use crate::coverage::Event;
use crate::plan::Feature;
use crate::server::Server;

/// The key whose values are deliberately corrupted on disk. No other client reads it, except for
/// the watchers of all keys.
const FRAGILE_KEY: &str = "fragile";
/// The size of the values that are deliberately corrupted. It is large enough for the server to
/// move such a value to a value file on disk.
const FRAGILE_BYTES: usize = 1500;
/// The size of a value file's footer, which begins with the offset of the end of the values.
const FOOTER_BYTES: usize = 20;

/// Repeatedly sets a server's wall clock ahead or behind by between an hour and five weeks, and
/// usually corrects it later.
pub(crate) async fn skew_clocks(cluster: Rc<Cluster>) {
    let mut random = cluster.split_random();
    while !cluster.is_over.get() {
        cluster.pause(8000).await;
        let leader = if random.percent(60) { leader(&cluster).await } else { None };
        let server = leader.unwrap_or_else(|| cluster.servers[cluster.any_member()].clone());
        let offset = Duration::from_hours(random.pick(&[1, 48, 8 * 24, 35 * 24]));
        let is_ahead = random.percent(50);
        tracing::info!(
            "fault: the clock of {} is off by {offset:?}, ahead: {is_ahead}",
            server.name()
        );
        cluster.note(Event::Feature(Feature::WrongClocks));
        if is_ahead {
            server.machine.set_clock_ahead(offset);
        } else {
            server.machine.set_clock_behind(offset);
        }
        cluster.pause(8000).await;
        if random.percent(80) {
            tracing::info!("fault: the clock of {} is right", server.name());
            server.machine.set_clock_ahead(Duration::ZERO);
        }
    }
}

/// Repeatedly puts the bucket into one of the plan's fault modes for a while, or deletes objects
/// from it.
pub(crate) async fn disturb_bucket(cluster: Rc<Cluster>) {
    let mut random = cluster.split_random();
    let denied = random.pick(&[Request::Put, Request::Get, Request::List, Request::Delete]);
    let mut kinds = vec![
        (Feature::BucketDenying, Health::Denying(denied)),
        (Feature::BucketDown, Health::Down),
        (Feature::BucketFlaky, Health::Flaky),
        (Feature::BucketSlow, Health::Slow),
        (Feature::BucketTearing, Health::Tearing),
        (Feature::DeletedObjects, Health::Good),
    ];
    kinds.retain(|&(feature, _)| cluster.plan.has(feature));
    while !cluster.is_over.get() && !kinds.is_empty() {
        cluster.pause(6000).await;
        let _turn = cluster.bucket_turn.lock().await;
        let (feature, health) = random.pick(&kinds);
        cluster.note(Event::Feature(feature));
        if feature == Feature::DeletedObjects {
            cluster.bucket.delete_some(random.pick(&[2, 10, 100]));
        }
        cluster.bucket.set_health(health);
        cluster.pause(12_000).await;
        cluster.bucket.set_health(Health::Good);
        // A bootstrap has to list the bucket, so a series of outages could put it off without end.
        while cluster.epoch.get() == 1 && cluster.servers.iter().all(|it| it.member_id().is_none())
        {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Repeatedly writes a value, corrupts it in the files of one or all members, and then repairs the
/// damage as an operator would: by deleting the key and compacting.
pub(crate) async fn damage_values(cluster: Rc<Cluster>) {
    let mut random = cluster.split_random();
    while !cluster.is_over.get() {
        // Random bytes do not compress, so they can be found in a file.
        let value = Bytes::from(random.noise(FRAGILE_BYTES));
        let request = PutRequest { value: value.clone(), ..put(FRAGILE_KEY, "") };
        cluster
            .retry(async |client: Client| {
                client.with_timeout(client.kv().put(request.clone())).await.ok()
            })
            .await;

        let mut intact = cluster.shuffled();
        if random.percent(40) {
            intact.truncate(1);
        }
        for _ in 0..random.between(5, 25) {
            sleep(5 * RETRY_DELAY).await;
            intact.retain(|server| !damage(&cluster, server, &value));
        }
        discard_damaged_values(&cluster).await;
    }
}

/// Flips a bit of `value` in each of a server's value files that contains it. Returns whether any
/// file had the value.
fn damage(cluster: &Cluster, server: &Server, value: &[u8]) -> bool {
    let pattern = &value[FRAGILE_BYTES / 2..][..16];
    let mut is_damaged = false;
    for disk in server.machine.directories().values() {
        for name in disk.names().iter().filter(|name| name.contains(".data")) {
            let content = disk.content(name).unwrap_or_default();
            // Search only the values. Damage to the dictionary, which follows them, would make the
            // whole file unreadable.
            let footer =
                content.last_chunk::<FOOTER_BYTES>().and_then(|footer| footer.first_chunk());
            let values = footer.and_then(|end| content.get(..u32::from_le_bytes(*end) as usize));
            if let Some(offset) = values
                .unwrap_or_default()
                .windows(pattern.len())
                .position(|window| window == pattern)
            {
                tracing::info!("fault: a value is damaged in {name} of {}", server.name());
                cluster.note(Event::Feature(Feature::DamagedValues));
                disk.flip(name, offset, 1);
                is_damaged = true;
            }
        }
    }
    is_damaged
}

/// Deletes the key whose values were corrupted, and compacts. This follows the server's advice for
/// lost values: "Put or delete their keys, and compact."
async fn discard_damaged_values(cluster: &Cluster) {
    let discard = async |client: Client| {
        let request =
            DeleteRangeRequest { key: FRAGILE_KEY.into(), ..DeleteRangeRequest::default() };
        client.with_timeout(client.kv().delete_range(request)).await.ok()?;
        // Compact at a later revision than the delete: the event at the compact revision stays
        // readable, and a watcher may request its previous value.
        let response = client.with_timeout(client.kv().put(put("compacted", ""))).await.ok()?;
        match client.compact(response.header?.revision).await {
            Ok(()) => Some(()),
            Err(status) => (error_of(&status) == Some(ApiError::Compacted)).then_some(()),
        }
    };
    cluster.retry(discard).await;
    tracing::info!("operator: has discarded the damaged values");
}
