//! A data directory that was restored from an older copy: a backup, a clone of a volume, a snapshot
//! of a machine.

use std::fs;
use std::path::Path;

use rustix::process::Signal;

use crate::cluster::{Cluster, Member};
use crate::eventually;

const PUTS: usize = 50;
const ROLLED_BACK: &str = "rolled back to an older copy";

fn copy(from: &Path, to: &Path) {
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

/// Writes, and waits until a member has applied everything.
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

/// Replaces the directory of a stopped member by the copy, and starts it; returns its output until
/// it exits.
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

/// The next start from the copy has a number that the member has already used since.
#[tokio::test]
async fn rolled_back_data_directory_is_refused_with_advice() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let older = cluster.members[follower].data_dir.with_extension("older");
    write(&cluster, leader, follower).await;
    assert!(cluster.members[follower].terminate().await.success());
    copy(&cluster.members[follower].data_dir, &older);
    cluster.start().await;
    let leader = cluster.leader().await;
    // Nothing is written meanwhile, but it may have voted.
    assert!(cluster.members[follower].terminate().await.success());
    let said = put_back(&mut cluster, follower, &older).await;
    assert!(
        said.contains(ROLLED_BACK) && said.contains("remove this member from the cluster"),
        "{said}"
    );
    let client = cluster.members[leader].client();
    eventually("the others serve", async || client.put("k", "v").await.ok()).await;
}

/// The copy was made while the member ran, so its next start has a new number: the leader knows
/// what the member had acknowledged.
#[tokio::test]
async fn a_member_rolled_back_to_a_live_disk_snapshot_is_refused() {
    let mut cluster = Cluster::of_three().await;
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

/// The only member that has the last writes is down. The one that is not must keep the copy from
/// forming a quorum with it.
#[tokio::test]
async fn a_copy_stays_refused_however_often_it_is_started() {
    let mut cluster = Cluster::of_three().await;
    let older = cluster.members[0].data_dir.with_extension("older");
    cluster.members[0].kill();
    copy(&cluster.members[0].data_dir, &older);
    cluster.start().await;
    // So that the third member has certainly connected to the new process.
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
    let mut cluster = Cluster::of_three().await;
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
