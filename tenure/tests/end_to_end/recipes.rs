//! The recipes of the client crate, used by several concurrent clients while members are killed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::{DeleteRangeRequest, LeaseRevokeRequest, PutRequest};
use tenure_api::session::{SERIAL, SESSION, SessionError, WINDOW};
use tenure_client::{
    Barrier, Chain, Client, ClientError, Counter, Election, Lock, Queue, Register, Session,
    Settings,
};
use tokio::task::JoinSet;
use tonic::Request;

use crate::cluster::Cluster;
use crate::eventually;

const TTL: Duration = Duration::from_secs(20);

fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.endpoints().split(',')).expect("endpoints")
}

async fn session(cluster: &Cluster) -> Session {
    Session::begin(&client(cluster), TTL).await.expect("a session")
}

/// Repeatedly kills and restarts the leader until all tasks in `work` are done, and returns their
/// results.
async fn under_killed_leaders<T: Send + 'static>(
    cluster: &mut Cluster,
    mut work: JoinSet<T>,
) -> Vec<T> {
    let mut done = Vec::new();
    loop {
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        let next = tokio::time::timeout(Duration::from_millis(200), work.join_next()).await;
        cluster.start().await;
        match next {
            Ok(Some(result)) => done.push(result.expect("no task panics")),
            Ok(None) => return done,
            Err(_) => {}
        }
    }
}

/// No increment of a shared counter is lost or applied twice, even though leaders are killed before
/// they respond. (L2 and Z2 in docs/internals/behaviours.md.)
#[tokio::test]
#[ignore = "slow"]
async fn l2_z2_concurrent_counter_increments_each_count_once() {
    const CLIENTS: i64 = 4;
    const ADDITIONS: i64 = 100;
    let mut cluster = Cluster::with_default_timeout().await;
    let mut work = JoinSet::new();
    for _ in 0..CLIENTS {
        let session = session(&cluster).await;
        work.spawn(async move {
            for _ in 0..ADDITIONS {
                Counter::new("counter").add(&session, 1).await.expect("an addition");
            }
        });
    }
    under_killed_leaders(&mut cluster, work).await;
    let sum = Counter::new("counter").get(&client(&cluster)).await.expect("a value");
    assert_eq!(sum, CLIENTS * ADDITIONS);
}

#[tokio::test]
async fn a_counter_that_would_overflow_keeps_its_value() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let session = session(&cluster).await;
    for (key, limit) in [("highest", i64::MAX), ("lowest", i64::MIN)] {
        let counter = Counter::new(key);
        counter.add(&session, limit).await.expect("the limit fits");
        let sum = counter.add(&session, limit.signum()).await;
        assert!(matches!(sum, Err(ClientError::Overflow(_))), "{sum:?}");
        assert_eq!(counter.get(session.client()).await.expect("a value"), limit);
    }
}

#[tokio::test]
async fn z1_exactly_one_concurrent_test_and_set_succeeds() {
    let cluster = Cluster::start_three().await;
    let register = Register::new("first");
    let mut work = JoinSet::new();
    for number in 0..8 {
        let session = session(&cluster).await;
        let register = register.clone();
        work.spawn(async move {
            register.test_and_set(&session, None, number.to_string()).await.expect("a response")
        });
    }
    assert_eq!(work.join_all().await.into_iter().filter(|&was_first| was_first).count(), 1);
    let session = session(&cluster).await;
    let value = register.get(session.client()).await.expect("a response").expect("a value");
    assert!(!register.test_and_set(&session, Some(b"no"), "x").await.expect("a response"));
    assert!(register.test_and_set(&session, Some(&value), "x").await.expect("a response"));
}

