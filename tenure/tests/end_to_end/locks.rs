//! Locks and elections: there is at most one holder at a time, even when processes die.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::compare::{CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::{
    Compare, LeaseRevokeRequest, PutRequest, RequestOp, TxnRequest, request_op,
};
use tenure_api::pb::v3electionpb::election_client::ElectionClient;
use tenure_api::pb::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use tenure_api::pb::v3lockpb::lock_client::LockClient;
use tenure_api::pb::v3lockpb::{LockRequest, UnlockRequest};
use tokio::task::{JoinSet, LocalSet};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::client::{Client, stream_channel};
use crate::cluster::Cluster;
use crate::eventually;
use crate::leases::grant;

const LONG_S: i64 = 600;

fn locks(port: u16) -> LockClient<Channel> {
    LockClient::new(stream_channel(port))
}

fn elections(port: u16) -> ElectionClient<Channel> {
    ElectionClient::new(stream_channel(port))
}

/// Acquires the lock `name`. Returns its key, and the revision at which it was acquired.
async fn lock(port: u16, name: &'static str, lease: i64) -> Result<(String, i64), Status> {
    let response = locks(port).lock(LockRequest { name: name.into(), lease }).await?.into_inner();
    let key = String::from_utf8(response.key.to_vec()).expect("text");
    Ok((key, response.header.expect("a header").revision))
}

async fn unlock(port: u16, key: &str) -> Result<i64, Status> {
    let response =
        locks(port).unlock(UnlockRequest { key: key.to_owned().into() }).await?.into_inner();
    Ok(response.header.expect("a header").revision)
}

/// Returns the number of clients that hold or wait for the lock or election `name`.
async fn claims(client: &Client, name: &str) -> usize {
    client.range(&format!("{name}/"), &format!("{name}0")).await.expect("a range").len()
}

/// Increments a counter repeatedly, and returns the number of increments. Each is a read followed
/// by a write, which is safe only because the lock is held.
async fn count(
    clients: Vec<Client>,
    ports: Vec<u16>,
    first: usize,
    latest_token: Arc<AtomicI64>,
) -> u64 {
    const TIMES: usize = 8;
    // Requests rotate over the members.
    let turn = AtomicUsize::new(first);
    let next = || turn.fetch_add(1, Ordering::Relaxed) % ports.len();
    for _ in 0..TIMES {
        let lease =
            eventually("a lease", async || grant(&clients[next()], 0, LONG_S).await.ok()).await;
        let (key, _) =
            eventually("the lock", async || lock(ports[next()], "counter", lease).await.ok()).await;
        let pairs = eventually("a read", async || clients[next()].range(&key, "").await.ok()).await;
        let token = pairs[0].create_revision;
        let before = latest_token.fetch_max(token, Ordering::Relaxed);
        assert!(before < token, "a fencing token of {token} after one of {before}");
        let value = eventually("a read", async || clients[next()].get("count").await.ok()).await;
        let value = value.map_or(0, |value| value.parse::<u64>().expect("a number")) + 1;
        // Retrying is safe: every attempt writes the same value, and a delayed attempt that arrives
        // when another client has the lock writes nothing.
        let write = fenced_put(&key, token, "count", &value.to_string());
        let attempt = async || clients[next()].kv.clone().txn(write.clone()).await.ok();
        assert!(eventually("a write", attempt).await.into_inner().succeeded, "the lock is held");
        eventually("the release", async || unlock(ports[next()], &key).await.ok()).await;
    }
    TIMES as u64
}

/// Returns a transaction that puts `key` only if the lock key `lock` still has the fencing token
/// `token` as its create revision.
fn fenced_put(lock: &str, token: i64, key: &str, value: &str) -> TxnRequest {
    let compare = Compare {
        key: lock.to_owned().into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(token)),
        ..Compare::default()
    };
    let put = PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    };
    let success = vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
    TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

#[tokio::test]
async fn a_counter_under_a_lock_loses_nothing_while_leaders_are_killed() {
    let mut cluster = Cluster::with_default_timeout().await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let latest_token = Arc::new(AtomicI64::new(0));
    let counters: JoinSet<u64> = JoinSet::new();
    let local = LocalSet::new();
    let counters = (0..4).fold(counters, |mut counters, first| {
        counters.spawn_local_on(
            count(cluster.clients(), ports.clone(), first, latest_token.clone()),
            &local,
        );
        counters
    });
    let kill_leaders = async {
        for _ in 0..2 {
            let leader = cluster.leader().await;
            let seen = latest_token.load(Ordering::Relaxed);
            eventually("the lock goes round", async || {
                (latest_token.load(Ordering::Relaxed) > seen).then_some(())
            })
            .await;
            cluster.members[leader].kill();
            cluster.start().await;
        }
        counters.join_all().await
    };
    let times: u64 = local.run_until(kill_leaders).await.iter().sum();
    let client = cluster.members[0].client();
    assert_eq!(client.get("count").await.expect("a read"), Some(times.to_string()));
    assert_eq!(claims(&client, "counter").await, 0);
}

