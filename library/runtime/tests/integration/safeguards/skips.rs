//! Tests of the way past an entry at which the state machine fails.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, Options, StateMachine, restore};
use tokio::time::{sleep, timeout};

use crate::cluster::{self, eventually, in_time, leader, propose, propose_until_compacted, read};

const UNLUCKY: u64 = 13;

/// A sum that panics at `UNLUCKY`, unless it is corrected.
#[derive(Default, Serialize, Deserialize)]
struct Sum {
    total: u64,
    #[serde(skip)]
    is_corrected: bool,
}

impl StateMachine for Sum {
    type Command = u64;
    type Output = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Context, &amount: &u64) -> u64 {
        self.total += amount;
        assert!(self.is_corrected || amount != UNLUCKY, "unlucky");
        self.total
    }

    tenure_runtime::serde_snapshots!();
}

/// Returns the name of the entry in the error with which a member stops.
async fn failed_entry(member: &Member<Sum>) -> String {
    let error = in_time(member.stopped()).await.unwrap_err().to_string();
    let (_, rest) = error.split_once("TENURE_SKIP_ENTRY=").expect(&error);
    rest.split(' ').next().unwrap().to_owned()
}

/// Makes the members fail at a command after a first one, and returns the name of its entry.
async fn poison(cluster: &Cluster) -> String {
    let members = cluster.start_all(Sum::default).await.unwrap();
    propose(&members[0], 1).await;
    let leader = &members[leader(&members).await];
    leader.propose(UNLUCKY).await.unwrap_err();
    sleep(Duration::from_secs(10)).await;
    failed_entry(leader).await
}

/// Starts a member again whenever it stops, as a service manager does, until it keeps running.
async fn supervise(options: impl Fn() -> Options) -> Member<Sum> {
    for _ in 0..5 {
        let Ok(member) = Member::start(options(), Sum::default()).await else { continue };
        if timeout(Duration::from_secs(10), member.stopped()).await.is_err() {
            return member;
        }
    }
    panic!("the member keeps stopping");
}

async fn start_skipping(cluster: &Cluster, number: u8, entry: &str) -> Member<Sum> {
    supervise(|| cluster.options(number).skip_entry(entry.to_owned()).replace_if_lost(true)).await
}

