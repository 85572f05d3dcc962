//! Members refuse to run on damaged, moved or incompatible data directories.

use std::fs;
use std::path::Path;

use tenure_disk::SmallFile;

use crate::cluster::{Cluster, Member};

/// Starts a member that must fail to start, and returns what it logs during this attempt.
async fn refused(cluster: &mut Cluster, position: usize) -> String {
    let before = cluster.members[position].log().len();
    cluster.launch(position);
    said_when_ended(&mut cluster.members[position], before).await
}

async fn said_when_ended(member: &mut Member, before: usize) -> String {
    let status = member.ended().await;
    let said = member.log()[before..].to_owned();
    assert_eq!(status.code(), Some(1), "{said}");
    said
}

fn empty(directory: &Path) {
    fs::remove_dir_all(directory).expect("the directory is there");
    fs::create_dir(directory).expect("its parent is there");
}

#[tokio::test]
async fn a_member_directory_is_not_mistaken_for_an_empty_data_directory() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    cluster.members[0].kill();
    cluster.members[0].data_dir.push("member");
    let said = refused(&mut cluster, 0).await;
    assert!(said.contains("Copy it to DIRECTORY/member"), "{said}");
}

#[tokio::test]
async fn a_member_stops_when_its_data_directory_is_moved() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    for is_replaced in [false, true] {
        let member = &mut cluster.members[0];
        let data_dir = member.data_dir.clone();
        let moved = data_dir.with_extension("moved");
        let before = member.log().len();
        fs::rename(&data_dir, &moved).expect("it is there");
        if is_replaced {
            fs::create_dir_all(data_dir.join("member/wal")).expect("its parent is there");
        }
        // With this exit code, systemd does not start the member again without its data.
        assert_eq!(member.ended().await.code(), Some(2));
        assert!(member.log()[before..].contains("was moved, replaced or deleted"));

        let _ = fs::remove_dir_all(&data_dir);
        fs::rename(&moved, &data_dir).expect("it is there");
        cluster.launch(0);
        cluster.healthy().await;
    }
}

#[tokio::test]
async fn a_move_is_reported_although_a_checkpoint_fails_first() {
    let mut cluster = Cluster::with_flags(1, &["--snapshot-count=1"]).await;
    let member = &mut cluster.members[0];
    let client = member.client();
    client.put("key", "before").await.expect("a put");
    fs::rename(&member.data_dir, member.data_dir.with_extension("moved")).expect("it is there");
    let load = async {
        while client.put("key", "after").await.is_ok() {}
        std::future::pending().await
    };
    let status = tokio::select! {
        status = member.ended() => status,
        status = load => status,
    };
    assert_eq!(status.code(), Some(2), "{}", member.log());
}

#[tokio::test]
async fn a_member_that_has_lost_its_name_warns() {
    const WARNING: &str = "the member had another name";
    let mut cluster = Cluster::with_flags(1, &[]).await;
    cluster.members[0].terminate().await;
    cluster.launch(0);
    cluster.healthy().await;
    let member = &mut cluster.members[0];
    member.terminate().await;
    assert!(!member.log().contains(WARNING));

    member.name = "default".into();
    cluster.launch(0);
    cluster.healthy().await;
    assert!(cluster.members[0].log().contains(WARNING));
}

#[tokio::test]
async fn a_directory_of_a_later_version_is_refused() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    assert!(cluster.members[0].terminate().await.success());
    let path = cluster.members[0].data_dir.join("member/identity");
    let original = fs::read(&path).expect("the identity");
    let later = SmallFile { magic: b"TENUREID", version: 5 };
    fs::write(&path, later.encode(b"what version 4 cannot know")).expect("a write");
    let said = refused(&mut cluster, 0).await;
    assert!(
        said.contains("format version 5") && said.contains("use the version that wrote it"),
        "{said}"
    );
    let mut damaged = original.clone();
    damaged[20] ^= 1;
    fs::write(&path, &damaged).expect("a write");
    let said = refused(&mut cluster, 0).await;
    assert!(said.contains(" is damaged"), "{said}");
    fs::write(&path, &original).expect("a write");
    cluster.start().await;
}

#[tokio::test]
async fn damage_in_the_log_is_refused_by_file_and_offset() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    let client = cluster.members[0].client();
    for number in 0..20 {
        client.put(&format!("k{number}"), &"v".repeat(1000)).await.expect("a put");
    }
    cluster.members[0].kill();
    let directory = cluster.members[0].data_dir.join("member/wal");
    let segment =
        fs::read_dir(&directory).expect("the log").map(|entry| entry.expect("an entry").path());
    let segment = segment.filter(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("segment-"))
    });
    let segment = segment.min().expect("a segment");
    let original = fs::read(&segment).expect("the segment");
    let mut damaged = original.clone();
    let position =
        original.windows(100).position(|window| window == [b'v'; 100]).expect("the first value");
    damaged[position] ^= 1;
    fs::write(&segment, &damaged).expect("a write");
    let said = refused(&mut cluster, 0).await;
    assert!(
        said.contains(" is damaged at byte ") && said.contains(&segment.display().to_string()),
        "{said}"
    );
    fs::write(&segment, &original).expect("a write");
    cluster.start().await;
    assert_eq!(client.range("k", "l").await.expect("a range").len(), 20, "nothing was cut off");
}

#[tokio::test]
async fn a_member_that_lost_its_log_does_not_start() {
    let mut cluster = Cluster::start_three().await;
    cluster.members[0].kill();
    empty(&cluster.members[0].data_dir.join("member/wal"));
    let said = refused(&mut cluster, 0).await;
    assert!(said.contains("has no log") && said.contains("remove the member"), "{said}");
}
