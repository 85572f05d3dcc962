//! Members whose data directory was replaced by an older copy, such as a file backup, a cloned
//! volume or a VM snapshot.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;

use crate::cluster::{Cluster, Member};
use crate::eventually;

const PUTS: usize = 50;
const ROLLED_BACK: &str = "rolled back to an older copy";

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let from = entry.path();
        let to = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(&from, &to).expect("a copy");
        }
    }
}

/// Writes through `leader`, and waits until `follower` has applied the writes.
async fn write(cluster: &Cluster, leader: usize, follower: usize) {
    let client = cluster.members[leader].client();
    for number in 0..PUTS {
        client.put("k", &number.to_string()).await.expect("a put");
    }
    let wanted = client.status().await.expect("a status").raft_applied_index;
    let client = cluster.members[follower].client();
    eventually("the follower has it", async || {
        (client.status().await.ok()?.raft_applied_index >= wanted).then_some(())
    })
    .await;
}

/// Replaces a stopped member's data directory by the copy `older`, and starts the member. Asserts
/// that it exits with code 1, and returns what it logged during this attempt.
async fn put_back(cluster: &mut Cluster, position: usize, older: &Path) -> String {
    let member = &mut cluster.members[position];
    fs::remove_dir_all(&member.data_dir).expect("its data");
    fs::rename(older, &member.data_dir).expect("the copy");
    let before = member.log().len();
    cluster.launch(position);
    let member = &mut cluster.members[position];
    let status = member.ended().await;
    let said = member.log()[before..].to_owned();
    assert_eq!(status.code(), Some(1), "{said}");
    said
}

/// A member whose data directory was replaced by an older copy must exit, and log how to recover.
/// The directory holds a counter of the member's starts, so a repeated count reveals the rollback.
#[tokio::test]
async fn rolled_back_data_directory_is_refused_with_advice() {
    let mut cluster = Cluster::start_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let older = cluster.members[follower].data_dir.with_extension("older");
    write(&cluster, leader, follower).await;
    assert!(cluster.members[follower].terminate().await.success());
    copy(&cluster.members[follower].data_dir, &older);
    cluster.start().await;
    let leader = cluster.leader().await;
    // Nothing was written since the copy, but the member may have voted.
    assert!(cluster.members[follower].terminate().await.success());
    let said = put_back(&mut cluster, follower, &older).await;
    assert!(
        said.contains(ROLLED_BACK) && said.contains("remove this member from the cluster"),
        "{said}"
    );
    let client = cluster.members[leader].client();
    eventually("the others serve", async || client.put("k", "v").await.ok()).await;
}

/// The data directory is copied while the member runs and put back before its next start, so the
/// member's count of its starts looks normal. The rollback is still detected, because the leader
/// knows which entries the member had acknowledged.
#[tokio::test]
async fn a_member_rolled_back_to_a_live_disk_snapshot_is_refused() {
    let mut cluster = Cluster::start_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let older = cluster.members[follower].data_dir.with_extension("older");
    write(&cluster, leader, follower).await;
    cluster.members[follower].process().signal(Signal::STOP);
    copy(&cluster.members[follower].data_dir, &older);
    cluster.members[follower].process().signal(Signal::CONT);
    write(&cluster, leader, follower).await;
    cluster.members[follower].kill();
    let said = put_back(&mut cluster, follower, &older).await;
    assert!(said.contains(ROLLED_BACK), "{said}");
    // A directory that was not replaced is accepted, however often the member starts.
    let other = (leader + 2) % 3;
    for _ in 0..2 {
        cluster.members[other].kill();
        cluster.launch(other);
        cluster.members[other].healthy().await;
    }
}

