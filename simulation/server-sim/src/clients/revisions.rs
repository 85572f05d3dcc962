//! A client that sends serializable reads to one member, across the member's restarts.

use std::rc::Rc;

use tenure_workload::{Environment, RETRY_DELAY, Rule, TIMEOUT, get};

use crate::cluster::Cluster;
use crate::server::Server;

/// Checks that `server` never serves an older revision than it has served before, unless the
/// operator has replaced its data directory. Runs until `is_epoch_over` is set.
pub(super) async fn run(cluster: Rc<Cluster>, server: Rc<Server>) {
    let mut shown = (0, 0);
    while !cluster.is_epoch_over.get() {
        tokio::time::sleep(RETRY_DELAY).await;
        let directory = server.directory_replacements.get();
        let Some(client) = cluster.dialer.root(server.index, TIMEOUT).await else { continue };
        let mut request = get("any");
        request.serializable = true;
        while !cluster.is_epoch_over.get()
            && let Ok(response) = client.with_timeout(client.kv().range(request.clone())).await
            && directory == server.directory_replacements.get()
        {
            let now = (directory, response.header.map_or(0, |header| header.revision));
            let what = || format!("{} serves revision {} after {}", server.name(), now.1, shown.1);
            if now.0 == shown.0 {
                cluster.report.require(now.1 >= shown.1, Rule::VisibleRevisionNeverFalls, what);
            }
            shown = now;
            cluster.pause(1000).await;
        }
    }
}
