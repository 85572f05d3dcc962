//! Tests of databases that hang, are lost, or are all that is left of a cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tenure_runtime::causes::DatabaseError;
use tenure_runtime::testing::Cluster;
use tenure_runtime::{
    Failure, IdempotencyKey, Member, Options, SessionError, StartError, adopt, import,
};
use tokio::time::{sleep, timeout};

use super::machine::Sum;
use super::{existing_data, options, refusal, start};
use crate::cluster::{self, eventually, in_time, leader, propose, propose_until_compacted, read};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_shutdown_waits_for_the_running_transaction() {
    let cluster = cluster::Cluster::new(1);
    let database = Sum::default();
    let member = Member::start(cluster.options(0), database.clone()).await.unwrap();
    propose(&member, 1).await;
    let gate = database.storage().write_gate.clone();
    let closed = gate.lock();
    let _ = timeout(SECOND / 10, member.propose(1)).await;
    eventually(async || (database.count("apply") == 2).then_some(())).await;

    // Only the supervisor's clock skips ahead; the transaction is on another thread.
    let stopping = member.clone();
    let stopping = tokio::spawn(async move { stopping.shutdown().await });
    sleep(SECOND / 2).await;
    tokio::time::pause();
    sleep(20 * SECOND).await;
    tokio::time::resume();
    let second = Member::start(cluster.options(0), database.clone()).await;
    assert!(matches!(second, Err(StartError::Disk(_))), "{second:?}");
    assert!(!stopping.is_finished());
    drop(closed);
    in_time(stopping).await.unwrap().unwrap();
    assert_eq!(Arc::strong_count(&database.storage), 1, "the machine has been dropped");
    let member = Member::start(cluster.options(0), database).await.unwrap();
    assert_eq!(read(&member, Sum::sum).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_database_hangs_gives_way_and_reports_it() {
    let cluster = Cluster::new(1, 3);
    let members = cluster.start_all(Sum::default).await.unwrap();
    propose(&members[0], 1).await;
    sleep(10 * SECOND).await;
    let number = leader(&members).await;
    let hung = &members[number];
    let other = &members[(number + 1) % 3];
    cluster.machine(number as u8).set_apply_delay(45 * SECOND);
    propose(other, 1).await;
    sleep(4 * SECOND).await;
    assert!(!hung.leadership().borrow().is_leader);
    assert!(timeout(SECOND / 10, hung.status()).await.unwrap().is_ok());
    assert_eq!(timeout(4 * SECOND, hung.read_local(Sum::sum)).await, Ok(Err(Failure::TimedOut)));
    assert!(!hung.leadership().borrow().is_available());
    assert!(hung.metrics().machine_busy_seconds.get() >= 5);

    cluster.machine(number as u8).set_apply_delay(Duration::ZERO);
    sleep(45 * SECOND).await;
    assert!(hung.leadership().borrow().is_available());
    assert_eq!(hung.read_local(Sum::sum).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_is_slow_on_all_members_moves_no_leadership() {
    let cluster = Cluster::new(1, 3);
    let members = cluster.start_all(Sum::default).await.unwrap();
    propose(&members[0], 1).await;
    sleep(10 * SECOND).await;
    let term = members[0].leadership().borrow().term;
    (0..3).for_each(|number| cluster.machine(number).set_apply_delay(3 * SECOND));
    for _ in 0..10 {
        propose(&members[0], 1).await;
        sleep(2 * SECOND).await;
    }
    assert_eq!(members[0].leadership().borrow().term, term);
}

#[tokio::test(start_paused = true)]
async fn an_adopted_database_continues_its_indexes_and_time_and_expires_its_sessions() {
    let database = Sum::default();
    let old = start(&Cluster::new(1, 1), 0, &database).await;
    let session = old.open_session().await.unwrap();
    sleep(3_600 * SECOND).await;
    assert_eq!(old.propose_once(session, 1, 1_000).await, Ok(1_000));
    let (old_index, old_time) = database.storage().last_entry;
    let old_term = old.leadership().borrow().term;
    old.shutdown().await.unwrap();

    let cluster = Cluster::new(2, 1);
    cluster.machine(0).set_clock_ahead(3_700 * SECOND);
    let adopt = async |database| adopt(&cluster.options(0), database).await;
    assert_eq!(refusal(existing_data(), adopt).await, DatabaseError::NotAdoptable);
    adopt(database.clone()).await.unwrap();
    let member = start(&cluster, 0, &database).await;
    for _ in 0..old_index {
        assert_eq!(propose(&member, 0).await, 1_000);
    }
    let (index, time) = database.storage().last_entry;
    assert!(index > 1 << 32 && (old_time..old_time + 60_000_000).contains(&time));
    assert!(member.leadership().borrow().term > old_term);
    assert_eq!(member.propose_once(session, 1, 1_000).await, Err(SessionError::Expired));
    assert_eq!(member.propose_once(member.open_session().await.unwrap(), 1, 1).await, Ok(1_001));

    // A client may still retry a command whose key only the lost cluster has known.
    let with_key = async || member.propose_idempotent(IdempotencyKey::new("key"), 1).await;
    let Err(SessionError::Failed(error)) = with_key().await else { panic!("the key is accepted") };
    assert_eq!(error.failure(), Failure::KeysLost);
    sleep(601 * SECOND).await;
    assert_eq!(with_key().await, Ok(1_002));
}

fn wipe(options: &Options) {
    options.host.remove_directory(Path::new("/data")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_imported_member_that_has_lost_its_volume_creates_no_cluster() {
    let cluster = Cluster::new(1, 1);
    let options = || cluster.options(0).bootstrap_alone(false);
    let database = Sum::with(existing_data());
    import(&options(), database.clone()).await.unwrap();
    assert_eq!(read(&Member::start(options(), database).await.unwrap(), Sum::sum).await, 500);
    wipe(&options());
    let started = Member::start(options(), Sum::default()).await;
    assert!(matches!(started, Err(StartError::NotBootstrapped { .. })));
}

async fn start_replaceable(
    cluster: &Cluster,
    number: usize,
    database: &Sum,
) -> Result<Member<Sum>, StartError> {
    Member::start(options(cluster, number).replace_if_lost(true), database.clone()).await
}

/// Starts three replaceable members, whose logs no longer have the first commands. Returns them
/// with their databases and the sum.
async fn replaceable_cluster(cluster: &Cluster) -> (Vec<Member<Sum>>, [Sum; 3], u64) {
    let databases = <[Sum; 3]>::default();
    let mut members = Vec::new();
    for (number, database) in databases.iter().enumerate() {
        members.push(start_replaceable(cluster, number, database).await.unwrap());
    }
    let mut sum = 0;
    for member in &members {
        sum += propose_until_compacted(member, 1).await;
    }
    (members, databases, sum)
}

async fn assert_replaced(old: &Member<Sum>, new: &Member<Sum>, sum: u64) {
    assert_eq!(read(new, Sum::sum).await, sum);
    let has_three_voters = || new.members().iter().filter(|it| !it.is_learner).count() == 3;
    eventually(async || has_three_voters().then_some(())).await;
    assert!(new.members().iter().all(|member| member.id != old.id()));
}

#[tokio::test(start_paused = true)]
async fn members_that_lose_their_database_or_their_volume_replace_themselves() {
    for seed in 0..3 {
        let cluster = Cluster::new(seed, 3);
        let (mut members, _, sum) = replaceable_cluster(&cluster).await;
        for (number, member) in members.iter_mut().enumerate() {
            cluster.crash(number as u8);
            if (seed as usize + number).is_multiple_of(2) {
                wipe(&options(&cluster, number));
            }
            let new = start_replaceable(&cluster, number, &Sum::default()).await.unwrap();
            assert_replaced(member, &new, sum).await;
            *member = new;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_is_not_replaced_without_a_quorum_and_keeps_its_log() {
    let cluster = Cluster::new(1, 3);
    let (members, databases, sum) = replaceable_cluster(&cluster).await;
    cluster.crash(1);
    let error = start_replaceable(&cluster, 0, &Sum::default()).await.unwrap_err();
    assert!(error.to_string().contains("needs a quorum"), "{error}");
    sleep(60 * SECOND).await;
    let restarted = start_replaceable(&cluster, 0, &databases[0]).await.unwrap();
    assert_eq!(restarted.id(), members[0].id());
    assert_eq!(read(&restarted, Sum::sum).await, sum);
}

#[tokio::test(start_paused = true)]
async fn a_wiped_member_that_starts_in_a_partition_is_replaced_at_its_next_start() {
    let cluster = Cluster::new(1, 3);
    let (mut members, _, sum) = replaceable_cluster(&cluster).await;
    // In the last round, no member remembers the founder's id as anything but removed.
    for number in [0, 1, 2, 0] {
        wipe(&options(&cluster, number));
        cluster.isolate(number as u8);
        let wiped = start_replaceable(&cluster, number, &Sum::default()).await.unwrap();
        cluster.heal();
        in_time(wiped.stopped()).await.unwrap_err();
        let new = start_replaceable(&cluster, number, &Sum::default()).await.unwrap();
        assert_replaced(&members[number], &new, sum).await;
        members[number] = new;
    }
}