/// The lock has one holder at a time, and a former holder cannot write. (Z3, A1 and A3 in
/// docs/internals/behaviours.md.)
#[tokio::test]
async fn z3_a1_a3_a_lock_has_one_holder_while_leaders_are_killed() {
    let mut cluster = Cluster::with_default_timeout().await;
    let inside = Arc::new(AtomicUsize::new(0));
    let mut work = JoinSet::new();
    for _ in 0..6 {
        let session = session(&cluster).await;
        let inside = inside.clone();
        work.spawn(async move {
            let mut tokens = Vec::new();
            for _ in 0..5 {
                let held = Lock::new("lock").acquire(&session).await.expect("the lock");
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "somebody else has the lock");
                held.put("guarded", "v").await.expect("it is held");
                tokens.push(held.token());
                assert_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1);
                held.release().await.expect("a release");
            }
            tokens
        });
    }
    let mut tokens = under_killed_leaders(&mut cluster, work).await.concat();
    tokens.sort_unstable();
    assert!(tokens.windows(2).all(|pair| pair[0] < pair[1]), "a token was given twice: {tokens:?}");
}

/// In an election among clients, the next candidate leads when the leader's lease ends, and the old
/// leader can no longer write. (A2, A4 and Z4 in docs/internals/behaviours.md.)
#[tokio::test]
#[ignore = "slow"]
async fn z4_a2_a4_a_leader_that_is_gone_is_replaced_and_fenced_off() {
    let cluster = Cluster::start_three().await;
    let election = Election::new("election");
    let old = session(&cluster).await;
    let new = session(&cluster).await;
    let first = election.campaign(&old, "old").await.expect("nobody else is there");
    let waiting = {
        let election = election.clone();
        let new = new.clone();
        tokio::spawn(async move { election.campaign(&new, "new").await })
    };
    let leader = || election.leader(new.client());
    assert_eq!(leader().await.expect("a response").expect("a leader").value, "old");
    first.put("state", "1").await.expect("it leads");
    // End the old leader's session without its knowledge.
    let request = LeaseRevokeRequest { id: old.lease() };
    cluster.members[0].client().lease.clone().lease_revoke(request).await.expect("it was there");
    let second = waiting.await.expect("no panic").expect("it leads now");
    assert!(second.token() > first.token());
    assert_eq!(leader().await.expect("a response").expect("a leader").value, "new");
    let refused = first.put("state", "2").await.expect_err("it leads no more");
    assert!(matches!(refused, ClientError::SessionEnded | ClientError::Fenced), "{refused}");
    assert_eq!(new.client().get("state").await.expect("a response").expect("a value").value, "1");
    tokio::time::timeout(TTL, old.ended()).await.expect("it learns of it");
}

#[tokio::test]
async fn z5_readers_see_all_settings_of_one_publication() {
    const COUNT: usize = 150;
    let cluster = Cluster::start_three().await;
    let settings = Settings::new("settings");
    let writer = session(&cluster).await;
    let publish = {
        let settings = settings.clone();
        tokio::spawn(async move {
            for round in 0..20 {
                let values =
                    (0..COUNT).map(|name| (name.to_string().into(), round.to_string().into()));
                settings.publish(&writer, &values.collect()).await.expect("a publication");
            }
        })
    };
    let reader = client(&cluster);
    while !publish.is_finished() {
        let Some(values): Option<BTreeMap<Bytes, Bytes>> =
            settings.read(&reader).await.expect("a read")
        else {
            continue;
        };
        let first = values.values().next().expect("there are some");
        assert!(values.len() == COUNT && values.values().all(|value| value == first), "{values:?}");
    }
    publish.await.expect("no panic");
}

#[tokio::test]
async fn z6_after_a_sync_a_member_shows_what_was_written_before() {
    let cluster = Cluster::start_three().await;
    let session = session(&cluster).await;
    for round in 0..50 {
        session.put("k", round.to_string()).await.expect("a put");
        for member in cluster.endpoints().split(',') {
            let member = Client::new([member]).expect("an endpoint");
            let revision = member.sync().await.expect("a sync");
            let pair = member.get_local("k").await.expect("a read").expect("it is there");
            assert!(pair.value == round.to_string() && pair.mod_revision <= revision);
        }
    }
}

