//! A client that waits until the server itself times a request out. The other clients have shorter
//! timeouts, and never see the error that the server returns then.

use std::cell::RefCell;
use std::rc::Rc;

use tenure_api::ApiError;
use tenure_workload::{Client, Environment, Rule, error_of, get, put};

use crate::cluster::{Cluster, LIVENESS_BOUND};

/// Runs a client of one member until the final checks begin. The client writes new keys, and checks
/// that it can read `acknowledged`, the key most recently written through any member. At the end it
/// checks that no rejected write was executed.
pub(super) async fn run(
    cluster: Rc<Cluster>,
    member: usize,
    acknowledged: Rc<RefCell<Option<String>>>,
) {
    let mut refused = Vec::new();
    for number in 0.. {
        if cluster.is_epoch_over.get() {
            break;
        }
        cluster.pause(1000).await;
        let Some(client) = cluster.dialer.root(member, LIVENESS_BOUND / 3).await else { continue };
        let latest = acknowledged.borrow().clone();
        if let Some(key) = latest
            && cluster.percent(50)
        {
            if let Some(is_present) = exists(&client, &key).await {
                cluster.report.require(is_present, Rule::ReadSeesWrites, || {
                    format!("n{} does not have {key}", member + 1)
                });
            }
            continue;
        }
        let key = format!("patient/{}/{member}/{number}", cluster.epoch.get());
        match client
            .with_timeout(client.kv().put(put(&key, "")))
            .await
            .map_err(|status| error_of(&status))
        {
            Ok(_) => *acknowledged.borrow_mut() = Some(key),
            Err(Some(ApiError::NoLeader | ApiError::LeaderChanged)) => refused.push(key),
            Err(_) => {}
        }
    }
    for key in refused {
        let is_written = cluster.retry(async |client: Client| exists(&client, &key).await).await;
        cluster.report.require(!is_written, Rule::RefusedMeansNotExecuted, || {
            format!("{key} was refused, and is there")
        });
    }
}

async fn exists(client: &Client, key: &str) -> Option<bool> {
    Some(client.with_timeout(client.kv().range(get(key))).await.ok()?.count > 0)
}
