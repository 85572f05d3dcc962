//! The latency of requests between zones, on simulated machines and in simulated time. Member 1
//! leads.

use std::time::Duration;

use tenure_runtime::testing::Cluster;
use tenure_runtime::{EarlyCommit, Member, Options};
use tokio::time::{Instant, sleep};

use crate::cluster::Counter;
use crate::one_way::elect;

const ONE_WAY_MS: u64 = 20;

/// Starts a member for each of `delays_ms`. A message takes the delays of both of its ends.
async fn start(
    delays_ms: &[u64],
    configure: fn(Options) -> Options,
) -> (Cluster, Vec<Member<Counter>>) {
    let cluster = Cluster::new(1, delays_ms.len() as u8);
    let mut members = Vec::new();
    for (number, &delay_ms) in (0..).zip(delays_ms) {
        cluster.machine(number).set_link_delay(Duration::from_millis(delay_ms));
        let options = configure(cluster.options(number));
        members.push(Member::start(options, Counter::default()).await.unwrap());
    }
    elect(&members, 1).await;
    members[1].propose(1).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    (cluster, members)
}

/// Returns how often a write, and then a read, crosses between zones: twice for each round trip.
/// It takes the median, because a simulated disk is occasionally slow.
async fn crossings(member: &Member<Counter>) -> [u64; 2] {
    let mut writes = Vec::new();
    let mut reads = Vec::new();
    for _ in 0..5 {
        let began = Instant::now();
        member.propose(1).await.unwrap();
        let written = Instant::now();
        member.read(|_| ()).await.unwrap();
        writes.push(written - began);
        reads.push(written.elapsed());
    }
    [writes, reads].map(|mut took| {
        took.sort();
        took[took.len() / 2].as_millis() as u64 / ONE_WAY_MS
    })
}

#[tokio::test(start_paused = true)]
async fn a_follower_saves_a_round_trip_by_default() {
    for (size, at_follower) in [(3, [2, 2]), (5, [3, 2])] {
        let (_cluster, members) = start(&vec![ONE_WAY_MS / 2; size], |it| it).await;
        assert_eq!(crossings(&members[0]).await, at_follower);
        assert_eq!(crossings(&members[1]).await, [2, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn early_commit_can_be_disabled() {
    let (_cluster, members) =
        start(&[ONE_WAY_MS / 2; 3], |it| it.early_commit(EarlyCommit::Off)).await;
    assert_eq!(crossings(&members[0]).await, [4, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_far_from_a_quorum_takes_one_round_trip() {
    let (_cluster, members) =
        start(&[ONE_WAY_MS, 0, 0], |it| it.early_commit(EarlyCommit::Off)).await;
    assert_eq!(crossings(&members[0]).await, [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn reads_do_not_wait_for_slow_disks() {
    let (cluster, members) = start(&[ONE_WAY_MS / 2; 3], |it| it.leader_placement(false)).await;
    for follower in [0, 2] {
        cluster.machine(follower).set_disk_delay(Duration::from_millis(300));
    }
    for _ in 0..20 {
        members[1].propose(1).await.unwrap();
    }
    let read = async {
        sleep(Duration::from_millis(10)).await;
        let began = Instant::now();
        members[1].read(|_| ()).await.unwrap();
        began.elapsed()
    };
    let (written, took) = tokio::join!(members[1].propose(1), read);
    written.unwrap();
    assert_eq!(took.as_millis() as u64 / ONE_WAY_MS, 2);
}
