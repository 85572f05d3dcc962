//! Tests of reads with a bound on their staleness.

use std::time::Duration;

use tenure_runtime::testing::Cluster;
use tokio::time::{Instant, sleep};

use crate::cluster::{Counter, leader, propose, read};

const MAX_AGE: Duration = Duration::from_secs(8);

#[tokio::test(start_paused = true)]
async fn an_isolated_member_serves_reads_until_their_bound_and_no_longer() {
    for offset in 0..2 {
        let cluster = Cluster::new(1, 3);
        let members = cluster.start_all(Counter::default).await.unwrap();
        propose(&members[0], 1).await;
        let isolated = (leader(&members).await + offset) % 3;
        let read_within = async || members[isolated].read_within(MAX_AGE, |it| it.0).await;
        let began = Instant::now();
        assert_eq!(read_within().await, Ok(1));

        cluster.isolate(isolated as u8);
        sleep(MAX_AGE / 2).await;
        assert_eq!(read_within().await, Ok(1));
        assert_eq!(propose(&members[(isolated + 1) % 3], 1).await, 2);
        tokio::time::sleep_until(began + MAX_AGE).await;
        assert!(read_within().await.is_err());

        cluster.heal();
        read(&members[isolated], |_| ()).await;
        assert_eq!(read_within().await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_for_which_a_machine_was_suspended_counts() {
    let cluster = Cluster::new(2, 3);
    let members = cluster.start_all(Counter::default).await.unwrap();
    propose(&members[0], 1).await;
    assert_eq!(members[0].read_within(MAX_AGE, |it| it.0).await, Ok(1));
    cluster.isolate(0);
    // After a suspension, only the wall clock has advanced.
    cluster.machine(0).set_clock_ahead(Duration::from_mins(1));
    assert!(members[0].read_within(MAX_AGE, |it| it.0).await.is_err());
}
