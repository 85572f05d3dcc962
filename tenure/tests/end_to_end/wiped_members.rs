//! Members whose data directories were wiped must not bootstrap a second cluster, even if they are
//! a majority. The simulated operator of `tenure-server-sim` covers further cases.

use std::fs;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;

use crate::client::stream_channel;
use crate::cluster::{Cluster, Member};
use crate::continuous_backup::Backup;
use crate::eventually;

fn wipe(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("its data");
}

async fn assert_stops(member: &mut Member) {
    assert!(!member.ended().await.success());
    assert!(member.log().contains("has already been bootstrapped"), "{}", member.log());
}

/// Returns a cluster of three with one key, whose second and third members are stopped and wiped.
async fn with_two_wiped() -> Cluster {
    let mut cluster = Cluster::start_three().await;
    cluster.members[0].client().put("k", "v").await.expect("a put");
    for member in &mut cluster.members[1..] {
        // A test counts this line, and a kill loses the lines that are not written yet.
        member.await_log("ready to serve client requests").await;
        wipe(member);
    }
    cluster
}

/// Restarts the first member with `--force-new-cluster`, as the wiped members' error message
/// advises, and asserts that it still has the key.
async fn assert_holder_has_the_key(cluster: &mut Cluster) {
    let mut command = cluster.command(0);
    command.arg("--force-new-cluster");
    cluster.members[0].launch(command);
    cluster.members[0].healthy().await;
    assert_eq!(cluster.members[0].client().get("k").await.expect("a read").as_deref(), Some("v"));
}

#[tokio::test]
async fn a_wiped_majority_stays_stopped_even_while_the_intact_member_is_down() {
    let mut cluster = with_two_wiped().await;
    for has_holder in [true, false] {
        (1..3).for_each(|position| cluster.launch(position));
        for member in &mut cluster.members[1..] {
            assert_stops(member).await;
            assert_eq!(
                member.log().matches("ready to serve client requests").count(),
                1,
                "before the wipe"
            );
        }
        if has_holder {
            cluster.members[0].kill();
        }
    }
    assert_holder_has_the_key(&mut cluster).await;
}

#[tokio::test]
async fn a_wiped_majority_waits_for_the_member_that_is_down() {
    let mut cluster = with_two_wiped().await;
    cluster.members[0].kill();
    (1..3).for_each(|position| cluster.launch(position));
    cluster.members[1].await_log("--bootstrap-with-majority").await;
    assert!(cluster.members[1].log().contains(&format!("\"{}\"", cluster.members[0].name)));
    assert!(cluster.members[1].client().get("k").await.is_err(), "there is no empty store");
    cluster.launch(0);
    for member in &mut cluster.members[1..] {
        assert_stops(member).await;
    }
}

#[tokio::test]
async fn no_empty_cluster_begins_beside_a_backup_unless_a_flag_allows_it() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(1);
    cluster.start().await;
    cluster.members[0].client().put("k", "v").await.expect("a put");
    backup.await_revision(2).await;
    wipe(&mut cluster.members[0]);

    cluster.launch(0);
    assert!(!cluster.members[0].ended().await.success());
    let log = cluster.members[0].log();
    assert!(log.contains("earlier cluster") && log.contains("--bootstrap-despite-backup"), "{log}");
    assert!(!cluster.members[0].data_dir.exists(), "a restore needs no cleanup");

    // The file system of the backup is not mounted yet.
    fs::rename(backup.path("bucket"), backup.path("unmounted")).expect("the backup");
    cluster.launch(0);
    assert!(!cluster.members[0].ended().await.success());
    assert!(cluster.members[0].log().contains("cannot be checked"), "{}", cluster.members[0].log());

    let mut command = cluster.command(0);
    command.arg("--bootstrap-despite-backup");
    cluster.members[0].launch(command);
    cluster.healthy().await;
    assert_eq!(cluster.members[0].client().get("k").await.expect("a read"), None);
}

/// The advice for a lost cluster would do harm to one that serves.
#[tokio::test]
async fn a_wiped_member_of_a_running_cluster_is_not_told_to_restore_the_backup() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(3);
    cluster.start().await;
    cluster.members[0].client().put("k", "v").await.expect("a put");
    backup.await_revision(2).await;
    wipe(&mut cluster.members[2]);
    cluster.launch(2);
    assert_stops(&mut cluster.members[2]).await;
}

#[tokio::test]
async fn a_wiped_member_that_claims_to_join_stops_too() {
    let mut cluster = with_two_wiped().await;
    cluster.launch_joining(1);
    assert_stops(&mut cluster.members[1]).await;
}

/// The member that bootstrapped the cluster alone loses its data after a second member has joined.
/// On its next start it must exit, rather than run as a new cluster. This can happen with kubeadm,
/// whose first member lists only itself in `--initial-cluster`.
#[tokio::test]
async fn a_wiped_sole_founder_is_stopped_by_a_member_that_was_added_later() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    let second = cluster.push_member();
    let peer_urls = vec![cluster.members[second].peer_url()];
    let add = tenure_api::pb::etcdserverpb::MemberAddRequest { peer_urls, is_learner: false };
    let channel = stream_channel(cluster.members[0].client_port);
    let mut members = ClusterClient::new(channel);
    members.member_add(add).await.expect("it is added");
    cluster.launch_joining(second);
    eventually("it votes", async || cluster.members[second].client().put("k", "v").await.ok())
        .await;
    wipe(&mut cluster.members[0]);
    cluster.launch(0);
    assert_stops(&mut cluster.members[0]).await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_first_start_needs_all_founders() {
    let mut cluster = Cluster::new_in_process(3, |_| ());
    (0..2).for_each(|position| cluster.launch(position));
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(cluster.members[0].client().put("k", "v").await.is_err());
    cluster.launch(2);
    cluster.healthy().await;
}

/// Returns a cluster with three members in `--initial-cluster`, of which the second has never
/// started. The other two have committed a write and were killed. Only the third has been
/// restarted.
async fn with_one_of_two_founders() -> Cluster {
    let mut cluster = Cluster::new_in_process(3, |config| config.bootstrap_with_majority = true);
    for position in [0, 2] {
        cluster.launch(position);
    }
    let client = cluster.members[2].client();
    eventually("a put", async || client.put("k", "v").await.ok()).await;
    for position in [0, 2] {
        cluster.members[position].kill();
    }
    cluster.launch(2);
    cluster
}

/// Of the three initial members, A is running, B is down, and C starts with no data. A and C must
/// not elect a leader. A has never been connected to C, so it cannot rule out that C was wiped
/// after committing writes with B.
#[tokio::test(flavor = "local", start_paused = true)]
async fn an_empty_member_does_not_elect_a_founder_that_may_be_stale() {
    let mut cluster = with_one_of_two_founders().await;
    cluster.launch(1);
    // Long enough for the wait for unresponsive founders, plus several election timeouts.
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert!(cluster.members[2].client().get("k").await.is_err());
    cluster.launch(0);
    cluster.healthy().await;
    assert_eq!(cluster.members[1].client().get("k").await.expect("a read").as_deref(), Some("v"));
}

/// A member with no data starts with `--initial-cluster-state=existing` while only one of the other
/// two members is running. The two must not elect a leader, since the running member may be stale.
#[tokio::test(flavor = "local", start_paused = true)]
async fn a_member_that_joins_does_not_vote_before_it_has_an_entry() {
    let mut cluster = with_one_of_two_founders().await;
    cluster.launch_joining(1);
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(cluster.members[2].client().get("k").await.is_err());
    cluster.launch(0);
    cluster.healthy().await;
}
