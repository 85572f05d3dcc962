//! Greedy clients, which keep taking all the resources that they can get. Other clients must still
//! be served promptly, and the member's memory must stay within the bounds in
//! docs/reference/limits.md.

use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_api::pb::etcdserverpb::{
    AuthenticateRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest,
};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::cluster::{Cluster, DEFAULT_TIMEOUT, Member};
use crate::eventually;
use crate::grpc::framed;
use crate::process::peak_resident_bytes;
use crate::users::{enable, sign_in};

/// The timeout for a request of a well-behaved client. It is generous, because the machine may be
/// busy.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The most memory that a member may use in these tests, and the flag that tells it so.
const MAX_MEMBER_BYTES: u64 = 1 << 30;
const BUDGET: &str = "--memory-budget-bytes=1073741824";

/// A client that tries to exhaust a member's resources. The fields describe the requests that it
/// sends on each of its connections.
#[derive(Clone)]
struct GreedyClient {
    path: &'static str,
    /// The bytes that are sent as the body of each request.
    data: Bytes,
    /// Whether the request ends after `data`. If not, its stream stays open.
    is_whole: bool,
    /// The number of concurrent requests on each connection.
    requests: usize,
}

impl GreedyClient {
    /// Starts `connections` greedy connections, each of which is reopened when it is closed.
    fn begin(&self, port: u16, connections: usize) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for _ in 0..connections {
            let greed = self.clone();
            tasks.spawn(async move {
                loop {
                    let _ = greed.connect(port).await;
                    // The client is meant to exhaust memory, not CPU time.
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            });
        }
        tasks
    }

    /// Sends all requests on one new connection. They stay in flight until the result is dropped.
    async fn ask(&self, port: u16) -> impl Sized + use<> {
        let greedy = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
        let (sender, connection) = h2::client::handshake(greedy).await.expect("it speaks HTTP/2");
        let connection = tokio::spawn(connection);
        let mut held = Vec::new();
        for _ in 0..self.requests {
            held.push(self.request(&sender).await.expect("a request"));
        }
        (connection, held)
    }

    /// Sends all requests on one new connection, reads no response, and waits until the connection
    /// is closed.
    async fn connect(&self, port: u16) -> Result<(), h2::Error> {
        let stream =
            TcpStream::connect(("127.0.0.1", port)).await.map_err(|_| h2::Reason::CANCEL)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        let connection: JoinHandle<Result<(), h2::Error>> = tokio::spawn(connection);
        let mut held = Vec::new();
        for _ in 0..self.requests {
            held.push(self.request(&sender).await?);
        }
        let _ = connection.await;
        Ok(())
    }

    async fn request(
        &self,
        sender: &SendRequest<Bytes>,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let request = http::Request::post(format!("http://localhost{}", self.path));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let mut sender = sender.clone().ready().await?;
        let (response, mut body) =
            sender.send_request(request.body(()).expect("a request"), false)?;
        body.send_data(self.data.clone(), self.is_whole)?;
        Ok((response, body))
    }
}

/// Asserts that a well-behaved client can put and get promptly, both on new connections and on a
/// long-lived one.
async fn assert_served(member: &Member) {
    let old = member.client();
    for number in 0..5 {
        for client in [&old, &member.client()] {
            let value = format!("{number}");
            timeout(REQUEST_TIMEOUT, client.put("honest", &value))
                .await
                .expect("soon")
                .expect("a put");
            let found =
                timeout(REQUEST_TIMEOUT, client.get("honest")).await.expect("soon").expect("a get");
            assert_eq!(found, Some(value));
        }
    }
}

/// Lets a greedy client exhaust the memory budget for clients. Then asserts that other clients are
/// still served, and that the member's memory stays bounded.
async fn assert_others_are_served(cluster: &mut Cluster, greed: GreedyClient, connections: usize) {
    let member = &cluster.members[0];
    let mut greedy = Vec::new();
    let began = Instant::now();
    eventually("the memory is full", async || {
        // On a slow machine the first requests time out before the last ones have arrived, so keep
        // adding connections.
        if began.elapsed() >= 3 * REQUEST_TIMEOUT * greedy.len() as u32 {
            greedy.push(greed.begin(member.client_port, connections));
        }
        (member.metric("tenure_client_memory_evictions_total", "").await > 0).then_some(())
    })
    .await;
    assert_served(member).await;
    let bytes = peak_resident_bytes(member.process().id());
    assert!(bytes < MAX_MEMBER_BYTES, "{} MiB", bytes >> 20);
}

