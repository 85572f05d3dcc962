//! Recovery from the permanent loss of a majority: `--force-new-cluster` makes a survivor the only
//! member, and new members are added to it.

use std::fs;
use std::process::Command;

use tokio::net::{TcpListener, TcpStream};

use crate::backups::{restore, run};
use crate::cluster::{Cluster, DEFAULT_TIMEOUT, Member};
use crate::eventually;
use crate::load::Load;
use crate::members::{REMOVED, add, ask, await_voter, endpoint, id_of};

/// The number of acknowledged writes between two faults.
const WRITES: u64 = 50;

/// Starts a member with `--force-new-cluster`.
fn launch_forced(cluster: &mut Cluster, position: usize) {
    let mut command = cluster.command(position);
    command.arg("--force-new-cluster");
    cluster.members[position].launch(command);
}

/// Creates a lease with a key, and the user `root`, through the endpoint `at`. Returns the lease
/// id.
async fn prepare(at: &str) -> String {
    let granted = ask(at, &["lease", "grant", "6000"]).await.expect("a lease");
    let lease = granted.split(' ').nth(1).expect("the second word is its id").to_owned();
    ask(at, &["put", "leased", "v", "--lease", &lease]).await.expect("a put");
    for words in ["user add root:secret", "role add root", "user grant-role root root"] {
        ask(at, &words.split(' ').collect::<Vec<_>>()).await.expect("it is done");
    }
    lease
}

/// Starts a member that `--force-new-cluster` has dropped from the cluster, and asserts that it
/// learns of its removal and exits cleanly.
async fn assert_turned_away(cluster: &mut Cluster, position: usize) {
    cluster.launch(position);
    let member = &mut cluster.members[position];
    assert!(member.ended().await.success(), "it stops in good order");
    assert!(member.log().contains(REMOVED), "{}", member.log());
}

