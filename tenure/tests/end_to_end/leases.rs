//! Leases: a key is deleted with its lease, never early, even if the leader changes.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::client::{Client, retried, stream_channel};
use crate::cluster::Cluster;
use crate::{TIME_LIMIT, eventually};

/// Grants a lease of `ttl` seconds, and returns its id. If `id` is 0, the server chooses it.
pub(crate) async fn grant(client: &Client, id: i64, ttl: i64) -> Result<i64, Status> {
    Ok(retried(|| async { client.lease.clone().lease_grant(LeaseGrantRequest { id, ttl }).await })
        .await?
        .into_inner()
        .id)
}

/// Puts a key and attaches it to a lease.
pub(crate) async fn attach(client: &Client, key: &str, lease: i64) {
    let request = PutRequest { key: key.to_owned().into(), lease, ..PutRequest::default() };
    retried(|| async { client.kv.clone().put(request.clone()).await }).await.expect("a put");
}

/// A `LeaseKeepAlive` stream to one member.
struct KeepAlive {
    requests: mpsc::UnboundedSender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl KeepAlive {
    async fn open(port: u16) -> Result<KeepAlive, Status> {
        let (requests, stream) = mpsc::unbounded_channel();
        let mut client: LeaseClient<Channel> = LeaseClient::new(stream_channel(port));
        let stream = UnboundedReceiverStream::new(stream);
        let responses = client.lease_keep_alive(stream).await?.into_inner();
        Ok(KeepAlive { requests, responses })
    }

    /// Renews a lease, and returns its new TTL in seconds, or 0 if the lease no longer exists.
    async fn renew(&mut self, id: i64) -> Result<i64, Status> {
        // If the member has stopped, reading the response reports the error.
        let _ = self.requests.send(LeaseKeepAliveRequest { id });
        let response =
            tokio::time::timeout(TIME_LIMIT, self.responses.message()).await.expect("in time")?;
        Ok(response.expect("a response to each").ttl)
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_lease_expires_on_time_despite_leader_and_cluster_crashes() {
    const TTL_S: i64 = 6;
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let follower = (cluster.leader().await + 1) % 3;
    let asked = Instant::now();
    let lease = grant(&cluster.members[follower].client(), 0, TTL_S).await.expect("a lease");
    attach(&cluster.members[follower].client(), "leased", lease).await;
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    cluster.start().await;
    for member in &mut cluster.members {
        member.kill();
    }
    cluster.start().await;
    let client = cluster.members[0].client();
    eventually("the key goes", async || {
        client.get("leased").await.is_ok_and(|value| value.is_none()).then_some(())
    })
    .await;
    let lasted = asked.elapsed();
    assert!(lasted >= Duration::from_secs(TTL_S as u64), "it ended after {lasted:?}");
    let response =
        retried(|| async { client.lease.clone().lease_leases(LeaseLeasesRequest {}).await });
    assert_eq!(response.await.expect("a list").into_inner().leases, []);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn keep_alives_are_served_while_the_disks_of_a_quorum_stall() {
    let cluster = Cluster::in_process(3, |_| ()).await;
    let leader = cluster.leader().await;
    let followers = [1, 2].map(|step| cluster.members[(leader + step) % 3].client_port);
    let client = cluster.members[leader].client();
    let lease = grant(&client, 0, 5).await.expect("a lease");
    attach(&client, "leased", lease).await;
    let stall = |is_stalled| {
        for port in followers {
            crate::in_process::machine(port).1.set_disk_stalled(is_stalled);
        }
    };
    let mut stream = KeepAlive::open(followers[0]).await.expect("a stream");
    stall(true);
    for _ in 0..20 {
        let asked = Instant::now();
        assert!((3..5).contains(&stream.renew(lease).await.expect("a response")));
        assert!(asked.elapsed() < Duration::from_secs(1));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    stall(false);
    assert_eq!(client.get("leased").await.expect("a read").as_deref(), Some(""));
}

/// Renews a lease on each member in turn, forever.
///
/// Each renewal has a timeout well below the TTL, because a stopping member may not respond: disk
/// I/O can keep its process alive for seconds after it has closed everything.
async fn renew_everywhere(ports: &[u16], lease: i64, ttl_s: i64) {
    const TIME_LIMIT: Duration = Duration::from_secs(1);
    for port in ports.iter().cycle() {
        let renewal = async {
            let mut keep_alive = KeepAlive::open(*port).await?;
            keep_alive.renew(lease).await
        };
        if let Ok(Ok(lasts_s)) = tokio::time::timeout(TIME_LIMIT, renewal).await {
            assert!((1..=ttl_s).contains(&lasts_s), "the lease is there");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
#[ignore = "slow"]
async fn a_lease_renewed_at_any_member_survives_leader_changes() {
    const TTL_S: i64 = 5;
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let lease = grant(&cluster.members[0].client(), 77, TTL_S).await.expect("a lease");
    attach(&cluster.members[0].client(), "leased", lease).await;
    let began = Instant::now();
    let change_leaders = async {
        while began.elapsed() < Duration::from_secs(2 * TTL_S as u64) {
            let leader = cluster.leader().await;
            assert!(cluster.members[leader].terminate().await.success());
            cluster.start().await;
        }
        cluster.members[1].client().get("leased").await.expect("a read")
    };
    let value = tokio::select! {
        value = change_leaders => value,
        () = renew_everywhere(&ports, lease, TTL_S) => unreachable!("it has no end"),
    };
    assert_eq!(value.as_deref(), Some(""));
    eventually("nobody renews it, and it ends", async || {
        let request = LeaseTimeToLiveRequest { id: lease, keys: true };
        let left =
            cluster.members[1].client().lease.lease_time_to_live(request).await.ok()?.into_inner();
        assert!(left.ttl == -1 || left.keys == ["leased"]);
        (left.ttl == -1).then_some(())
    })
    .await;
    let mut keep_alive = KeepAlive::open(ports[1]).await.expect("a stream");
    assert_eq!(keep_alive.renew(lease).await.expect("a response"), 0);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn invalid_lease_requests_are_refused_as_by_etcd() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let client = cluster.members[0].client();
    let refused = |status: Status| (status.code(), status.message().to_owned());
    assert_eq!(grant(&client, 5, 100).await.expect("a lease"), 5);
    let again = grant(&client, 5, 100).await.expect_err("it is there");
    assert_eq!(
        refused(again),
        (Code::FailedPrecondition, "etcdserver: lease already exists".into())
    );
    let too_long = grant(&client, 6, 9_000_000_001).await.expect_err("too long");
    assert_eq!(refused(too_long), (Code::OutOfRange, "etcdserver: too large lease TTL".into()));
    attach(&client, "b", 5).await;
    attach(&client, "a", 5).await;
    let revoke = LeaseRevokeRequest { id: 5 };
    let revoked =
        client.lease.clone().lease_revoke(revoke).await.expect("it is there").into_inner();
    // Both keys were deleted in one revision.
    assert_eq!(revoked.header.expect("a header").revision, 4);
    assert_eq!(client.range("a", "c").await.expect("a range"), []);
    let gone = client.lease.clone().lease_revoke(revoke).await.expect_err("it is gone");
    assert_eq!(refused(gone), (Code::NotFound, "etcdserver: requested lease not found".into()));
    let put = PutRequest { key: "a".into(), lease: 5, ..PutRequest::default() };
    let late = client.kv.clone().put(put).await.expect_err("it is gone");
    assert_eq!(refused(late), (Code::NotFound, "etcdserver: requested lease not found".into()));
}
