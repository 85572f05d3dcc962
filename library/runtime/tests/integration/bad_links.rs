//! The conditions under which a leader on bad links gives way, and those under which it must not,
//! on simulated machines. Member 1 leads at first.

use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::simulation::LinkLimits;
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, StateMachine};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::{leader, propose};

const BLACK_HOLE: LinkLimits = LinkLimits { bytes_per_s: None, max_packet_bytes: Some(1400) };
const THIN: LinkLimits =
    LinkLimits { bytes_per_s: NonZeroU64::new(50_000), max_packet_bytes: None };

/// A state machine that counts the bytes of its commands.
#[derive(Default, Serialize, Deserialize)]
struct Sink(usize);

impl StateMachine for Sink {
    type Command = String;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, text: &String) {
        self.0 += text.len();
    }

    tenure_runtime::serde_snapshots!();
}

/// Starts three members, of which member 1 has become the leader by an automatic transfer.
async fn start() -> (Cluster, Vec<Member<Sink>>) {
    let cluster = Cluster::new(1, 3);
    let mut members = Vec::new();
    for number in 0..3 {
        members.push(Member::start(cluster.options(number), Sink::default()).await.unwrap());
    }
    propose(&members[0], String::new()).await;
    for (priority, member) in (1..=2).zip(&members) {
        member.set_election_priority(member.id(), priority).await.unwrap();
        sleep(Duration::from_secs(5)).await;
    }
    assert_eq!(leader(&members).await, 1);
    (cluster, members)
}

fn limit_uplinks(cluster: &Cluster, from: u8, limits: LinkLimits) {
    for to in 0..3 {
        cluster.simulation().set_link_limits(&cluster.machine(from), &cluster.machine(to), limits);
    }
}

/// Proposes `count` commands, one every `interval_ms`, and returns by how much the term has risen.
async fn terms_during(member: &Member<Sink>, count: u32, bytes: usize, interval_ms: u64) -> u64 {
    let term = || member.leadership().borrow().term;
    let before = term();
    for _ in 0..count {
        let member = member.clone();
        tokio::spawn(async move { member.propose("x".repeat(bytes)).await });
        sleep(Duration::from_millis(interval_ms)).await;
    }
    term().0 - before.0
}