/// Wipes a member that `--force-new-cluster` has dropped, adds it to the cluster again through the
/// endpoint `at`, and waits until it is a voter.
async fn add_again(cluster: &mut Cluster, at: &str, position: usize) {
    let member = &cluster.members[position];
    fs::remove_dir_all(&member.data_dir).expect("its data");
    let name = member.name.clone();
    let url = member.peer_url();
    ask(at, &["member", "add", &name, "--peer-urls", &url]).await.expect("a new member");
    cluster.launch_joining(position);
    await_voter(cluster, position).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_survivor_continues_with_everything_and_others_join_it() {
    let mut cluster =
        Cluster::with_flags(3, &["--bcrypt-cost", "4", "--snapshot-count", "100", DEFAULT_TIMEOUT])
            .await;
    let leader = cluster.leader().await;
    let survivor = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let at = endpoint(&cluster, survivor);
    let id = id_of(&cluster, survivor).await;
    let lease = prepare(&at).await;
    let load = Load::start(&cluster.clients());
    load.progress(4 * WRITES).await;
    // From here on every quorum includes the survivor, so it has all acknowledged writes.
    cluster.members[other].kill();
    load.progress(WRITES).await;
    cluster.members[leader].kill();
    fs::remove_dir_all(&cluster.members[leader].data_dir).expect("its data");
    let written = load.finish().await;
    cluster.members[survivor].kill();

    launch_forced(&mut cluster, survivor);
    cluster.healthy().await;
    let client = cluster.members[survivor].client();
    written.assert_kept(&client).await;
    let listed = ask(&at, &["member", "list"]).await.expect("a list");
    let name = cluster.members[survivor].name.clone();
    assert!(
        listed.starts_with(&format!("{id}, started, {name}, ")) && listed.lines().count() == 1,
        "{listed}"
    );
    let leased = ask(&at, &["lease", "timetolive", &lease, "--keys"]).await.expect("the lease");
    assert!(leased.contains("granted with TTL(6000s)") && leased.contains("[leased]"), "{leased}");

    // One lost member comes back with its data, the other with an empty disk and the flags of a new
    // cluster.
    for lost in [other, leader] {
        assert_turned_away(&mut cluster, lost).await;
    }
    written.assert_kept(&client).await;
    for lost in [other, leader] {
        add_again(&mut cluster, &at, lost).await;
    }
    cluster.assert_equal().await;

    // A restart with the flag left in place must not remove the new members.
    cluster.members[survivor].kill();
    launch_forced(&mut cluster, survivor);
    cluster.healthy().await;
    cluster.members[survivor].await_log("--force-new-cluster is ignored").await;
    let listed = ask(&at, &["member", "list"]).await.expect("a list");
    assert_eq!(listed.lines().count(), 3, "nobody is thrown out: {listed}");
    ask(&at, &["auth", "enable"]).await.expect("there is a root");
    let got = ask(&at, &["get", "leased", "--print-value-only", "--user", "root:secret"]).await;
    assert_eq!(got.as_deref(), Ok("v\n"));
}

#[tokio::test]
async fn force_new_cluster_is_refused_while_other_members_run() {
    let mut cluster = Cluster::start_three().await;
    let position = (cluster.leader().await + 1) % 3;
    cluster.members[position].kill();
    launch_forced(&mut cluster, position);
    assert_eq!(cluster.members[position].ended().await.code(), Some(2));
    let said = cluster.members[position].log();
    for member in cluster.members.iter().filter(|member| member.is_running()) {
        assert!(said.contains(&format!("{} at {}", member.name, member.peer_url())), "{said}");
    }
    cluster.start().await;
    cluster.assert_equal().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_member_unknown_to_the_survivor_is_rejected() {
    let mut cluster = Cluster::with_flags(3, &[DEFAULT_TIMEOUT]).await;
    assert!(cluster.members[2].terminate().await.success());
    let (added, _) = add(&mut cluster, 0, &["--learner"]).await;
    cluster.launch_joining(added);
    let at = endpoint(&cluster, added);
    let put = cluster.members[0].client().put("key", "value").await;
    put.expect("a put");
    let read = async || {
        ask(&at, &["get", "key", "--consistency=s"])
            .await
            .ok()
            .filter(|said| said.contains("value"))
    };
    eventually("it has caught up", read).await;
    for position in [0, 1, added] {
        cluster.members[position].kill();
    }
    launch_forced(&mut cluster, 2);
    cluster.members[2].healthy().await;
    assert_turned_away(&mut cluster, added).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_survivor_may_move_to_the_address_of_a_lost_member() {
    let mut cluster = Cluster::with_flags(2, &[]).await;
    cluster.members[1].client().put("key", "value").await.expect("a put");
    cluster.members.iter_mut().for_each(Member::kill);
    fs::remove_dir_all(&cluster.members[0].data_dir).expect("its data");
    fs::rename(&cluster.members[1].data_dir, &cluster.members[0].data_dir).expect("it moves");
    launch_forced(&mut cluster, 0);
    cluster.members[0].healthy().await;
    assert_eq!(
        cluster.members[0].client().get("key").await.expect("a read").as_deref(),
        Some("value")
    );
}

#[tokio::test]
async fn members_that_all_have_the_flag_do_not_continue_separately() {
    let mut cluster = Cluster::with_flags(2, &[]).await;
    cluster.members.iter_mut().for_each(Member::kill);
    // Simulates a member that is still loading its data: it listens, but does not respond yet.
    let slow = TcpListener::bind(("127.0.0.1", cluster.members[1].peer_port))
        .await
        .expect("the port is free");
    launch_forced(&mut cluster, 0);
    let _probe = slow.accept().await.expect("it is probed");
    TcpStream::connect(("127.0.0.1", cluster.members[0].peer_port))
        .await
        .expect("it can be probed meanwhile");
    assert_eq!(cluster.members[0].ended().await.code(), Some(2));
}

#[tokio::test]
#[ignore = "slow"]
async fn an_empty_cluster_of_wiped_members_stops_when_the_survivor_returns() {
    let original = Cluster::with_flags(1, &[]).await;
    let file = original.members[0].data_dir.join("saved.db");
    let file = file.to_str().expect("text");
    run(&["snapshot", "save", file, "--endpoints", &original.endpoints()])
        .await
        .expect("a snapshot");
    // Restored, so that the wiped members also differ in their initial state.
    let mut cluster = Cluster::new(3, &[DEFAULT_TIMEOUT]);
    restore(&cluster, &[file; 3]).await;
    cluster.start().await;
    cluster.members.iter_mut().for_each(Member::kill);
    launch_forced(&mut cluster, 2);
    cluster.members[2].healthy().await;
    cluster.members[2].kill();
    for lost in [0, 1] {
        fs::remove_dir_all(&cluster.members[lost].data_dir).expect("its data");
        let mut command = cluster.command(lost);
        command.arg("--bootstrap-with-majority");
        cluster.members[lost].launch(command);
    }
    cluster.healthy().await;
    cluster.launch(2);
    for lost in &mut cluster.members[..2] {
        lost.ended().await;
    }
    cluster.members[2].healthy().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_forced_from_an_old_copy_rejects_members_added_later() {
    let mut cluster = Cluster::with_flags(1, &[DEFAULT_TIMEOUT]).await;
    let directory = cluster.members[0].data_dir.clone();
    let copy = cluster.members[0].data_dir.with_extension("copy");
    cluster.members[0].kill();
    assert!(
        Command::new("cp").arg("-R").args([&directory, &copy]).status().expect("cp runs").success()
    );
    cluster.start().await;
    let (added, _) = add(&mut cluster, 0, &[]).await;
    cluster.launch_joining(added);
    await_voter(&cluster, added).await;
    cluster.members[0].kill();
    fs::remove_dir_all(&directory)
        .and_then(|()| fs::rename(&copy, &directory))
        .expect("it is replaced");
    // The flag is refused while the added member is running.
    launch_forced(&mut cluster, 0);
    assert_eq!(cluster.members[0].ended().await.code(), Some(2));
    assert!(cluster.members[0].log().contains("it connects from"));
    cluster.members[added].kill();
    launch_forced(&mut cluster, 0);
    cluster.members[0].healthy().await;
    assert_turned_away(&mut cluster, added).await;
}