/// One of three members is rolled back to an older copy of its data directory, and so loses the
/// last write. The only other member with that write is down. The third member lacks the write, and
/// must not form a quorum with the rolled-back member.
#[tokio::test]
async fn a_copy_stays_refused_however_often_it_is_started() {
    let mut cluster = Cluster::start_three().await;
    let older = cluster.members[0].data_dir.with_extension("older");
    cluster.members[0].kill();
    copy(&cluster.members[0].data_dir, &older);
    cluster.start().await;
    // Make the third member the leader, so that it has certainly connected to the restarted first
    // member.
    let leader = cluster.leader().await;
    let id = crate::members::id_of(&cluster, 2).await;
    crate::members::ask(&crate::members::endpoint(&cluster, leader), &["move-leader", &id])
        .await
        .expect("it leads");
    write(&cluster, 2, 0).await;
    cluster.members[2].kill();
    let client = cluster.members[0].client();
    eventually("a put", async || client.put("last", "write").await.ok()).await;
    cluster.members[..2].iter_mut().for_each(Member::kill);
    cluster.launch(2);
    assert!(put_back(&mut cluster, 0, &older).await.contains(ROLLED_BACK));
    for _ in 0..3 {
        cluster.launch(0);
        assert_eq!(cluster.members[0].ended().await.code(), Some(1));
    }
    cluster.launch(1);
    cluster.healthy().await;
    assert_eq!(
        cluster.members[2].client().get("last").await.expect("a read").as_deref(),
        Some("write")
    );
}

#[tokio::test]
async fn a_copy_of_another_members_data_is_refused_without_harm() {
    let mut cluster = Cluster::start_three().await;
    cluster.members.iter_mut().for_each(Member::kill);
    fs::remove_dir_all(&cluster.members[2].data_dir).expect("its data");
    copy(&cluster.members[1].data_dir, &cluster.members[2].data_dir);
    (0..3).for_each(|position| cluster.launch(position));
    assert_eq!(cluster.members[2].ended().await.code(), Some(1));
    assert!(
        cluster.members[2].log().contains("holds the data of member \"n2\""),
        "{}",
        cluster.members[2].log()
    );
    for position in 0..2 {
        cluster.members[position].kill();
        cluster.launch(position);
        cluster.healthy().await;
    }
}

/// Both followers are rolled back to snapshots of their running disks, and elect a leader before
/// the intact member returns. Their later term must neither hide the rollback nor cost the write.
#[tokio::test]
async fn a_rolled_back_majority_stops_and_the_intact_member_keeps_its_writes() {
    let mut cluster = Cluster::start_three().await;
    let intact = cluster.leader().await;
    let copied = [1, 2].map(|offset| (intact + offset) % 3);
    for position in copied {
        write(&cluster, intact, position).await;
    }
    for position in copied {
        cluster.members[position].process().signal(Signal::STOP);
    }
    for position in copied {
        let data_dir = &cluster.members[position].data_dir;
        copy(data_dir, &data_dir.with_extension("older"));
    }
    for position in copied {
        cluster.members[position].process().signal(Signal::CONT);
    }
    let client = cluster.members[intact].client();
    eventually("a put", async || client.put("last", "write").await.ok()).await;
    // The members store their commit index, and learn each other's progress, once a second.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for position in copied {
        cluster.members[position].kill();
    }
    assert!(cluster.members[intact].terminate().await.success());

    for position in copied {
        let data_dir = &cluster.members[position].data_dir;
        fs::remove_dir_all(data_dir).expect("its data");
        fs::rename(data_dir.with_extension("older"), data_dir).expect("the copy");
        cluster.launch(position);
    }
    cluster.healthy().await;
    cluster.launch(intact);
    for position in copied {
        cluster.members[position].ended().await;
        assert!(cluster.members[position].log().contains(ROLLED_BACK));
    }
    cluster.members[intact].kill();
    let mut command = cluster.command(intact);
    command.arg("--force-new-cluster");
    cluster.members[intact].launch(command);
    let value = eventually("a read", async || client.get("last").await.ok()).await;
    assert_eq!(value.as_deref(), Some("write"));
}
