//! Repeated `kill -9` under load: no acknowledged write is lost, and all members converge.

use crate::cluster::Cluster;
use crate::eventually;
use crate::load::Load;

/// The number of acknowledged writes between two kills.
const WRITES: u64 = 100;

/// Stops the load, and asserts that every member has all acknowledged writes and the same state.
async fn assert_nothing_lost(cluster: &mut Cluster, load: Load) {
    let written = load.finish().await;
    cluster.healthy().await;
    for client in cluster.clients() {
        written.assert_kept(&client).await;
    }
    cluster.assert_equal().await;
}

#[tokio::test]
async fn kill_of_each_member_in_turn_loses_nothing() {
    let mut cluster = Cluster::with_default_timeout().await;
    let load = Load::start(&cluster.clients());
    for position in 0..cluster.members.len() {
        load.progress(WRITES).await;
        cluster.members[position].kill();
        load.progress(WRITES).await;
        cluster.start().await;
    }
    assert_nothing_lost(&mut cluster, load).await;
}

#[tokio::test]
async fn kill_of_the_leader_under_load_loses_nothing() {
    let mut cluster = Cluster::with_default_timeout().await;
    let load = Load::start(&cluster.clients());
    for _ in 0..3 {
        let killed = cluster.leader().await;
        load.progress(WRITES).await;
        cluster.members[killed].kill();
        load.progress(WRITES).await;
        let next = cluster.leader().await;
        assert_ne!(next, killed, "a dead member leads");
        cluster.start().await;
    }
    assert_nothing_lost(&mut cluster, load).await;
}

#[tokio::test]
async fn kill_of_all_members_at_once_loses_nothing() {
    let mut cluster = Cluster::with_default_timeout().await;
    let load = Load::start(&cluster.clients());
    for _ in 0..2 {
        load.progress(WRITES).await;
        for member in &mut cluster.members {
            member.kill();
        }
        cluster.start().await;
    }
    load.progress(WRITES).await;
    assert_nothing_lost(&mut cluster, load).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn without_a_quorum_nothing_is_acknowledged() {
    let mut cluster = Cluster::with_default_timeout().await;
    let leader = cluster.leader().await;
    for (_, member) in
        cluster.members.iter_mut().enumerate().filter(|(position, _)| *position != leader)
    {
        member.kill();
    }
    let client = cluster.members[leader].client();
    // The leader has not yet noticed the loss of its quorum, so it appends the request to its log.
    let status = client.put_once("alone", "v").await.expect_err("no quorum");
    assert!(status.message().starts_with("etcdserver: request timed out"), "{status}");
    let status = client.status().await.expect("a status");
    assert_eq!((status.leader, &status.errors[..]), (0, &["etcdserver: no leader".to_owned()][..]));
    cluster.start().await;
    eventually("a quorum again", async || client.put("together", "v").await.ok()).await;
    cluster.assert_equal().await;
}

#[tokio::test]
async fn a_leader_that_falls_silent_is_suspected_before_the_election_timeout() {
    // A follower that was stalled itself does not suspect the leader, so a busy machine may need
    // another try.
    eventually("a follower suspects it", async || {
        let cluster = Cluster::with_flags(3, &["--election-timeout=3000"]).await;
        let leader = cluster.leader().await;
        cluster.members[leader].process().signal(rustix::process::Signal::STOP);
        let followers = [1, 2].map(|next| &cluster.members[(leader + next) % 3]);
        eventually("a put", async || followers[0].client().put("k", "v").await.ok()).await;
        let mut elections = 0;
        for follower in followers {
            elections += follower.metric("tenure_elections_total", "silence").await;
        }
        (elections > 0).then_some(())
    })
    .await;
}
