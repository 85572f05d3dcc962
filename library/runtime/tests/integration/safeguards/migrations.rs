//! Tests that a migration counts only after it has succeeded, and cannot be edited afterwards.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, StateMachine};
use tokio::time::sleep;

use crate::cluster::{eventually, leader, propose, read};

/// A sum in the release `LEVEL`. Its migration halves the sum, and fails or panics if that is odd.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const LEVEL: u8, const PANICS: bool = false, const CHECKSUM: u64 = 0>(u64);

impl<const LEVEL: u8, const PANICS: bool, const CHECKSUM: u64> StateMachine
    for Sum<LEVEL, PANICS, CHECKSUM>
{
    type Command = u64;
    type Output = u64;
    type Event = ();
    const FEATURE_LEVEL: u8 = LEVEL;

    fn apply(&mut self, _: &mut Context, amount: &u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn on_upgrade(&mut self, _: &mut Context) -> io::Result<()> {
        let is_even = self.0.is_multiple_of(2);
        self.0 /= 2;
        assert!(is_even || !PANICS, "the sum is odd");
        if is_even { Ok(()) } else { Err(io::Error::other("the sum is odd")) }
    }

    fn migration_checksums() -> Vec<u64> {
        [0, CHECKSUM][..usize::from(LEVEL)].to_vec()
    }

    fn name() -> String {
        "Sum".to_owned()
    }

    tenure_runtime::serde_snapshots!();
}

async fn cluster_with_sum(seed: u64, sum: u64) -> Cluster {
    let cluster = Cluster::new(seed, 3);
    let members = cluster.start_all(Sum::<1>::default).await.unwrap();
    propose(&members[0], sum).await;
    eventually(async || members.iter().all(|it| it.feature_level() == 1).then_some(())).await;
    cluster
}

async fn reach_level_two<M: StateMachine>(members: &[Member<M>]) {
    eventually(async || members.iter().all(|it| it.feature_level() == 2).then_some(())).await;
}

async fn fail_to_migrate<const PANICS: bool>() {
    let cluster = cluster_with_sum(1, 7).await;
    let members = cluster.start_all(Sum::<2, PANICS>::default).await.unwrap();
    let leader = &members[leader(&members).await];
    let why = eventually(async || leader.status().await.unwrap().upgrade_failure).await;
    assert!(why.contains("the sum is odd"), "{why}");
    assert_eq!(propose(&members[1], 2).await, 9);
    sleep(Duration::from_mins(1)).await;
    for member in &members {
        assert_eq!((member.feature_level(), read(member, |sum| sum.0).await), (1, 9));
    }

    let old = cluster.start_all(Sum::<1>::default).await.unwrap();
    assert_eq!(propose(&old[2], 2).await, 11);

    let members = cluster.start_all(Sum::<2, PANICS>::default).await.unwrap();
    assert_eq!(propose(&members[0], 1).await, 12);
    reach_level_two(&members).await;
    for member in &members {
        assert_eq!(read(member, |sum| sum.0).await, 6);
        assert_eq!(member.status().await.unwrap().upgrade_failure, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_migration_that_fails_changes_nothing_and_the_old_release_still_starts() {
    fail_to_migrate::<false>().await;
}

#[tokio::test(start_paused = true)]
async fn a_migration_that_panics_changes_nothing_and_the_old_release_still_starts() {
    fail_to_migrate::<true>().await;
}

#[tokio::test(start_paused = true)]
async fn no_command_comes_between_the_trial_of_a_migration_and_its_entry() {
    for seed in 0..8 {
        let cluster = cluster_with_sum(seed, 2).await;
        let members = cluster.start_all(Sum::<2>::default).await.unwrap();
        // Each command changes whether the migration succeeds.
        let mut clients = tokio::task::JoinSet::new();
        for member in members.iter().cycle().take(5) {
            let member = member.clone();
            clients.spawn(async move {
                while member.feature_level() < 2 {
                    let _ = member.propose(1).await;
                    sleep(Duration::from_millis(3)).await;
                }
            });
        }
        sleep(Duration::from_secs(1)).await;
        clients.shutdown().await;
        for member in &members {
            read(member, |_| ()).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_with_an_edited_migration_does_not_start() {
    let cluster = cluster_with_sum(2, 8).await;
    let members = cluster.start_all(Sum::<2>::default).await.unwrap();
    reach_level_two(&members).await;
    propose(&members[0], 0).await;
    members[0].shutdown().await.unwrap();
    let error = cluster.start(0, Sum::<2, false, 5>::default()).await.unwrap_err().to_string();
    assert!(error.contains("migration") && error.contains("Undo that edit"), "{error}");
    assert_eq!(read(&cluster.start(0, Sum::<2>::default()).await.unwrap(), |sum| sum.0).await, 4);
}
