//! Tests of a state machine whose database serves as its checkpoint.

mod machine;
mod operations;

use std::time::Duration;

use tenure_disk::{Disk, MemoryDisk};
use tenure_runtime::causes::{DatabaseError, RecoveryError};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{BackupError, Member, Options, StartError, import, restore};
use tokio::io::{AsyncReadExt, duplex};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::machine::{Sum, Tables};
use crate::cluster::{self, eventually, in_time, leader, propose, propose_until_compacted, read};

fn options(cluster: &Cluster, number: usize) -> Options {
    cluster.options(number as u8).snapshot_entries(16).catch_up_entries(0)
}

async fn start(cluster: &Cluster, number: usize, database: &Sum) -> Member<Sum> {
    Member::start(options(cluster, number), database.clone()).await.unwrap()
}

fn existing_data() -> Tables {
    Tables { sum: 500, ..Tables::default() }
}

/// Returns the reason why `open` refuses a database, and checks that it has not touched it.
async fn refusal<T: std::fmt::Debug>(
    tables: Tables,
    open: impl AsyncFnOnce(Sum) -> Result<T, StartError>,
) -> DatabaseError {
    let database = Sum::with(tables);
    let result = open(database.clone()).await;
    assert_eq!(database.storage().calls, [""; 0]);
    match result {
        Err(StartError::Recovery(RecoveryError::Database(error))) => error,
        other => panic!("{other:?}"),
    }
}

/// Returns the database of another cluster with the same flags, after `count` commands.
async fn foreign_data(count: u64) -> Tables {
    let database = Sum::default();
    let member = start(&Cluster::new(99, 1), 0, &database).await;
    for _ in 0..count {
        propose(&member, 7).await;
    }
    database.tables()
}

