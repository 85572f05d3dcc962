//! Taking over etcd data directories, both intact and damaged. `tenure migrate export` creates them
//! here; tests/migration uses directories of a real etcd.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use tenure_migrate::format::raftpb::Entry;
use tenure_migrate::format::wal::{Reader, Record, encode_segment};

use crate::cluster::Cluster;
use crate::process::tenure;

const SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";
const DATABASE: &str = "member/snap/db";

/// Runs `tenure migrate`. Returns its standard output, or its standard error if it fails.
fn migrate(command: &str, directory: &Path, more: &[&Path]) -> Result<String, String> {
    let output =
        tenure().args(["migrate", command]).arg(directory).args(more).output().expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Returns a stopped cluster with one key, whose members have data directories in etcd's format.
async fn etcd_cluster(count: u16) -> Cluster {
    let mut cluster = Cluster::with_flags(count, &[]).await;
    cluster.members[0].client().put("k", &"v".repeat(20_000)).await.expect("a put");
    cluster.assert_equal().await;
    let data_dir = cluster.members[0].data_dir.clone();
    let in_use =
        migrate("export", &data_dir, &[Path::new("--output"), &data_dir.with_extension("early")]);
    assert!(in_use.is_err(), "a running member is not exported");
    cluster.members.iter_mut().for_each(crate::cluster::Member::kill);
    for member in &cluster.members {
        let exported = member.data_dir.with_extension("etcd");
        migrate("export", &member.data_dir, &[Path::new("--output"), &exported])
            .expect("an export");
        fs::remove_dir_all(&member.data_dir).expect("its data");
        fs::rename(exported, &member.data_dir).expect("the export");
    }
    cluster
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths =
        fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let of = |path: PathBuf| {
        if path.is_dir() {
            contents(&path)
        } else {
            [(path.clone(), fs::read(path).expect("a file"))].into()
        }
    };
    paths.flat_map(of).collect()
}

/// Appends an entry of type `kind` to an exported etcd WAL segment.
fn append(segment: &mut Vec<u8>, kind: i32, data: &'static [u8]) {
    let mut records = Vec::new();
    Reader::default()
        .read_segment(&mut &segment[..], &mut |record| records.push(record))
        .expect("a WAL");
    let Some(Record::Snapshot(last)) = records.last().cloned() else {
        panic!("an export ends with its snapshot")
    };
    records.push(Record::Entry(Entry {
        kind,
        term: last.term,
        index: last.index + 1,
        data: data.into(),
    }));
    *segment = encode_segment(&records);
}

#[tokio::test]
async fn a_cluster_keeps_its_ids_and_etcds_files_until_they_are_removed() {
    let mut cluster = etcd_cluster(3).await;
    let data_dir = cluster.members[0].data_dir.clone();
    let before = contents(&data_dir);
    let report = migrate("check", &data_dir, &[]).expect("it can be taken over");
    assert!(migrate("cleanup", &data_dir, &[]).is_err() && contents(&data_dir) == before);
    assert!(
        migrate("check", &data_dir.join("none"), &[])
            .expect_err("it is missing")
            .contains("No such file")
    );
    let other = cluster.members[1].data_dir.join(SEGMENT);
    let aside = data_dir.with_extension("wal");
    fs::rename(data_dir.join(SEGMENT), &aside)
        .and_then(|()| fs::copy(other, data_dir.join(SEGMENT)))
        .expect("a copy");
    refuses(&mut cluster, 2, "belongs to member").await;
    fs::rename(aside, data_dir.join(SEGMENT)).expect("its own");
    cluster.start().await;
    let client = cluster.members[0].client();
    let header = client.status().await.expect("a status").header.expect("a header");
    assert!(
        report
            .contains(&format!("member {:x} of cluster {:x}", header.member_id, header.cluster_id)),
        "{report}"
    );
    assert_eq!(client.get("k").await.expect("a get").map(|value| value.len()), Some(20_000));
    let backup = data_dir
        .join("member/wal/etcd-backup")
        .join(Path::new(SEGMENT).file_name().expect("a name"));
    assert_eq!(fs::read(&backup).expect("it is kept"), before[&data_dir.join(SEGMENT)]);

    // etcd's files must not be taken over a second time: neither when they are copied back, nor
    // when Tenure's identity file is lost.
    cluster.members[0].kill();
    fs::copy(&backup, data_dir.join(SEGMENT)).expect("a copy");
    refuses(&mut cluster, 1, "cannot be used again").await;
    fs::remove_file(data_dir.join(SEGMENT)).expect("the copy");
    fs::rename(data_dir.join("member/identity"), data_dir.join("identity")).expect("the identity");
    refuses(&mut cluster, 1, "identity is missing").await;
    fs::rename(data_dir.join("identity"), data_dir.join("member/identity")).expect("the identity");
    cluster.start().await;
    migrate("cleanup", &data_dir, &[]).expect("they are removed");
    assert!(!backup.exists());
    cluster.assert_equal().await;
}

/// Checks that the first member exits with `code`, and logs `expected`. systemd does not repeat a
/// start that ends with 2.
async fn refuses(cluster: &mut Cluster, code: i32, expected: &str) {
    let before = cluster.members[0].log().len();
    cluster.launch(0);
    let status = cluster.members[0].ended().await;
    let said = &cluster.members[0].log()[before..];
    assert!(status.code() == Some(code) && said.contains(expected), "{expected}: {said}");
}

#[tokio::test]
async fn an_unmigratable_directory_is_reported_and_left_unchanged() {
    type Damage = fn(&mut Vec<u8>);
    let mut cluster = etcd_cluster(1).await;
    let data_dir = cluster.members[0].data_dir.clone();
    let cases: [(&str, Option<Damage>, &str); 7] = [
        (SEGMENT, Some(|bytes| bytes[30] ^= 1), "is damaged"),
        (
            SEGMENT,
            Some(|bytes| append(bytes, 2, b"")),
            "has a type that this version does not support",
        ),
        // Protobuf field 77, which no request has.
        (
            SEGMENT,
            Some(|bytes| append(bytes, 0, b"\xea\x04\x00")),
            "a request that this version cannot decode",
        ),
        (SEGMENT, None, "pass the --wal-dir that etcd used"),
        (DATABASE, None, "the database is missing"),
        (DATABASE, Some(|bytes| bytes.truncate(10_000)), "truncated"),
        (DATABASE, Some(|bytes| bytes.fill(7)), "not a bbolt database"),
    ];
    for (name, damage, expected) in cases {
        let path = data_dir.join(name);
        let original = fs::read(data_dir.join(name)).expect("a file");
        fs::remove_file(&path).expect("a file");
        if let Some(damage) = damage {
            let mut bytes = original.clone();
            damage(&mut bytes);
            fs::write(&path, bytes).expect("a file");
        }
        let before = contents(&data_dir);
        assert!(
            migrate("check", &data_dir, &[]).expect_err(expected).contains(expected),
            "{expected}"
        );
        refuses(&mut cluster, 2, expected).await;
        assert!(contents(&data_dir) == before, "{expected}: the files have changed");
        fs::write(&path, original).expect("a file");
    }
    let database = File::open(data_dir.join(DATABASE)).expect("a file");
    flock(&database, FlockOperation::LockExclusive).expect("a lock");
    refuses(&mut cluster, 1, "an etcd is running").await;
    drop(database);

    // A torn write at the end of the WAL was never acknowledged, so the member starts.
    let mut segment = fs::read(data_dir.join(SEGMENT)).expect("a file");
    append(&mut segment, 0, &[1; 2_000]);
    segment[1_024..].fill(0);
    fs::write(data_dir.join(SEGMENT), segment).expect("a file");
    cluster.start().await;
    cluster.members[0].await_log("the WAL ends in an interrupted write").await;
}

#[tokio::test]
async fn data_is_left_out_only_with_the_flag_that_names_it() {
    let mut cluster = etcd_cluster(1).await;
    let data_dir = cluster.members[0].data_dir.clone();
    let mut segment = fs::read(data_dir.join(SEGMENT)).expect("a file");
    // A request of the v2 API, with its method and its path.
    append(&mut segment, 0, b"\x12\x03PUT\x1a\x06/1/key");
    segment.extend([0; 512].into_iter().chain([1; 512]));
    fs::write(data_dir.join(SEGMENT), segment).expect("a file");
    let before = contents(&data_dir);
    let flags = ["--skip-v2-keys", "--skip-entries-after-gap"];
    for (given, missing) in flags.into_iter().zip(flags.into_iter().rev()) {
        let error = migrate("check", &data_dir, &[Path::new(given)]).expect_err(missing);
        assert!(error.contains(missing) && !error.contains(given), "{error}");
        refuses(&mut cluster, 2, missing).await;
    }
    assert!(contents(&data_dir) == before, "the files have changed");

    let mut command = cluster.command(0);
    command.args(flags);
    cluster.members[0].launch(command);
    cluster.healthy().await;
}

#[tokio::test]
async fn a_directory_that_etcd_backup_restore_would_delete_is_not_used() {
    let mut cluster = etcd_cluster(1).await;
    let data_dir = cluster.members[0].data_dir.clone();
    let marker = data_dir.with_file_name("safe_guard");
    fs::write(&marker, "a namespace").expect("a file");
    let before = contents(&data_dir);
    let error = migrate("check", &data_dir, &[]).expect_err("the tool manages it");
    assert!(error.contains("etcd-backup-restore"), "{error}");
    refuses(&mut cluster, 2, "etcd-backup-restore").await;
    assert!(contents(&data_dir) == before, "the files have changed");

    // A new member would lose its data too.
    let aside = data_dir.with_extension("aside");
    fs::rename(&data_dir, &aside).expect("its data");
    refuses(&mut cluster, 2, "etcd-backup-restore").await;
    assert!(!data_dir.join("member").exists());
    fs::rename(aside, &data_dir).and_then(|()| fs::remove_file(marker)).expect("both exist");
    cluster.start().await;
}

#[tokio::test]
async fn a_transaction_that_only_etcd_can_authorize_must_be_in_its_database() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    let data_dir = cluster.members[0].data_dir.clone();
    let endpoints = cluster.endpoints();
    for command in ["user add root:secret", "user grant-role root root", "auth enable"] {
        let words: Vec<_> = command.split(' ').chain(["--endpoints", &endpoints]).collect();
        crate::backups::run(&words).await.expect(command);
    }
    assert!(cluster.members[0].terminate().await.success());
    let output = data_dir.with_extension("etcd");
    migrate("export", &data_dir, &[Path::new("--output"), &output]).expect("an export");
    migrate("check", &output, &[]).expect("it can be taken over");
    let mut segment = fs::read(output.join(SEGMENT)).expect("a file");
    // A put of `k` in a nested transaction, without a user. Old releases of etcd execute it.
    append(&mut segment, 0, b"\x32\x0b\x12\x09\x22\x07\x12\x05\x12\x03\x0a\x01k");
    fs::write(output.join(SEGMENT), segment).expect("a file");
    let error = migrate("check", &output, &[]).expect_err("the put might be lost");
    assert!(error.contains("only etcd can authorize"), "{error}");
}