async fn start_all_skipping(cluster: &Cluster, entry: &str) -> [Member<Sum>; 3] {
    let start = |number| start_skipping(cluster, number, entry);
    tokio::join!(start(0), start(1), start(2)).into()
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_stops_all_members_is_skipped_also_in_replays_and_backups() {
    for seed in 0..4 {
        let cluster = Cluster::new(seed, 3);
        let entry = poison(&cluster).await;
        let members = start_all_skipping(&cluster, &entry).await;
        assert_eq!(propose(&members[1], 2).await, 3);

        let members = cluster.start_all(Sum::default).await.unwrap();
        for member in &members {
            assert_eq!(read(member, |sum| sum.total).await, 3);
        }
        let mut backup = Vec::new();
        in_time(members[2].backup(&mut backup)).await.unwrap();
        let other = Cluster::new(seed + 100, 1);
        restore(&other.options(0), Sum::default(), &backup[..]).await.unwrap();
        assert_eq!(propose(&other.start(0, Sum::default()).await.unwrap(), 1).await, 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_member_replays_the_log_without_the_skipped_entry() {
    let cluster = Cluster::new(1, 3);
    let entry = poison(&cluster).await;
    let members = start_all_skipping(&cluster, &entry).await;
    assert_eq!(propose(&members[0], 2).await, 3);
    cluster.crash(2);
    cluster.machine(2).remove_directory("/data");
    let new =
        Member::start(cluster.options(2).replace_if_lost(true), Sum::default()).await.unwrap();
    assert_eq!(read(&new, |sum| sum.total).await, 3);
}

#[tokio::test(start_paused = true)]
async fn no_member_skips_an_entry_before_all_have_refused_it() {
    let cluster = Cluster::new(2, 3);
    let entry = poison(&cluster).await;
    cluster.crash(2);
    let two =
        tokio::join!(start_skipping(&cluster, 0, &entry), start_skipping(&cluster, 1, &entry));
    sleep(Duration::from_mins(1)).await;
    assert!(two.0.read(|sum| sum.total).await.is_err());
    start_skipping(&cluster, 2, &entry).await;
    assert_eq!(read(&two.0, |sum| sum.total).await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_one_member_has_applied_is_not_skipped() {
    let cluster = Cluster::new(3, 3);
    let entry = poison(&cluster).await;
    let corrected = Sum { total: 0, is_corrected: true };
    let corrected = cluster.start(2, corrected).await.unwrap();
    let two =
        tokio::join!(start_skipping(&cluster, 0, &entry), start_skipping(&cluster, 1, &entry));
    sleep(Duration::from_mins(1)).await;
    assert_eq!(corrected.read_local(|sum| sum.total).await, Ok(1 + UNLUCKY));
    for member in [&two.0, &two.1] {
        assert_ne!(member.read(|sum| sum.total).await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_with_another_hash_skips_nothing() {
    let cluster = Cluster::new(4, 1);
    let member = cluster.start(0, Sum::default()).await.unwrap();
    propose(&member, 1).await;
    member.propose(UNLUCKY).await.unwrap_err();
    let entry = failed_entry(&member).await;
    let other = format!("{}-0000000000000001", entry.split_once('-').unwrap().0);
    let error = match Member::start(cluster.options(0).skip_entry(other), Sum::default()).await {
        Ok(member) => in_time(member.stopped()).await.unwrap_err().to_string(),
        Err(error) => error.to_string(),
    };
    assert!(error.contains(&entry), "{error}");
    let error = Member::start(cluster.options(0).skip_entry("7".to_owned()), Sum::default())
        .await
        .unwrap_err();
    assert!(error.to_string().contains("must name one entry"), "{error}");
    assert_eq!(propose(&start_skipping(&cluster, 0, &entry).await, 1).await, 2);
    let member = supervise(|| cluster.options(0).snapshot_entries(16).catch_up_entries(0)).await;
    propose_until_compacted(&member, 0).await;
    assert_eq!(read(&cluster.start(0, Sum::default()).await.unwrap(), |sum| sum.total).await, 2);
}

#[tokio::test(start_paused = true)]
async fn any_member_skips_an_entry_once_the_others_are_given_up() {
    for survivor in 0..3 {
        let cluster = Cluster::new(5, 3);
        let entry = poison(&cluster).await;
        (0..3).for_each(|number| cluster.crash(number));
        let forced = || cluster.options(survivor).force_new_cluster(true);
        let error = Member::start(forced(), Sum::default()).await.unwrap_err().to_string();
        assert!(error.contains(&format!("TENURE_SKIP_ENTRY={entry}")), "{error}");
        let member = Member::start(forced().skip_entry(entry), Sum::default()).await.unwrap();
        assert_eq!(propose(&member, 2).await, 3);
        assert_eq!(propose(&cluster.start(survivor, Sum::default()).await.unwrap(), 2).await, 5);
    }
}

static MAY_RETURN: AtomicBool = AtomicBool::new(false);

/// A machine whose `apply` does not return until `MAY_RETURN` is set.
#[derive(Serialize, Deserialize)]
struct Slow;

impl StateMachine for Slow {
    type Command = String;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, _: &String) {
        while !MAY_RETURN.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    tenure_runtime::serde_snapshots!();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_records_a_command_that_does_not_end_until_it_does() {
    let cluster = cluster::Cluster::new(1);
    let member = cluster.start(0, Slow).await;
    read(&member, |_| ()).await;
    let record = || {
        let files = std::fs::read_dir(cluster.directory.path().join("m0/member")).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        let path = paths.find(|path| path.to_string_lossy().contains("failed-entry-"))?;
        std::fs::read_to_string(path).ok().filter(|text| !text.is_empty())
    };
    tokio::spawn({
        let member = member.clone();
        async move { member.propose("endless".to_owned()).await }
    });
    let command = eventually(async || record()).await;
    MAY_RETURN.store(true, Ordering::SeqCst);
    assert_eq!(command, "\"endless\"\n");
    read(&member, |_| ()).await;
    assert_eq!(record(), None);
}
