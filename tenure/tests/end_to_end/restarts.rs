//! Members that are stopped and restarted: immediately, after falling behind, or all together.

use std::time::Duration;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::eventually;
use crate::load::Load;

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_restart_of_all_continues_with_the_same_data() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let client = cluster.members[0].client();
    let mut revision = 0;
    for number in 0..50 {
        revision = client.put(&format!("k{number:02}"), "v").await.expect("a put");
    }
    client.compact(revision - 10).await.expect("a compaction");
    let term = client.status().await.expect("a status").raft_term;
    for position in 0..cluster.members.len() {
        assert!(cluster.members[position].terminate().await.success());
    }
    cluster.start().await;
    for client in cluster.clients() {
        assert_eq!(client.range("k", "l").await.expect("a range").len(), 50);
        let status = client.status().await.expect("a status");
        assert!(status.raft_term > term, "terms only grow");
        assert_eq!(
            client.hash_kv(revision).await.expect("a hash").1,
            revision - 10,
            "the compaction is kept"
        );
    }
    assert_eq!(client.put("next", "v").await.expect("a put"), revision + 1);
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_follower_far_behind_is_sent_a_checkpoint() {
    const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
    let mut cluster = Cluster::in_process(3, |config| {
        (config.snapshot_count, config.snapshot_catchup_entries) = (100, 10);
    })
    .await;
    let follower = (cluster.leader().await + 1) % 3;
    let load = Load::start(&cluster.clients());
    load.progress(50).await;
    cluster.members[follower].kill();
    // The leader retains its log for a follower that has responded within the election timeout,
    // however much is written meanwhile.
    let killed = Instant::now();
    while killed.elapsed() <= ELECTION_TIMEOUT {
        load.progress(50).await;
    }
    load.progress(1000).await;
    cluster.launch(follower);
    cluster.healthy().await;
    let written = load.finish().await;
    written.assert_kept(&cluster.members[follower].client()).await;
    cluster.assert_equal().await;
    let installed = cluster.members[follower].metric("tenure_snapshots_installed_total", "").await;
    assert!(installed > 0, "it caught up without a checkpoint");
    // The follower restarts from the snapshot that it received.
    cluster.members[follower].kill();
    cluster.start().await;
    written.assert_kept(&cluster.members[follower].client()).await;
    cluster.assert_equal().await;
}

/// Returns the number of elections that the members other than `leader` have started because of a
/// leadership transfer.
async fn transfers(cluster: &Cluster, leader: usize) -> u64 {
    let mut count = 0;
    for next in [1, 2] {
        count +=
            cluster.members[(leader + next) % 3].metric("tenure_elections_total", "transfer").await;
    }
    count
}

#[tokio::test]
async fn sigterm_transfers_leadership() {
    let mut cluster = Cluster::start_three().await;
    let load = Load::start(&cluster.clients());
    for _ in 0..3 {
        load.progress(50).await;
        let leader = cluster.leader().await;
        let before = cluster.members[leader].client().status().await.expect("a status").raft_term;
        let transfers_before = transfers(&cluster, leader).await;
        assert!(cluster.members[leader].terminate().await.success());
        // No member had to notice the loss of the leader: there was one election, won by the chosen
        // successor.
        let next = cluster.leader().await;
        let after = cluster.members[next].client().status().await.expect("a status").raft_term;
        assert_eq!((next != leader, after), (true, before + 1));
        assert_eq!(transfers(&cluster, leader).await, transfers_before + 1);
        load.progress(50).await;
        cluster.start().await;
    }
    let written = load.finish().await;
    for client in cluster.clients() {
        written.assert_kept(&client).await;
    }
    cluster.assert_equal().await;
}

#[tokio::test]
async fn a_member_that_stops_lets_requests_in_flight_finish() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    let client = cluster.members[0].client();
    client.put("before", "v").await.expect("a put");
    let puts = (0..64).map(|number| format!("k{number}")).map(|key| {
        let client = client.clone();
        tokio::spawn(async move { client.put(&key, "v").await })
    });
    let puts = puts.collect::<Vec<_>>();
    let stopped = cluster.members[0].terminate().await;
    assert!(stopped.success(), "{stopped}");
    cluster.start().await;
    for (number, put) in puts.into_iter().enumerate() {
        let kept =
            eventually("the member reads", async || client.get(&format!("k{number}")).await.ok())
                .await;
        if put.await.expect("a put does not panic").is_ok() {
            assert_eq!(kept.as_deref(), Some("v"), "put {number} was acknowledged");
        }
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_new_member_writes_less_than_four_megabytes() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let path = format!("/proc/{}/io", cluster.members[0].process().id());
    let spare = cluster.members[0].data_dir.join("member/wal/spare-0000000000000001");
    eventually("the next segment is prepared", async || {
        spare.metadata().ok().filter(|it| it.len() >= 1 << 20)
    })
    .await;
    let counters = std::fs::read_to_string(path).expect("the process is there");
    let written =
        counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok());
    assert!(written.is_some_and(|bytes| bytes < 4_000_000), "{counters}");
}
