//! Checks that a member which is cut off sends its clients away, and that no other member does.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::{RangeRequest, WatchCreateRequest};
use tenure_workload::clients::watches;
use tenure_workload::{Client, Environment, Rule, TIMEOUT, error_of, get, put};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::faults::BLACK_HOLE;
use crate::plan::Feature;
use crate::server::Server;

/// The time in which a member must notice that it has no leader, and begin to drain.
const DRAIN_TIME: Duration = Duration::from_secs(6);
/// The same for a member that hears its leader, whose lag must first reach the request timeout.
const LAGGING_DRAIN_TIME: Duration = Duration::from_secs(10);

/// Cuts all links between `victim` and its peers, and checks what its clients see.
pub(super) async fn isolate(cluster: &Cluster, victim: &Server) {
    let cut = |peer: &Server| cluster.simulation.cut(&victim.machine, &peer.machine);
    check_draining(cluster, victim, DRAIN_TIME, cut).await;
}

/// Lets only small packets reach `victim`, and checks what its clients see.
pub(super) async fn starve(cluster: &Cluster, victim: &Server) {
    let limit = |peer: &Server| {
        cluster.simulation.set_link_limits(&peer.machine, &victim.machine, BLACK_HOLE);
    };
    check_draining(cluster, victim, LAGGING_DRAIN_TIME, limit).await;
}

async fn check_draining(
    cluster: &Cluster,
    victim: &Server,
    limit: Duration,
    impair_link: impl Fn(&Server),
) {
    let other = (victim.index + 1) % cluster.servers.len();
    let (_, other_end) = watch(cluster, other).await;
    let (client, end) = watch(cluster, victim.index).await;
    for peer in cluster.servers.iter().filter(|it| it.index != victim.index) {
        impair_link(peer);
    }
    let require = |holds, what: String| cluster.report.require(holds, Rule::ClientsLeave, || what);
    // Frequent reads also keep the client's token alive, which it could not replace.
    let reads = async {
        for _ in 0..limit.as_secs() {
            sleep(Duration::from_secs(1)).await;
            let request = RangeRequest { serializable: true, ..get("cut-off") };
            let read = client.with_timeout(client.kv().range(request)).await;
            require(read.is_ok(), format!("a serializable read gets {read:?}"));
        }
    };
    let (end, other_end, ()) = tokio::join!(timeout(limit, end), timeout(limit, other_end), reads);
    require(other_end.is_err(), format!("a watch in the quorum ends with {other_end:?}"));
    let error = end.ok().map(|status| status.as_ref().and_then(error_of));
    let drains = !cluster.uses(Feature::NoDraining) && !victim.is_plain.get();
    let expected = (drains && cluster.uses(Feature::DrainedStreams)).then_some(ApiError::Draining);
    require(
        error == expected.map(Some),
        format!("a watch at {} ends with {error:?}", victim.name()),
    );

    let written = client.with_timeout(client.kv().put(put("cut-off", ""))).await;
    let is_refused = written.as_ref().err().and_then(error_of) == Some(ApiError::NoLeader);
    require(is_refused == drains, format!("a put gets {written:?}"));
}

/// Opens a watch at a member. Returns the client, and a future of the error that ends the watch.
async fn watch(cluster: &Cluster, member: usize) -> (Client, impl Future<Output = Option<Status>>) {
    let open = cluster.retry(async |_| {
        let client = cluster.dialer.root(member, TIMEOUT).await?;
        let request = WatchCreateRequest { key: "cut-off".into(), ..Default::default() };
        Some((watches::open(&client, request).await.ok()?, client))
    });
    let ((requests, mut responses), client) =
        cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a watch", open).await;
    let end = async move {
        let _requests = requests;
        loop {
            if let Err(status) = responses.message().await.transpose()? {
                return Some(status);
            }
        }
    };
    (client, end)
}
