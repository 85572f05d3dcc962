//! Election priorities during shutdowns and membership changes, on simulated machines.

use std::time::Duration;

use tenure_runtime::simulation::LinkFault;
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Index, Member};
use tokio::time::sleep;

use crate::cluster::{Counter, leader};
use crate::one_way::{elect, start, start_all};

async fn settled_leader(members: &[Member<Counter>]) -> usize {
    sleep(Duration::from_secs(20)).await;
    leader(members).await
}

#[tokio::test(start_paused = true)]
async fn a_member_that_shuts_down_does_not_get_leadership_for_its_priority() {
    let cluster = Cluster::new(1, 3);
    let members = start_all(&cluster, 3).await;
    members[0].set_election_priority(members[0].id(), 10).await.unwrap();
    assert_eq!(settled_leader(&members).await, 0);
    members[0].begin_shutdown().await;
    let successor = settled_leader(&members).await;
    assert_ne!(successor, 0);

    let follower = &members[3 - successor];
    follower.begin_shutdown().await;
    follower.set_election_priority(follower.id(), 20).await.unwrap();
    assert_eq!(settled_leader(&members).await, successor);
}

#[tokio::test(start_paused = true)]
async fn an_operators_choice_outlasts_the_removal_of_a_member_with_a_priority() {
    let cluster = Cluster::new(1, 4);
    let members = start_all(&cluster, 4).await;
    for number in [1, 3] {
        members[1].set_election_priority(members[number].id(), 10).await.unwrap();
    }
    elect(&members, 0).await;
    assert_eq!(settled_leader(&members).await, 0);
    members[0].remove_member(members[3].id()).await.unwrap();
    assert_eq!(settled_leader(&members).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_restart_does_not_bring_back_a_backoff_that_was_reset() {
    let cluster = Cluster::new(1, 3);
    let mut members = start_all(&cluster, 3).await;
    for priority in [10, 11] {
        members[0].set_election_priority(members[0].id(), priority).await.unwrap();
        sleep(Duration::from_secs(5)).await;
    }
    members[2].stop(None).await.unwrap();
    members[2] = start(&cluster, 2).await;
    sleep(Duration::from_secs(3)).await;
    // Member 1 misses a write, so that the restarted member succeeds member 0.
    cluster.isolate(1);
    members[0].propose(1).await.unwrap();
    sleep(Duration::from_millis(200)).await;
    members[0].transfer_leadership(None).await.unwrap();
    sleep(Duration::from_millis(200)).await;
    cluster.heal();
    assert_eq!(leader(&members).await, 2);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(leader(&members).await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_backup_moves_no_leadership_while_that_would_cut_off_a_voter() {
    let cluster = Cluster::new(1, 4);
    let members = start_all(&cluster, 4).await;
    elect(&members, 0).await;
    // The remaining links form a chain, whose ends are too far apart for a relay.
    let set_faults = async |fault| {
        for ends in [[0, 2], [0, 3], [1, 3]] {
            let [from, to] = ends.map(|number| cluster.machine(number));
            cluster.simulation().set_link_fault(&from, &to, fault);
            sleep(Duration::from_secs(5)).await;
        }
    };
    set_faults(Some(LinkFault::Dropped)).await;
    // There may have been an election, if a link has failed while it carried a relay.
    elect(&members, 0).await;
    let middle = settled_leader(&members).await;
    assert!([1, 2].contains(&middle));
    assert!(!members[middle].report_cannot_back_up(Index(1)).await);
    sleep(Duration::from_secs(2)).await;
    assert!(members[middle].leadership().borrow().is_leader);

    set_faults(None).await;
    assert!(members[middle].report_cannot_back_up(Index(1)).await);
    assert_ne!(settled_leader(&members).await, middle);
}

#[tokio::test(start_paused = true)]
async fn an_impediment_of_all_members_moves_leadership_around_once() {
    let cluster = Cluster::new(1, 3);
    let members = start_all(&cluster, 3).await;
    for (index, moves) in [(1, true), (1, true), (1, true), (1, false), (2, true)] {
        let leader = &members[settled_leader(&members).await];
        assert_eq!(leader.report_cannot_back_up(Index(index)).await, moves);
    }
}