#[tokio::test(start_paused = true)]
async fn a_leader_behind_a_black_hole_is_replaced_and_its_priority_ignored() {
    let (cluster, members) = start().await;
    // If both connections broke at the same moment, the followers would elect a leader anyway.
    for to in [0, 2] {
        cluster.simulation().set_link_limits(&cluster.machine(1), &cluster.machine(to), BLACK_HOLE);
        terms_during(&members[2], 1, 3000, 1500).await;
    }
    sleep(Duration::from_secs(3)).await;
    assert_eq!(members[2].read(|sink| sink.0).await, Ok(6000));
    cluster.simulation().clear_link_limits();
    sleep(Duration::from_secs(15)).await;
    assert_eq!(leader(&members).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_thin_uplinks_is_undone_and_not_repeated() {
    let (cluster, members) = start().await;
    limit_uplinks(&cluster, 1, THIN);
    assert_eq!(terms_during(&members[0], 50, 16_000, 200).await, 1);
    assert_eq!(terms_during(&members[0], 1, 1, 20_000).await, 0);
    assert_eq!(leader(&members).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_black_hole_is_noticed_while_a_transfer_is_being_undone() {
    let (cluster, members) = start().await;
    limit_uplinks(&cluster, 1, THIN);
    // The first packet after the change may still have the size for a fast link.
    terms_during(&members[1], 1, 1, 100).await;
    assert_eq!(terms_during(&members[1], 1, 600_000, 2500).await, 0);
    for to in [0, 2] {
        cluster.simulation().set_link_limits(&cluster.machine(1), &cluster.machine(to), BLACK_HOLE);
        sleep(Duration::from_millis(1500)).await;
    }
    sleep(Duration::from_secs(4)).await;
    assert!(!members[1].leadership().borrow().is_leader);
}

#[tokio::test(start_paused = true)]
async fn a_congested_leader_returns_to_the_predecessor_of_another_member() {
    let (cluster, members) = start().await;
    // Member 0 falls behind, so that member 2 succeeds member 1.
    cluster.simulation().set_link_limits(&cluster.machine(1), &cluster.machine(0), BLACK_HOLE);
    propose(&members[1], "x".repeat(3000)).await;
    members[1].stop(None).await.unwrap();
    limit_uplinks(&cluster, 2, THIN);
    sleep(Duration::from_millis(200)).await;
    assert!(members[2].leadership().borrow().is_leader);
    assert_eq!(terms_during(&members[0], 50, 16_000, 200).await, 1);
    assert!(members[0].leadership().borrow().is_leader);
}

#[tokio::test(start_paused = true)]
async fn one_entry_that_takes_twelve_seconds_is_no_stall_but_fails_a_trial() {
    for (is_chosen, wait_s, expected_terms) in [(true, 5, 0), (false, 5, 1), (false, 30, 0)] {
        let (cluster, members) = start().await;
        if is_chosen {
            members[1].transfer_leadership(Some(members[1].id())).await.unwrap();
        }
        limit_uplinks(&cluster, 1, THIN);
        sleep(Duration::from_secs(wait_s)).await;
        assert_eq!(terms_during(&members[1], 1, 600_000, 20_000).await, expected_terms);
        assert_eq!(members[0].read(|sink| sink.0).await, Ok(600_000));
    }
}

#[tokio::test(start_paused = true)]
async fn a_bulk_load_does_not_fail_a_trial_if_all_links_are_alike() {
    for (link_bytes_per_s, values, bytes) in [(1_250_000, 6, 500_000), (31_000, 1, 150_000)] {
        let (cluster, members) = start().await;
        for from in 0..3 {
            let bytes_per_s = NonZeroU64::new(link_bytes_per_s);
            limit_uplinks(&cluster, from, LinkLimits { bytes_per_s, max_packet_bytes: None });
        }
        // The first packet after the change may still have the size for a fast link.
        terms_during(&members[1], 1, 0, 2000).await;
        let term = members[1].leadership().borrow().term;
        let mut writers = JoinSet::new();
        for _ in 0..values.min(4) {
            let member = members[1].clone();
            writers.spawn(async move {
                for _ in 0..values {
                    // The entry on the thin links outlasts its timeout.
                    let _ = member.propose("x".repeat(bytes)).await;
                }
            });
        }
        writers.join_all().await;
        sleep(Duration::from_secs(10)).await;
        let written = values.min(4) * values * bytes;
        assert_eq!(members[0].read(|sink| sink.0).await, Ok(written));
        assert_eq!(members[1].leadership().borrow().term, term, "at {link_bytes_per_s} B/s");
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_does_not_move_to_uplinks_that_cannot_carry_the_load() {
    let (cluster, members) = start().await;
    limit_uplinks(&cluster, 2, THIN);
    terms_during(&members[1], 30, 16_000, 200).await;
    members[2].set_election_priority(members[2].id(), 10).await.unwrap();
    assert_eq!(terms_during(&members[1], 100, 16_000, 200).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_stays_if_the_other_links_are_black_holes_too() {
    let (cluster, members) = start().await;
    limit_uplinks(&cluster, 0, BLACK_HOLE);
    limit_uplinks(&cluster, 2, BLACK_HOLE);
    for follower in [0, 2] {
        terms_during(&members[follower], 1, 3000, 1500).await;
    }
    assert_eq!(terms_during(&members[0], 10, 3000, 1000).await, 0);
    assert!(members[1].leadership().borrow().is_leader);
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_not_blamed_for_the_disks_of_its_followers() {
    let (cluster, members) = start().await;
    for follower in [0, 2] {
        cluster.machine(follower).set_disk_stalled(true);
    }
    terms_during(&members[1], 10, 1, 1000).await;
    assert!(members[1].leadership().borrow().is_leader);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_stays_if_nobody_else_can_be_elected() {
    let (cluster, members) = start().await;
    members[2].stop(None).await.unwrap();
    limit_uplinks(&cluster, 1, BLACK_HOLE);
    assert_eq!(terms_during(&members[1], 1, 3000, 20_000).await, 0);
    assert!(members[1].leadership().borrow().is_leader);
}

/// Gives both followers thin uplinks, under a load that they could not carry.
async fn start_with_thin_followers() -> (Cluster, Vec<Member<Sink>>) {
    let (cluster, members) = start().await;
    limit_uplinks(&cluster, 0, THIN);
    limit_uplinks(&cluster, 2, THIN);
    terms_during(&members[1], 15, 16_000, 200).await;
    (cluster, members)
}

#[tokio::test(start_paused = true)]
async fn only_followers_that_could_carry_the_load_replace_a_leader_that_pauses() {
    for are_thin in [true, false] {
        let (cluster, members) = start_with_thin_followers().await;
        if !are_thin {
            cluster.simulation().clear_link_limits();
        }
        cluster.machine(1).set_cpu_throttle(Duration::from_millis(800), Duration::from_secs(1));
        assert_eq!(terms_during(&members[1], 25, 16_000, 200).await == 0, are_thin);
    }
}

#[tokio::test(start_paused = true)]
async fn thin_followers_replace_a_leader_that_stays_silent() {
    let (cluster, members) = start_with_thin_followers().await;
    for other in [0, 2] {
        cluster.simulation().cut(&cluster.machine(1), &cluster.machine(other));
    }
    sleep(Duration::from_secs(2)).await;
    assert!([0, 2].iter().any(|&it| members[it].leadership().borrow().is_leader));
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_if_all_links_become_slower_at_once() {
    let (cluster, members) = start().await;
    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
        let [from, to] = [from, to].map(|it| cluster.machine(it));
        cluster.simulation().set_link_delay(&from, &to, Duration::from_millis(420));
    }
    assert_eq!(terms_during(&members[1], 25, 100, 200).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_slow_disk_stays_if_no_follower_could_carry_the_load() {
    let (cluster, members) = start_with_thin_followers().await;
    cluster.machine(1).set_sync_delay(Duration::from_millis(2500));
    assert_eq!(terms_during(&members[1], 75, 16_000, 200).await, 0);
    cluster.simulation().clear_link_limits();
    assert_eq!(terms_during(&members[1], 75, 16_000, 200).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_at_most_two_syncs_of_slow_disks() {
    let (cluster, members) = start().await;
    for number in 0..3 {
        cluster.machine(number).set_sync_delay(Duration::from_millis(1500));
    }
    let mut writes = JoinSet::new();
    for _ in 0..40 {
        let leader = members[1].clone();
        writes.spawn(timeout(Duration::from_millis(3200), async move {
            leader.propose(String::new()).await
        }));
        sleep(Duration::from_millis(700)).await;
    }
    for result in writes.join_all().await {
        result.unwrap().unwrap();
    }
}