#[tokio::test]
async fn an_export_leaves_out_quotas_only_with_the_flag_that_names_them() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    let data_dir = cluster.members[0].data_dir.clone();
    let quota = ["quota", "set", "app/", "--keys=1", "--endpoints", &cluster.endpoints()];
    crate::backups::run(&quota).await.expect("a quota");
    assert!(cluster.members[0].terminate().await.success());
    let output = data_dir.with_extension("again");
    let export = [Path::new("--output"), &output, Path::new("--skip-quotas")];
    let error = migrate("export", &data_dir, &export[..2]).expect_err("the quota would be lost");
    assert!(error.contains("--skip-quotas") && !output.exists(), "{error}");
    migrate("export", &data_dir, &export).expect("the loss is accepted");
}

#[tokio::test]
async fn a_separate_wal_dir_is_required_at_every_start() {
    let wal_dir = tempfile::TempDir::new().expect("a directory");
    let mut cluster = Cluster::new(1, &[]);
    for is_first in [true, false] {
        let mut command = cluster.command(0);
        command.arg("--wal-dir").arg(wal_dir.path());
        cluster.members[0].launch(command);
        cluster.healthy().await;
        let client = cluster.members[0].client();
        assert_eq!(client.get("k").await.expect("a get").is_none(), is_first);
        client.put("k", "v").await.expect("a put");
        cluster.members[0].kill();
        refuses(&mut cluster, 1, "--wal-dir").await;
    }
}