#[tokio::test]
async fn z7_all_agree_on_the_chain_of_replicas() {
    let cluster = Cluster::start_three().await;
    let chain = Chain::new("chain");
    let watcher = client(&cluster);
    let mut sessions = Vec::new();
    let mut known = chain.read(&watcher).await.expect("a read");
    for address in ["a", "b", "c"] {
        let session = session(&cluster).await;
        chain.join(&session, address).await.expect("a place");
        let next = chain.changed(&watcher, &known).await.expect("a change");
        assert!(next.epoch > known.epoch);
        known = next;
        sessions.push(session);
    }
    let addresses = |known: &tenure_client::Replicas| -> Vec<Bytes> {
        known.replicas.iter().map(|replica| replica.address.clone()).collect()
    };
    assert_eq!(addresses(&known), ["a", "b", "c"]);
    sessions.remove(0).end().await.expect("an end");
    known = chain.changed(&watcher, &known).await.expect("a change");
    assert_eq!(addresses(&known), ["b", "c"], "the next one is the head");
}

#[tokio::test]
#[ignore = "slow"]
async fn each_value_of_a_queue_is_taken_once() {
    const VALUES: usize = 60;
    let mut cluster = Cluster::with_default_timeout().await;
    let queue = Queue::new("queue");
    let writer = session(&cluster).await;
    let mut work = JoinSet::new();
    for _ in 0..3 {
        let queue = queue.clone();
        let session = session(&cluster).await;
        work.spawn(async move {
            let mut taken = Vec::new();
            while taken.last().is_none_or(|value| value != "end") {
                taken.push(queue.pop(&session).await.expect("a value"));
            }
            taken
        });
    }
    for number in 0..VALUES {
        queue.push(&writer, format!("{number:02}")).await.expect("a push");
    }
    for _ in 0..3 {
        queue.push(&writer, "end").await.expect("a push");
    }
    let mut taken = under_killed_leaders(&mut cluster, work).await.concat();
    taken.retain(|value| value != "end");
    taken.sort_unstable();
    let expected: Vec<Bytes> = (0..VALUES).map(|number| format!("{number:02}").into()).collect();
    assert_eq!(taken, expected);
}

#[tokio::test]
async fn a_barrier_opens_for_all_at_once() {
    let cluster = Cluster::start_three().await;
    let entered = Arc::new(AtomicUsize::new(0));
    let mut work = JoinSet::new();
    for _ in 0..3 {
        let session = session(&cluster).await;
        let entered = entered.clone();
        work.spawn(async move {
            let barrier = Barrier::new("barrier", 3);
            entered.fetch_add(1, Ordering::SeqCst);
            barrier.enter(&session).await.expect("all come");
            assert_eq!(entered.load(Ordering::SeqCst), 3);
            barrier.leave(&session).await.expect("all leave");
        });
    }
    work.join_all().await;
}

/// Runs `work` while background clients keep writing and compacting up to their latest write.
async fn under_compactions<T>(cluster: &Cluster, work: impl Future<Output = T>) -> T {
    let mut others = JoinSet::new();
    for _ in 0..4 {
        let client = cluster.members[0].client();
        others.spawn(async move {
            loop {
                let revision = client.put("busy", "v").await.expect("a put");
                // This fails if another client has already compacted further.
                let _ = client.compact(revision).await;
            }
        });
    }
    work.await
}