#[tokio::test]
async fn a_lock_call_completes_as_in_etcd_or_sooner() {
    let cluster = Cluster::start_three().await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let client = cluster.members[0].client();
    let refused = |status: Status| (status.code(), status.message().to_owned());
    let unknown = lock(ports[0], "l", 4711).await.expect_err("no such lease");
    assert_eq!(refused(unknown), (Code::Unknown, "etcdserver: requested lease not found".into()));
    let no_key = unlock(ports[0], "").await.expect_err("no key");
    assert_eq!(refused(no_key), (Code::Unknown, "etcdserver: key is not provided".into()));

    let [first, second, third] = [0x11, 0x22, 0x33];
    for lease in [first, second, third] {
        grant(&client, lease, LONG_S).await.expect("a lease");
    }
    let (key, revision) = lock(ports[0], "l", first).await.expect("nobody has it");
    assert_eq!(key, "l/11");
    // A repeated request rewrites the claim: see `tenure_kv::lock`.
    let (again, later) = lock(ports[1], "l", first).await.expect("it is the same one's");
    assert_eq!((again, later), (key.clone(), revision + 1));

    // The second client waits. The third gets an error as soon as its lease is revoked.
    let waiting = tokio::spawn(lock(ports[1], "l", second));
    eventually("it waits", async || (claims(&client, "l").await == 2).then_some(())).await;
    let expiring = tokio::spawn(lock(ports[2], "l", third));
    eventually("it waits, too", async || (claims(&client, "l").await == 3).then_some(())).await;
    client
        .lease
        .clone()
        .lease_revoke(LeaseRevokeRequest { id: third })
        .await
        .expect("it was there");
    let expired = expiring.await.expect("no panic").expect_err("its lease is gone");
    assert_eq!(refused(expired), (Code::Unknown, "mutex: session is expired".into()));

    // A request that times out leaves no claim behind.
    let mut hasty = tonic::Request::new(LockRequest { name: "l".into(), lease: 0 });
    hasty.set_timeout(Duration::from_millis(300));
    let status = locks(ports[2]).lock(hasty).await.expect_err("it takes longer");
    assert!(matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled), "{status}");
    eventually("its claim goes", async || (claims(&client, "l").await == 2).then_some(())).await;

    let released = unlock(ports[2], &key).await.expect("a release");
    let (key, taken) = waiting.await.expect("no panic").expect("its turn has come");
    assert_eq!((key.as_str(), taken), ("l/22", released), "taken at the revision of the release");
    assert_eq!(unlock(ports[0], "l/11").await.expect("nothing is there any more"), released);
}

/// Each client repeatedly requests the lock with one lease, from two members at a time, and cancels
/// each request after a short timeout. A cancelled request must not release the lock that another
/// request was granted.
#[tokio::test(flavor = "local", start_paused = true)]
#[ignore = "slow"]
async fn cancelled_lock_requests_do_not_break_mutual_exclusion() {
    const TIMES: usize = 15;
    let cluster = Cluster::in_process(3, |_| ()).await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let holders = Arc::new(AtomicUsize::new(0));
    let mut clients = JoinSet::new();
    for number in 0..5_usize {
        let client = cluster.members[0].client();
        let ports = ports.clone();
        let holders = holders.clone();
        clients.spawn(async move {
            let lease = grant(&client, 0, LONG_S).await.expect("a lease");
            for attempt in 0..TIMES {
                let mut turn = number + attempt;
                let key = loop {
                    turn += 1;
                    // The timeout grows, so that some attempt succeeds on a slow machine too.
                    let failed = turn - number - attempt - 1;
                    let time_limit = Duration::from_millis((2 + turn * 7 % 23 + failed) as u64);
                    let [one, other] =
                        [turn, turn + 1].map(|at| lock(ports[at % ports.len()], "hasty", lease));
                    let asked = async {
                        tokio::select! { held = one => held, held = other => held }
                    };
                    if let Ok(held) = tokio::time::timeout(time_limit, asked).await {
                        break held.expect("the lock").0;
                    }
                };
                assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0, "one holder at a time");
                // Long enough for the cancellations in flight to arrive.
                tokio::time::sleep(Duration::from_millis(10)).await;
                let is_there = client.range(&key, "").await.expect("a read").len() == 1;
                assert!(is_there, "the claim is still there");
                holders.fetch_sub(1, Ordering::SeqCst);
                unlock(ports[turn % ports.len()], &key).await.expect("a release");
            }
        });
    }
    clients.join_all().await;
}