#[tokio::test]
#[ignore = "overload"]
async fn requests_that_are_never_complete_do_not_starve_other_clients() {
    let mut cluster = Cluster::with_flags(1, &[BUDGET]).await;
    let mut data =
        framed(&PutRequest { value: vec![7; 1_500_000].into(), ..PutRequest::default() });
    data.truncate(data.len() - 1);
    let greed = GreedyClient { path: "/etcdserverpb.KV/Put", data, is_whole: false, requests: 50 };
    assert_others_are_served(&mut cluster, greed, 12).await;
}

#[tokio::test]
#[ignore = "overload"]
async fn idle_streams_do_not_starve_other_clients() {
    let mut cluster = Cluster::with_flags(1, &[BUDGET]).await;
    let create = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    let data = framed(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    let greed =
        GreedyClient { path: "/etcdserverpb.Watch/Watch", data, is_whole: false, requests: 1000 };
    assert_others_are_served(&mut cluster, greed, 50).await;
}

#[tokio::test]
#[ignore = "overload"]
async fn small_responses_that_nobody_reads_do_not_starve_other_clients() {
    let mut cluster = Cluster::with_flags(1, &[BUDGET]).await;
    cluster.members[0].client().put("k", &"v".repeat(200_000)).await.expect("a put");
    let data = framed(&RangeRequest { key: "k".into(), ..RangeRequest::default() });
    let greed =
        GreedyClient { path: "/etcdserverpb.KV/Range", data, is_whole: true, requests: 300 };
    assert_others_are_served(&mut cluster, greed, 15).await;
}

#[tokio::test]
#[ignore = "overload"]
async fn large_reads_of_one_client_do_not_starve_other_large_reads() {
    const KEYS: usize = 1500;
    let cluster = Cluster::with_flags(1, &[BUDGET]).await;
    let member = &cluster.members[0];
    let client = member.client();
    for number in 0..KEYS {
        client.put(&format!("large/{number:04}"), &"v".repeat(1000)).await.expect("a put");
    }
    let range = RangeRequest {
        key: "large/".into(),
        range_end: "large0".into(),
        ..RangeRequest::default()
    };
    let greed = GreedyClient {
        path: "/etcdserverpb.KV/Range",
        data: framed(&range),
        is_whole: true,
        requests: 1000,
    };
    let _held = greed.ask(member.client_port).await;
    for _ in 0..10 {
        let all = timeout(REQUEST_TIMEOUT, member.client().range("large/", "large0"))
            .await
            .expect("soon");
        assert_eq!(all.expect("a range").len(), KEYS);
    }
    assert_served(member).await;
    assert!(peak_resident_bytes(member.process().id()) < MAX_MEMBER_BYTES);
}

#[tokio::test]
#[ignore = "overload"]
async fn long_lists_of_one_client_do_not_starve_other_clients() {
    const KEYS_OF_TXN: usize = 100;
    let mut cluster = Cluster::with_flags(1, &[BUDGET]).await;
    let member = &mut cluster.members[0];
    let mut client = member.client();
    let grant = LeaseGrantRequest { ttl: 3600, id: 7 };
    client.lease.lease_grant(grant).await.expect("a lease");
    for number in 0..1000 {
        let put = |key| {
            let key = format!("{number}/{key}").into();
            let put = PutRequest { key, lease: 7, ..PutRequest::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let txn =
            TxnRequest { success: (0..KEYS_OF_TXN).map(put).collect(), ..TxnRequest::default() };
        client.kv.txn(txn).await.expect("a transaction");
    }
    let data = framed(&LeaseTimeToLiveRequest { id: 7, keys: true });
    let path = "/etcdserverpb.Lease/LeaseTimeToLive";
    let _held =
        GreedyClient { path, data, is_whole: true, requests: 1000 }.ask(member.client_port).await;
    assert_served(member).await;
    let list = LeaseTimeToLiveRequest { id: 7, keys: true };
    let list = timeout(REQUEST_TIMEOUT, member.client().lease.lease_time_to_live(list))
        .await
        .expect("soon");
    assert_eq!(list.expect("a list").get_ref().keys.len(), 1000 * KEYS_OF_TXN);
}

/// A client sends many lease renewals on each stream and never reads the responses, so its
/// unprocessed renewals stay in the member's memory. Other clients must still be served.
#[tokio::test]
#[ignore = "overload"]
async fn requests_behind_unread_responses_do_not_starve_other_clients() {
    let mut cluster = Cluster::with_flags(1, &[BUDGET]).await;
    let data = framed(&LeaseKeepAliveRequest { id: 1 }).repeat(150_000).into();
    let greed = GreedyClient {
        path: "/etcdserverpb.Lease/LeaseKeepAlive",
        data,
        is_whole: false,
        requests: 4,
    };
    assert_others_are_served(&mut cluster, greed, 160).await;
}

/// Without a quorum no lease renewal completes, so one client's renewals pile up beyond the number
/// that a member admits at a time. Another client's renewal must still be admitted, and fail with
/// `Unavailable`.
#[tokio::test]
#[ignore = "overload"]
async fn lease_renewals_of_one_client_do_not_starve_other_renewals() {
    let mut cluster =
        Cluster::with_flags(3, &[DEFAULT_TIMEOUT, "--drain-without-leader=false"]).await;
    cluster.members[1..].iter_mut().for_each(Member::kill);
    let member = &cluster.members[0];
    let data = framed(&LeaseKeepAliveRequest { id: 1 }).repeat(4000).into();
    let greed = GreedyClient {
        path: "/etcdserverpb.Lease/LeaseKeepAlive",
        data,
        is_whole: false,
        requests: 40,
    };
    let _held = greed.ask(member.client_port).await;
    // Another client keeps starting renewals until one of them ends.
    let mut tries = JoinSet::new();
    let end = eventually("a renewal ends", async || {
        let mut lease = member.client().lease;
        let renewal = tonic::codegen::tokio_stream::once(LeaseKeepAliveRequest { id: 2 });
        tries.spawn(
            async move { lease.lease_keep_alive(renewal).await?.into_inner().message().await },
        );
        timeout(REQUEST_TIMEOUT / 50, tries.join_next()).await.ok().flatten()
    });
    let status = end.await.expect("it ran").expect_err("there is no quorum");
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
}

#[tokio::test]
#[ignore = "overload"]
async fn large_writes_of_one_client_do_not_starve_other_writes() {
    // Without compaction, a fast disk would let the history reach the quota.
    let cluster = Cluster::with_flags(3, &["--auto-compaction-retention=1s"]).await;
    let put = PutRequest {
        key: "greedy".into(),
        value: vec![7; 1_400_000].into(),
        ..PutRequest::default()
    };
    let mut greedy = JoinSet::new();
    for _ in 0..4 {
        let client = cluster.members[0].client();
        for _ in 0..40 {
            let mut kv = client.kv.clone();
            let put = put.clone();
            greedy.spawn(async move {
                loop {
                    if kv.put(put.clone()).await.is_err() {
                        // The client is meant to saturate the log, not the CPU.
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                }
            });
        }
    }
    eventually("they write", async || {
        cluster.members[0].client().get("greedy").await.ok().flatten()
    })
    .await;
    for _ in 0..5 {
        for member in &cluster.members {
            assert_served(member).await;
        }
    }
}

#[tokio::test]
#[ignore = "overload"]
async fn waiting_transactions_of_many_operations_stay_within_the_memory_budget() {
    let mut cluster = Cluster::with_flags(1, &[BUDGET]).await;
    let txn = |request, count| {
        let success = vec![RequestOp { request: Some(request) }; count];
        TxnRequest { success, ..TxnRequest::default() }
    };
    let delete = DeleteRangeRequest { key: "k".into(), ..DeleteRangeRequest::default() };
    let deletes = txn(Request::RequestDeleteRange(delete), 63);
    let data = framed(&txn(Request::RequestTxn(txn(Request::RequestTxn(deletes), 32)), 32));
    let greed = GreedyClient { path: "/etcdserverpb.KV/Txn", data, is_whole: true, requests: 30 };
    assert_others_are_served(&mut cluster, greed, 12).await;
}

#[tokio::test]
#[ignore = "overload"]
async fn password_guessing_does_not_starve_other_logins() {
    let cluster = Cluster::with_flags(1, &[BUDGET]).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let guess = AuthenticateRequest { name: "root".into(), password: "guess".into() };
    let greed = GreedyClient {
        path: "/etcdserverpb.Auth/Authenticate",
        data: framed(&guess),
        is_whole: true,
        requests: 1000,
    };
    let _greedy = greed.begin(port, 2);
    for _ in 0..5 {
        timeout(REQUEST_TIMEOUT, sign_in(port, "ann", "ann's"))
            .await
            .expect("soon")
            .expect("a token");
    }
}