/// The client recipes `Queue::pop` and `Chain::changed` wait by reading first, and then watching
/// from the revision of that read. They must succeed even if that revision is compacted before the
/// watch starts.
#[tokio::test]
#[ignore = "slow"]
async fn waiting_for_a_value_or_a_chain_survives_a_compaction() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let taker = session(&cluster).await;
    let giver = session(&cluster).await;
    let queue = Queue::new("queue");
    let chain = Chain::new("chain");
    let work = async {
        let mut known = chain.read(taker.client()).await.expect("a read");
        let mut replicas = Vec::new();
        for number in 0..50 {
            let (value, next, ()) =
                tokio::join!(queue.pop(&taker), chain.changed(taker.client(), &known), async {
                    // These round trips give the other two calls time to start waiting.
                    for _ in 0..3 {
                        giver.client().sync().await.expect("a response");
                    }
                    queue.push(&giver, number.to_string()).await.expect("a push");
                    let replica = session(&cluster).await;
                    chain.join(&replica, "replica").await.expect("a place");
                    replicas.push(replica);
                });
            assert_eq!(value.expect("a value"), number.to_string());
            known = next.expect("a chain");
        }
    };
    under_compactions(&cluster, Box::pin(work)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_barrier_opens_and_closes_for_all_though_everything_is_compacted() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let mut work = JoinSet::new();
    let rounds = Arc::new([0; 3].map(AtomicUsize::new));
    for number in 0..3 {
        let session = session(&cluster).await;
        let rounds = rounds.clone();
        work.spawn(async move {
            let barrier = Barrier::new("barrier", 3);
            for round in 1..=40 {
                rounds[number].store(round, Ordering::SeqCst);
                barrier.enter(&session).await.expect("all come");
                let all = || rounds.iter().map(|round| round.load(Ordering::SeqCst));
                assert!(all().all(|other| other == round), "{round}: {rounds:?}");
                barrier.leave(&session).await.expect("all leave");
            }
        });
    }
    under_compactions(&cluster, work.join_all()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_session_expires_locally_when_the_cluster_is_down() {
    let mut cluster = Cluster::with_default_timeout().await;
    let session =
        Session::begin(&client(&cluster), Duration::from_secs(2)).await.expect("a session");
    session.create("mark", "v").await.expect("a response").expect("the key is new");
    for member in &mut cluster.members {
        member.kill();
    }
    tokio::time::timeout(Duration::from_secs(30), session.ended())
        .await
        .expect("it does not wait for a response");
    assert!(matches!(session.put("k", "v").await, Err(ClientError::SessionEnded)));
    cluster.start().await;
    eventually("the lease ends", async || {
        client(&cluster).get("mark").await.is_ok_and(|mark| mark.is_none()).then_some(())
    })
    .await;
}

/// Wraps `message` in a request with the session and serial number that identify it for
/// exactly-once execution.
fn repeatable<T>(message: T, session: &Session, serial: &str) -> Request<T> {
    let mut request = Request::new(message);
    let lease = format!("{:x}", session.lease());
    request.metadata_mut().insert(SESSION, lease.parse().expect("digits"));
    request.metadata_mut().insert(SERIAL, serial.parse().expect("plain text"));
    request
}

#[tokio::test]
async fn an_invalid_session_is_reported_and_nothing_is_executed() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let session = session(&cluster).await;
    let client = cluster.members[0].client();
    let put = || PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    let refused =
        |status: tonic::Status| SessionError::from_status(&status).expect("an error of sessions");
    let first =
        client.kv.clone().put(repeatable(put(), &session, "7")).await.expect("a put").into_inner();
    let again =
        client.kv.clone().put(repeatable(put(), &session, "7")).await.expect("a put").into_inner();
    assert_eq!(first, again);
    // A different request with the same serial number is rejected.
    let delete = DeleteRangeRequest { key: "k".into(), ..DeleteRangeRequest::default() };
    let deleted = client.kv.clone().delete_range(repeatable(delete, &session, "7")).await;
    assert_eq!(refused(deleted.expect_err("the number is used")), SessionError::Reused);
    for serial in ["0", "x", ""] {
        let status = client.kv.clone().put(repeatable(put(), &session, serial)).await;
        assert_eq!(refused(status.expect_err("no number")), SessionError::Invalid);
    }
    let mut forgetful = repeatable(put(), &session, "99");
    forgetful.metadata_mut().insert(WINDOW, 1.into());
    client.kv.clone().put(forgetful).await.expect("a put");
    let old = client.kv.clone().put(repeatable(put(), &session, "7")).await;
    assert_eq!(refused(old.expect_err("it is forgotten")), SessionError::TooOld);
    client
        .lease
        .clone()
        .lease_revoke(LeaseRevokeRequest { id: session.lease() })
        .await
        .expect("it was there");
    let ended = client.kv.clone().put(repeatable(put(), &session, "100")).await;
    assert_eq!(refused(ended.expect_err("the session has ended")), SessionError::NotFound);
    assert_eq!(client.status().await.expect("a status").header.expect("a header").revision, 3);
}