#[tokio::test]
async fn when_a_leaders_lease_expires_the_next_candidate_leads() {
    let cluster = Cluster::start_three().await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let client = cluster.members[0].client();
    let campaign = async |position: usize, lease: i64, value: &'static str| {
        let request = CampaignRequest { name: "e".into(), lease, value: value.into() };
        let won = elections(ports[position]).campaign(request).await?.into_inner();
        Ok::<LeaderKey, Status>(won.leader.expect("a leader"))
    };
    let refused = |status: Status| (status.code(), status.message().to_owned());
    let name = LeaderRequest { name: "e".into() };
    let nobody = elections(ports[0]).leader(name.clone()).await.expect_err("nobody leads");
    assert_eq!(refused(nobody), (Code::Unknown, "election: no leader".into()));

    let mut observed =
        elections(ports[2]).observe(name.clone()).await.expect("a stream").into_inner();
    let mut leader_is = async |value: &'static str| {
        let leader = observed.message().await.expect("the stream goes on").expect("and has no end");
        assert_eq!(leader.kv.expect("a pair").value, value);
    };
    for lease in [1, 2] {
        grant(&client, lease, LONG_S).await.expect("a lease");
    }
    let first = campaign(0, 1, "one").await.expect("nobody else wants to");
    leader_is("one").await;
    let proclaim = |leader: &LeaderKey, value: &'static str| {
        let request = ProclaimRequest { leader: Some(leader.clone()), value: value.into() };
        let port = ports[1];
        async move { elections(port).proclaim(request).await.map(drop) }
    };
    proclaim(&first, "one more").await.expect("it leads");
    leader_is("one more").await;
    let too_large = Bytes::from(vec![b'v'; 1_600_000]);
    let request = CampaignRequest { name: "e".into(), lease: 2, value: too_large.clone() };
    let campaigned =
        elections(ports[1]).campaign(request).await.expect_err("a put would not be taken");
    let request = ProclaimRequest { leader: Some(first.clone()), value: too_large };
    let proclaimed = elections(ports[1]).proclaim(request).await.expect_err("nor this one");
    for status in [campaigned, proclaimed] {
        assert_eq!(refused(status), (Code::Unknown, "etcdserver: request is too large".into()));
    }
    let next = tokio::join!(campaign(1, 2, "two"), async {
        eventually("there are two", async || (claims(&client, "e").await == 2).then_some(())).await;
        client
            .lease
            .clone()
            .lease_revoke(LeaseRevokeRequest { id: 1 })
            .await
            .expect("it was there");
    });
    let second = next.0.expect("its turn has come");
    assert!(second.rev > first.rev, "the fencing token grows");
    leader_is("two").await;
    let late = proclaim(&first, "still me").await.expect_err("it leads no more");
    assert_eq!(refused(late), (Code::Unknown, "election: not leader".into()));
    let leader = elections(ports[0]).leader(name.clone()).await.expect("a leader").into_inner();
    assert_eq!(leader.kv.expect("a pair").key, second.key);

    // Resigning has no effect for `first`, which no longer leads.
    for resigning in [first, second] {
        let request = ResignRequest { leader: Some(resigning) };
        elections(ports[0]).resign(request).await.expect("nothing is said");
    }
    elections(ports[0]).leader(name).await.expect_err("nobody leads");
    let without = elections(ports[0]).resign(ResignRequest::default()).await.expect_err("of what?");
    assert_eq!(refused(without), (Code::Unknown, "\"leader\" field must be provided".into()));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_waiter_gets_the_lock_after_a_loss_of_the_quorum() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let port = cluster.members[0].client_port;
    let client = cluster.members[0].client();
    let lease = async || grant(&client, 0, LONG_S).await.expect("a lease");
    let (held, _) = lock(port, "l", lease().await).await.expect("the lock");
    let second = lease().await;
    let waiter = tokio::spawn(lock(port, "l", second));
    eventually("it waits", async || (claims(&client, "l").await == 2).then_some(())).await;
    cluster.members[1..].iter_mut().for_each(crate::cluster::Member::kill);
    tokio::time::sleep(Duration::from_secs(30)).await;
    cluster.start().await;
    assert_eq!(claims(&client, "l").await, 2);
    unlock(port, &held).await.expect("it is released");
    waiter.await.expect("no panic").expect("the lock");
}