#[tokio::test(start_paused = true)]
async fn checkpoints_and_restarts_copy_nothing_and_keep_the_outputs() {
    let cluster = Cluster::new(1, 1);
    let database = Sum::default();
    let mut member = start(&cluster, 0, &database).await;
    let session = member.open_session().await.unwrap();
    for sum in 1..=24 {
        assert_eq!(member.propose_once(session, sum, 1).await, Ok(sum));
        propose(&member, 0).await;
        cluster.crash(0);
        if sum % 3 == 0 {
            let mut storage = database.storage();
            storage.committed = storage.synced.clone();
        }
        member = start(&cluster, 0, &database).await;
        assert_eq!(member.propose_once(session, sum, 1).await, Ok(sum));
    }
    propose_until_compacted(&member, 0).await;
    assert_eq!(propose(&member, 0).await, 24);
    assert_eq!(database.tables().receipts.len(), 1);
    assert_eq!([database.count("copy"), database.count("load")], [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_commands_share_a_transaction() {
    let database = Sum::default();
    let member = start(&Cluster::new(1, 1), 0, &database).await;
    let writers = std::iter::repeat_n(member, 100).map(async |member| member.propose(1).await);
    writers.collect::<JoinSet<_>>().join_all().await;
    assert_eq!(database.sum(), 100);
    assert!(database.count("write") < 5);
}

#[tokio::test(start_paused = true)]
async fn only_a_follower_without_requests_delays_its_transactions() {
    let cluster = Cluster::new(1, 3);
    let databases = <[Sum; 3]>::default();
    let mut members = Vec::new();
    for (number, database) in (0..).zip(&databases) {
        members.push(cluster.start(number, database.clone()).await.unwrap());
    }
    let leader = leader(&members).await;
    let [busy, idle] = [1, 2].map(|offset| (leader + offset) % 3);
    propose(&members[busy], 0).await;
    for member in std::iter::repeat_n(members[busy].clone(), 200) {
        tokio::spawn(async move { member.propose(1).await });
        sleep(Duration::from_millis(1)).await;
    }
    sleep(Duration::from_millis(50)).await;
    assert_eq!(databases[idle].sum(), 200);
    let commits = [leader, busy, idle].map(|number| databases[number].count("write"));
    assert!(commits[0] > 30 && commits[1] > 30 && commits[2] < 30, "{commits:?}");
}

#[tokio::test(start_paused = true)]
async fn existing_data_must_be_imported_and_then_reaches_new_members_and_backups() {
    let cluster = Cluster::new(1, 1);
    let refused = refusal(existing_data(), async |it| cluster.start(0, it).await).await;
    assert_eq!(refused, DatabaseError::NotImported);
    let database = Sum::with(existing_data());
    let with_founders = import(&Cluster::new(1, 3).options(0), database.clone()).await;
    assert!(matches!(with_founders, Err(StartError::Options(_))));
    import(&cluster.options(0), database.clone()).await.unwrap();
    let both = format!("m0={},m1={}", cluster.url(0), cluster.url(1));
    let with_founders = Member::start(cluster.options(0).initial_cluster(both), database.clone());
    assert!(matches!(with_founders.await, Err(StartError::Options(_))));
    let first = start(&cluster, 0, &database).await;
    let mut backup = Vec::new();
    in_time(first.backup(&mut backup)).await.unwrap();

    first.add_member(&cluster.url(1)).await.unwrap();
    let refused = refusal(existing_data(), async |it| cluster.start(1, it).await).await;
    assert_eq!(refused, DatabaseError::NotImported);
    assert_eq!(read(&start(&cluster, 1, &Sum::default()).await, Sum::sum).await, 500);

    let new = Cluster::new(2, 1);
    let refused = refusal(database.tables(), async |it| import(&new.options(0), it).await).await;
    assert_eq!(refused, DatabaseError::InUse);
    let restore = async |it| restore(&new.options(0), it, &backup[..]).await;
    assert_eq!(refusal(existing_data(), restore).await, DatabaseError::NotImported);
    assert_eq!(refusal(database.tables(), restore).await, DatabaseError::InUse);
    let restored = Sum::default();
    restore(restored.clone()).await.unwrap();
    let durable = Sum::with(restored.storage().synced.clone());
    assert_eq!(propose(&start(&new, 0, &durable).await, 2).await, 502);
}

#[tokio::test(start_paused = true)]
async fn a_foreign_old_or_empty_database_is_refused() {
    let cluster = Cluster::new(1, 1);
    let database = Sum::default();
    let member = start(&cluster, 0, &database).await;
    propose(&member, 1).await;
    let mut wrong = vec![database.tables(), existing_data()];
    let count = 1 + propose_until_compacted(&member, 1).await;
    propose(&member, 1).await;
    member.shutdown().await.unwrap();
    // These end before the checkpoint, at it, within the log, and after the log.
    for other_count in count - 4..count + 4 {
        wrong.push(foreign_data(other_count).await);
    }
    let restart = async |it| cluster.start(0, it).await;
    for tables in wrong {
        assert!(matches!(refusal(tables, restart).await, DatabaseError::Mismatch { .. }));
    }
    assert!(matches!(refusal(Tables::default(), restart).await, DatabaseError::Missing { .. }));
    assert_eq!(read(&start(&cluster, 0, &database).await, Sum::sum).await, count + 1);
}

#[tokio::test(start_paused = true)]
async fn a_database_that_has_lost_rows_is_refused_at_a_start_and_in_a_backup() {
    let cluster = Cluster::new(1, 1);
    let database = Sum::default();
    let member = start(&cluster, 0, &database).await;
    propose(&member, 1_045).await;
    database.storage().committed.sum = 0;
    let mut backup = Vec::new();
    in_time(member.backup(&mut backup)).await.unwrap();
    let refused = refusal(database.tables(), async |it| cluster.start(0, it).await).await;
    assert!(matches!(refused, DatabaseError::Altered { .. }));
    let error = restore(&Cluster::new(2, 1).options(0), Sum::default(), &backup[..]).await;
    assert!(error.unwrap_err().to_string().contains("rows were lost"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_upgrade_is_undone_and_repeated() {
    let cluster = Cluster::new(1, 1);
    let database = Sum::with(existing_data());
    import(&cluster.options(0).max_feature_level(1), database.clone()).await.unwrap();
    database.storage().failing_call = "on_upgrade";
    let member = start(&cluster, 0, &database).await;
    let why = eventually(async || member.status().await.unwrap().upgrade_failure).await;
    assert!(why.contains("migration to feature level 2 failed: no disk"), "{why}");
    assert_eq!(propose(&member, 1).await, 501);
    database.storage().failing_call = "";
    eventually(async || (member.feature_level() == 2).then_some(())).await;
    assert_eq!(propose(&member, 0).await, 50_100);
}

#[test]
fn a_unit_test_can_apply_commands() {
    use tenure_runtime::{Context, StateMachine};
    let mut database = Sum::default();
    assert_eq!([2, 3].map(|amount| database.apply(&mut Context::default(), &amount)), [2, 5]);
}

/// Three members, of which the last is stopped, and needs a snapshot.
struct Lagging {
    cluster: Cluster,
    databases: [Sum; 3],
    members: Vec<Member<Sum>>,
    sum: u64,
}

impl Lagging {
    async fn new() -> Lagging {
        let cluster = Cluster::new(1, 3);
        let databases = <[Sum; 3]>::default();
        let mut members = Vec::new();
        for (number, database) in databases.iter().enumerate() {
            members.push(start(&cluster, number, database).await);
        }
        let mut sum = propose(&members[2], 1).await;
        members.pop().unwrap().shutdown().await.unwrap();
        sleep(Duration::from_secs(2)).await;
        for member in &members {
            sum += propose_until_compacted(member, 1).await;
        }
        Lagging { cluster, databases, members, sum }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_sends_its_database() {
    let Lagging { cluster, databases, members, sum } = Lagging::new().await;
    let survivor = leader(&members).await;
    // The database gets ahead of the stored commit index.
    propose(&members[survivor], 1).await;
    cluster.crash(0);
    cluster.crash(1);
    let _leader = start(&cluster, survivor, &databases[survivor]).await;
    assert_eq!(read(&start(&cluster, 2, &databases[2]).await, Sum::sum).await, sum + 1);
    assert_eq!(databases[survivor].count("copy"), 1);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_load_is_repeated_but_overwrites_no_other_database() {
    let Lagging { cluster, databases: [.., database], members, sum } = Lagging::new().await;
    database.storage().failing_call = "load";
    in_time(start(&cluster, 2, &database).await.stopped()).await.unwrap_err();
    drop(members);
    let refused = refusal(foreign_data(1).await, async |it| cluster.start(2, it).await).await;
    assert!(matches!(refused, DatabaseError::Mismatch { .. }));
    let durable = Sum::with(database.storage().synced.clone());
    start(&cluster, 2, &durable).await;
    assert!((2..=sum).contains(&durable.storage().synced.sum));
}

#[tokio::test(start_paused = true)]
async fn a_forced_cluster_keeps_its_database() {
    let Lagging { cluster, databases, members, sum } = Lagging::new().await;
    let survivor = leader(&members).await;
    let database = &databases[survivor];
    cluster.crash(1 - survivor as u8);
    members[survivor].propose(100).await.unwrap_err();
    let forced = options(&cluster, survivor).force_new_cluster(true);
    Member::start(forced, database.clone()).await.unwrap().shutdown().await.unwrap();
    assert_eq!(propose(&start(&cluster, survivor, database).await, 1).await, sum + 101);
}

#[tokio::test(start_paused = true)]
async fn a_failed_transaction_stops_the_member_and_is_repeated_at_its_start() {
    let cluster = Cluster::new(1, 1);
    let database = Sum::default();
    for (sum, method) in (0..).zip(["apply", "write", "apply"]) {
        database.storage().failing_call = "";
        let member = start(&cluster, 0, &database).await;
        assert_eq!(propose(&member, 0).await, sum);
        sleep(Duration::from_secs(1)).await;
        database.storage().failing_call = method;
        member.propose(1).await.unwrap_err();
        let error = in_time(member.stopped()).await.unwrap_err().to_string();
        assert!(error.contains(&format!("failed in `{method}`: no disk")), "{error}");
        assert_eq!(database.sum(), sum);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_copy_fails_only_its_backup() {
    let database = Sum::default();
    let member = start(&Cluster::new(1, 1), 0, &database).await;
    database.storage().failing_call = "copy";
    assert!(matches!(in_time(member.backup(Vec::new())).await, Err(BackupError::Unreadable)));
    database.storage().failing_call = "";
    in_time(member.backup(Vec::new())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn imported_data_of_an_older_level_is_upgraded() {
    let cluster = Cluster::new(1, 1);
    let database = Sum::with(existing_data());
    import(&cluster.options(0).max_feature_level(1), database.clone()).await.unwrap();
    let member = start(&cluster, 0, &database).await;
    eventually(async || (member.feature_level() == 2).then_some(())).await;
    assert_eq!(database.sum(), 50_000);
}

fn checkpoint_disk(cluster: &Cluster) -> MemoryDisk {
    cluster.machine(0).directories()[std::path::Path::new("/data/member/snap")].clone()
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_backup_leaves_no_copy() {
    let cluster = Cluster::new(1, 1);
    let member = start(&cluster, 0, &Sum::default()).await;
    cluster.machine(0).set_disk_delay(Duration::from_millis(20));
    for patience_ms in (10..100).step_by(10) {
        propose(&member, 1).await;
        let _ = timeout(Duration::from_millis(patience_ms), member.backup(Vec::new())).await;
        sleep(Duration::from_secs(10)).await;
        let names = checkpoint_disk(&cluster).list().unwrap();
        assert!(!names.iter().any(|name| name.contains(".data")), "{patience_ms}: {names:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_leaves_free_space_for_the_database() {
    let cluster = Cluster::new(1, 1);
    let member = start(&cluster, 0, &Sum::default()).await;
    propose(&member, 1).await;
    let disk = checkpoint_disk(&cluster);
    disk.set_capacity_bytes(Some(disk.used_bytes() + 100_000));
    assert!(matches!(in_time(member.backup(Vec::new())).await, Err(BackupError::Unreadable)));
}

#[tokio::test(start_paused = true)]
async fn a_backup_outlasts_a_snapshot_from_the_leader() {
    let Lagging { cluster, databases: [.., database], members, sum } = Lagging::new().await;
    let follower = start(&cluster, 2, &database).await;
    read(&follower, Sum::sum).await;
    database.storage().committed.padding = "x".repeat(3 << 19);
    let (writer, mut reader) = duplex(64 << 10);
    let read_slowly = async {
        let mut bytes = vec![reader.read_u8().await.unwrap()];
        cluster.isolate(2);
        sleep(Duration::from_secs(3)).await;
        propose_until_compacted(&members[leader(&members).await], 1).await;
        cluster.heal();
        eventually(async || (database.count("load") == 2).then_some(())).await;
        reader.read_to_end(&mut bytes).await.unwrap();
        bytes
    };
    let (result, backup) = tokio::join!(follower.backup(writer), read_slowly);
    result.unwrap();
    let restored = Sum::default();
    restore(&Cluster::new(2, 1).options(0), restored.clone(), &backup[..]).await.unwrap();
    assert_eq!(restored.sum(), sum);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_without_new_commands_is_not_loaded() {
    let Lagging { cluster, databases: [.., database], members, sum } = Lagging::new().await;
    read(&start(&cluster, 2, &database).await, Sum::sum).await;
    sleep(Duration::from_secs(3)).await;
    let leader = &members[leader(&members).await];
    for priority in 1..40 {
        leader.set_election_priority(leader.id(), priority).await.unwrap();
    }
    let follower = start(&cluster, 2, &database).await;
    assert_eq!(read(&follower, Sum::sum).await, sum);
    assert_eq!(follower.metrics().snapshots_installed.get(), 1);
    assert_eq!(database.count("load"), 1);
}

#[tokio::test]
async fn writes_go_on_during_a_copy_which_is_removed_afterwards() {
    let cluster = cluster::Cluster::with_snapshots(1);
    let options = (cluster.options(0).heartbeat_interval(Duration::from_millis(20)))
        .election_timeout(Duration::from_millis(200));
    let database = Sum::default();
    let member = Member::start(options, database.clone()).await.unwrap();
    let snapshots = cluster.directory.path().join("m0/member/snap");
    let has_copy = || {
        let mut files = std::fs::read_dir(&snapshots).unwrap();
        files.any(|file| file.unwrap().path().extension().is_some_and(|it| it == "data"))
    };
    propose(&member, 1).await;
    let gate = database.storage().copy_gate.clone();
    let closed = gate.lock();
    let write = async {
        eventually(async || (database.count("copy") == 1).then_some(())).await;
        for sum in 2..30 {
            assert_eq!(propose(&member, 1).await, sum);
        }
        assert!(has_copy());
        drop(closed);
    };
    let mut backup = Vec::new();
    tokio::join!(in_time(member.backup(&mut backup)), write).0.unwrap();
    eventually(async || (!has_copy()).then_some(())).await;
    let restored = Sum::default();
    restore(&cluster::Cluster::new(1).options(0), restored.clone(), &backup[..]).await.unwrap();
    assert_eq!(restored.sum(), 1);
}
