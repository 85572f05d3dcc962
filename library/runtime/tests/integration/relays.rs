//! Partial partitions, in which a third member relays, on simulated machines. Member 1 leads at
//! first.

use std::time::Duration;

use tenure_replica::identity::IdentityFault;
use tenure_runtime::simulation::{Crash, Filter, LinkFault};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Member, StopError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Counter, eventually, in_time, propose, propose_until_compacted, read};
use crate::one_way::{block, cut, elect, serves, start, start_all};

const SECOND: Duration = Duration::from_secs(1);
const FAULTS: [LinkFault; 3] = [LinkFault::Refused, LinkFault::Dropped, LinkFault::Stalled];

fn fail(cluster: &Cluster, fault: LinkFault, from: u8, to: u8) {
    cluster.simulation().set_link_fault(&cluster.machine(from), &cluster.machine(to), Some(fault));
}

fn repair(cluster: &Cluster, from: u8, to: u8) {
    cluster.simulation().set_link_fault(&cluster.machine(from), &cluster.machine(to), None);
}

/// Returns the senders and receivers between which messages are relayed.
fn relayed(members: &[Member<Counter>]) -> Vec<(usize, usize)> {
    let pairs = (0..members.len()).flat_map(|from| (0..members.len()).map(move |to| (from, to)));
    pairs.filter(|&(from, to)| members[from].metrics().peers.uses_relay(members[to].id())).collect()
}

