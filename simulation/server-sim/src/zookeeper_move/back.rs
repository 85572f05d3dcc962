//! The way back: `tenure zk export` under faults, while a client writes.

use std::cell::Cell;

use tenure_api::pb::tenurepb::ExportZnodesRequest;
use tenure_api::pb::tenurepb::admin_client::AdminClient;
use tenure_store::znodes::AclEntry;
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule};
use tenure_zookeeper::import::Database;
use tokio::time::{sleep, timeout};

use super::clients::connect;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::faults;
use crate::server::ZOOKEEPER_PORT;

const COUNTER: &str = "/counter";

/// The newest write of the client that has been acknowledged.
#[derive(Clone, Copy, Debug)]
struct Written {
    version: i32,
    zxid: i64,
}

/// Hands the znodes back. Checks that ZooKeeper gets every acknowledged write, and that all members
/// close their ports.
pub(crate) async fn hand_back(cluster: &Cluster) {
    let report = &cluster.report;
    let written = Cell::new(None);
    let export = async {
        while written.get().is_none() {
            sleep(RETRY_DELAY).await;
        }
        let export = async {
            cluster.pause(4000).await;
            tracing::info!("operator: hands the znodes back");
            cluster.retry(export).await
        };
        let (exported, ()) =
            tokio::join!(export, faults::inject(cluster, cluster.time_up_to(8000)));
        cluster.settle().await;
        exported
    };
    let exported = tokio::select! {
        biased;
        exported = report.within(3 * LIVENESS_BOUND, Rule::AdviceWorks, "an export ends", export) => exported,
        () = write(cluster, &written) => unreachable!("the client never gives up"),
    };
    let written = written.get().expect("the export has waited for a write");
    let version = exported.get(COUNTER.as_bytes()).map(|record| record.meta.version);
    let is_complete = version >= Some(written.version) && exported.last_zxid >= written.zxid;
    report.require(is_complete, Rule::MoveKeepsTree, || {
        format!(
            "the export at {:#x} has the version {version:?} after {written:?}",
            exported.last_zxid
        )
    });
    for server in &cluster.servers {
        let is_closed = cluster.dial_zookeeper(server.index).await.is_none();
        report.require(is_closed, Rule::OneSystemServes, || {
            format!("{} keeps ZooKeeper's port after the export", server.name())
        });
    }
}

async fn write(cluster: &Cluster, written: &Cell<Option<Written>>) {
    loop {
        if let Some(mut client) = connect(cluster, ZOOKEEPER_PORT).await {
            // The znode may exist already.
            let _ = client.create(COUNTER, b"", &[AclEntry::OPEN.into()], false).await;
            while let Ok(stat) = client.set(COUNTER, b"", -1).await {
                written.set(Some(Written { version: stat.version, zxid: stat.mzxid }));
                cluster.pause(200).await;
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Returns the exported state, or `None` if this attempt fails.
async fn export(client: Client) -> Option<Database> {
    // A disaster may have replaced the tree that was moved.
    let request = ExportZnodesRequest { hand_back: true, expire_sessions: true };
    let download = async {
        let mut admin = AdminClient::new(client.grpc());
        let mut chunks = admin.export_znodes(request).await.ok()?.into_inner();
        let mut file = Vec::new();
        let mut zxid = 0;
        while let Some(chunk) = chunks.message().await.ok()? {
            file.extend(chunk.blob);
            zxid = chunk.zxid;
        }
        Some(Database::from_snapshot(&file.into(), zxid).expect("the export is valid"))
    };
    timeout(LIVENESS_BOUND / 6, download).await.ok()?
}
