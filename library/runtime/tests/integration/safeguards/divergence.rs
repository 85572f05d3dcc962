//! Tests of the comparison of states that needs neither a hash from the machine nor traffic.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, StateMachine};
use tokio::time::{sleep, timeout};

use crate::cluster::{propose, read};

/// A sum that adds its member's `error` to each amount of 13.
#[derive(Default, Serialize, Deserialize)]
struct Sum {
    total: u64,
    #[serde(skip)]
    error: u64,
}

impl StateMachine for Sum {
    type Command = u64;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, &amount: &u64) {
        self.total += amount + if amount == 13 { self.error } else { 0 };
    }

    tenure_runtime::serde_snapshots!();
}

#[tokio::test(start_paused = true)]
async fn a_member_of_a_quiet_cluster_does_not_stay_diverged() {
    for faulty in 0..3 {
        let cluster = Cluster::new(faulty.into(), 3);
        let mut members = Vec::new();
        for number in 0..3 {
            let machine = Sum { total: 0, error: u64::from(number == faulty) };
            members.push(cluster.start(number, machine).await.unwrap());
        }
        let faulty = members.remove(faulty.into());
        for _ in 0..100 {
            propose(&members[0], 1).await;
        }
        sleep(Duration::from_secs(100)).await;
        propose(&members[0], 13).await;
        let stopped = timeout(Duration::from_secs(45), faulty.stopped()).await.unwrap();
        let error = stopped.unwrap_err().to_string();
        assert!(error.contains("differs from the one that a quorum agrees on"), "{error}");
        assert_eq!(read(&members[1], |sum| sum.total).await, 113);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_commands_appends_no_entries_for_comparisons() {
    let members = Cluster::new(1, 3).start_all(Sum::default).await.unwrap();
    propose(&members[0], 1).await;
    sleep(Duration::from_secs(100)).await;
    let last = members[0].status().await.unwrap().raft.last;
    sleep(Duration::from_mins(5)).await;
    assert_eq!(members[0].status().await.unwrap().raft.last, last);
}