#[tokio::test]
async fn a_log_of_another_data_directory_or_an_old_copy_is_refused() {
    let scratch = tempfile::TempDir::new().expect("a directory");
    let wal_dir = scratch.path().join("wal");
    let snapshot = scratch.path().join("snapshot");
    let mut cluster = Cluster::new(1, &[]);
    let data_dir = cluster.members[0].data_dir.clone();
    let launch = |cluster: &mut Cluster| {
        let mut command = cluster.command(0);
        command.arg("--wal-dir").arg(&wal_dir);
        cluster.members[0].launch(command);
    };
    cluster.launch(0);
    cluster.healthy().await;
    cluster.members[0].client().put("k", "saved").await.expect("a put");
    let mut save = tenure();
    save.args(["snapshot", "save", "--endpoints", &cluster.endpoints()]).arg(&snapshot);
    assert!(save.output().expect("it runs").status.success());
    cluster.members[0].kill();
    let copy = std::process::Command::new("cp")
        .arg("-a")
        .arg(data_dir.join("member/wal"))
        .arg(&wal_dir)
        .status();
    assert!(copy.expect("it runs").success());
    launch(&mut cluster);
    cluster.healthy().await;
    cluster.members[0].client().put("k", "later").await.expect("a put");
    cluster.members[0].kill();
    refuses(&mut cluster, 1, "is an old copy").await;

    let restore = |wal_dirs: &[&Path]| {
        fs::remove_dir_all(&data_dir).ok();
        let mut command = tenure();
        command.args(["snapshot", "restore"]).arg(&snapshot).arg("--data-dir").arg(&data_dir);
        command.args(wal_dirs.iter().flat_map(|it| [Path::new("--wal-dir"), it]));
        command.output().expect("it runs").status.success()
    };
    assert!(restore(&[]));
    launch(&mut cluster);
    assert_eq!(cluster.members[0].ended().await.code(), Some(1));
    assert!(cluster.members[0].log().contains("belongs to another data directory"));
    assert!(!restore(&[&wal_dir]), "the old log is in the way");
    fs::remove_dir_all(&wal_dir).expect("it is there");
    assert!(restore(&[&wal_dir]));
    launch(&mut cluster);
    cluster.healthy().await;
    assert_eq!(
        cluster.members[0].client().get("k").await.expect("a get").expect("it is there"),
        "saved"
    );
}

#[tokio::test]
async fn the_peer_port_serves_the_version_and_member_list() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let url = cluster.members[0].peer_url();
    let port = url.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
    for (path, expected) in [("/version", "\"etcdserver\":\"3.7."), ("/members", &url)] {
        let (status, body) = crate::http::get(port, path).await;
        assert!(status == 200 && body.contains(expected), "{body}");
    }
    // When etcd 3.7.3 forwards a lease renewal to its former leader, it interprets 404 as an
    // expired lease.
    assert_eq!(crate::http::get(port, "/leases").await.0, 503);
}