/// Runs concurrent writes and reads for `duration`. Each must succeed without a delay, and the
/// member must never lose its leader.
async fn assert_undisturbed(member: &Member<Counter>, duration: Duration) {
    let mut leadership = member.leadership();
    leadership.mark_unchanged();
    let end = Instant::now() + duration;
    let mut clients = JoinSet::new();
    for member in [member.clone(), member.clone()] {
        clients.spawn(async move {
            while Instant::now() < end {
                timeout(SECOND / 8, member.propose(1)).await.unwrap().unwrap();
                timeout(SECOND / 8, member.read(|_| ())).await.unwrap().unwrap();
                sleep(SECOND / 5).await;
            }
        });
    }
    clients.join_all().await;
    assert!(!leadership.has_changed().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_cut_off_from_the_leader_serves_and_returns_to_the_direct_link() {
    let towards_leader = FAULTS.map(|fault| (fault, 0, 1));
    for (fault, from, to) in towards_leader.into_iter().chain([(LinkFault::Stalled, 1, 0)]) {
        let cluster = Cluster::new(1, 3);
        let members = start_all(&cluster, 3).await;
        let leadership = *members[1].leadership().borrow();
        fail(&cluster, fault, from, to);
        let began = Instant::now();
        members[0].propose(1).await.unwrap();
        assert!(began.elapsed() < 3 * SECOND, "{fault:?}: {:?}", began.elapsed());
        // The direct connections time out meanwhile.
        assert_undisturbed(&members[0], 4 * SECOND).await;
        assert_eq!(relayed(&members), [(0, 1), (1, 0)], "{fault:?}");

        repair(&cluster, from, to);
        assert_undisturbed(&members[0], 5 * SECOND).await;
        assert_eq!(relayed(&members), [], "{fault:?}");
        assert_eq!(*members[1].leadership().borrow(), leadership);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_through_the_only_connected_member_although_its_log_is_behind() {
    for fault in FAULTS {
        let cluster = Cluster::new(2, 5);
        let members = start_all(&cluster, 5).await;
        fail(&cluster, fault, 1, 0);
        propose(&members[1], 7).await;
        sleep(SECOND / 10).await;
        for first in 1..5 {
            (1..first).for_each(|second| fail(&cluster, fault, first, second));
        }
        let began = Instant::now();
        for number in [0, 2, 3, 4] {
            assert_eq!(propose(&members[number], 0).await, 7);
        }
        assert!(began.elapsed() < 3 * SECOND, "{fault:?}: {:?}", began.elapsed());

        // No election follows when the direct connections time out, or when the tunnels close.
        let term = members[0].leadership().borrow().term;
        sleep(5 * SECOND).await;
        for (first, second) in [(3, 2), (4, 2), (4, 3)] {
            repair(&cluster, first, second);
        }
        sleep(6 * SECOND).await;
        assert_eq!(members[0].leadership().borrow().term, term, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_moves_to_the_middle_of_a_chain_so_that_both_ends_serve() {
    let cluster = Cluster::new(9, 5);
    let members = start_all(&cluster, 5).await;
    for first in 0..5 {
        (first + 2..5).for_each(|second| fail(&cluster, LinkFault::Dropped, first, second));
    }
    sleep(15 * SECOND).await;
    assert!(members[2].leadership().borrow().is_leader);
    for end in [0, 4] {
        assert!(serves(&members[end]).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_on_reverse_connections_carries_the_bootstrap_and_snapshots() {
    let cluster = Cluster::new(3, 3);
    for (from, to) in [(0, 1), (1, 0), (2, 0), (2, 1)] {
        block(&cluster, from, to, Filter::Drop);
    }
    let mut members = start_all(&cluster, 3).await;
    cluster.crash(0);
    sleep(15 * SECOND).await;
    let sum = propose_until_compacted(&members[1], 1).await;
    members[0] = start(&cluster, 0).await;
    assert_eq!(read(&members[0], |counter| counter.0).await, sum);
    assert!(members[0].metrics().snapshots_installed.get() > 0);
    elect(&members, 0).await;
    assert_eq!(relayed(&members), [(0, 1), (1, 0)]);
}

#[tokio::test(start_paused = true)]
async fn the_fastest_relay_is_used_and_a_slow_one_takes_over_when_it_dies() {
    for (fast, crash) in [(2, Crash::Process), (3, Crash::Power)] {
        let cluster = Cluster::new(4, 5);
        let members = start_all(&cluster, 5).await;
        for slow in (2..5).filter(|&number| number != fast) {
            cluster.machine(slow).set_max_delay(SECOND / 8);
        }
        cut(&cluster, 0, 1);
        sleep(5 * SECOND).await;
        assert_undisturbed(&members[0], SECOND).await;
        cluster.machine(fast).crash(crash);
        timeout(5 * SECOND, propose(&members[0], 1)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_are_in_a_tunnel_at_the_return_are_executed_once() {
    let cluster = Cluster::new(9, 3);
    let members = start_all(&cluster, 3).await;
    fail(&cluster, LinkFault::Refused, 0, 1);
    sleep(SECOND).await;
    cluster.machine(2).set_max_delay(SECOND / 16);
    repair(&cluster, 0, 1);
    sleep(SECOND / 2).await;
    assert_ne!(relayed(&members), []);
    let mut writes = JoinSet::new();
    for _ in 0..100 {
        let member = members[0].clone();
        writes.spawn(async move { timeout(SECOND, member.propose(1)).await.unwrap().unwrap() });
        sleep(SECOND / 100).await;
    }
    assert_eq!(relayed(&members), []);
    assert_eq!(writes.join_all().await.into_iter().max(), Some(100));
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_falls_silent_after_the_repair_only_delays_writes() {
    let cluster = Cluster::new(10, 3);
    let members = start_all(&cluster, 3).await;
    fail(&cluster, LinkFault::Refused, 0, 1);
    sleep(SECOND).await;
    repair(&cluster, 0, 1);
    sleep(SECOND / 2).await;
    assert_eq!(relayed(&members), [(0, 1), (1, 0)]);
    let mut leaderships = [members[0].leadership(), members[1].leadership()];
    for leadership in &mut leaderships {
        leadership.mark_unchanged();
    }
    for other in [0, 1] {
        fail(&cluster, LinkFault::Dropped, 2, other);
    }
    let mut writes = JoinSet::new();
    for _ in 0..40 {
        let member = members[0].clone();
        writes.spawn(timeout(SECOND * 5 / 2, async move { member.propose(1).await.unwrap() }));
        sleep(SECOND / 10).await;
    }
    assert!(leaderships.iter().all(|leadership| !leadership.has_changed().unwrap()));
    assert_eq!(writes.join_all().await.into_iter().map(Result::unwrap).max(), Some(40));
}

#[tokio::test(start_paused = true)]
async fn a_relay_passes_on_that_the_leader_has_crashed() {
    let cluster = Cluster::new(5, 3);
    let members = start_all(&cluster, 3).await;
    cut(&cluster, 0, 1);
    // The crash comes between two keepalives, whose refusal would close the tunnel too.
    sleep(Duration::from_millis(8270)).await;
    cluster.machine(1).crash(Crash::Process);
    let mut leadership = members[0].leadership();
    let term = leadership.borrow().term;
    sleep(SECOND / 100).await;
    assert!(!members[0].metrics().peers.has_connection(members[1].id()));
    // The failure detector would need three heartbeat intervals.
    timeout(SECOND / 6, leadership.wait_for(|it| it.term > term)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_link_that_keeps_failing_is_avoided() {
    let cluster = Cluster::new(6, 3);
    let members = start_all(&cluster, 3).await;
    for round in 0..3 {
        fail(&cluster, LinkFault::Refused, 0, 1);
        sleep(SECOND).await;
        repair(&cluster, 0, 1);
        sleep(3 * SECOND).await;
        assert_eq!(relayed(&members).is_empty(), round == 0);
    }
    eventually(async || relayed(&members).is_empty().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn all_three_members_need_the_option() {
    for without in 0..3 {
        let cluster = Cluster::new(7, 3);
        let mut members = Vec::new();
        for number in 0..3 {
            let options = cluster.options(number).peer_relay(number != without);
            members.push(Member::start(options, Counter::default()).await.unwrap());
        }
        elect(&members, 1).await;
        cut(&cluster, 0, 1);
        sleep(5 * SECOND).await;
        assert!(serves(&members[2]).await);
        assert_eq!(relayed(&members), []);
    }
}

#[tokio::test(start_paused = true)]
async fn pins_are_made_and_checked_through_a_relay() {
    let cluster = Cluster::new(8, 3);
    cut(&cluster, 0, 1);
    let members = start_all(&cluster, 3).await;
    // Only member 1 will remember the second start of member 0.
    let copy = cluster.machine(0).copy_directory("/data");
    let copy_of_relay = cluster.machine(2).copy_directory("/data");
    let id = members[0].id();
    let _restarted = start(&cluster, 0).await;
    let pinned = async || members[1].inspect(move |it| it.pinned_incarnation(id)).await.unwrap();
    eventually(async || pinned().await.filter(|it| it.number == 2)).await;
    for (number, copy) in [(0, copy), (2, copy_of_relay)] {
        cluster.crash(number);
        cluster.machine(number).replace_directory("/data", &copy);
    }
    let _relay = start(&cluster, 2).await;
    let error = in_time(start(&cluster, 0).await.stopped()).await.unwrap_err();
    let StopError::Refused { fault, .. } = error else { panic!("{error}") };
    assert_eq!(fault, IdentityFault::RolledBack(members[1].id()));
}
