//! Members that cannot be dialed, members that have moved, and copies of running members, on
//! simulated machines.

use std::time::Duration;

use tenure_replica::identity::IdentityFault;
use tenure_runtime::simulation::{DirectoryCopy, Filter};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Host, Member, Options, StopError};
use tokio::time::{sleep, timeout};

use crate::cluster::{Counter, eventually, in_time, propose, propose_until_compacted, read};

/// A machine that is in no member list.
const SPARE: u8 = 9;
/// A time that is ample for a claim and an election.
const LONG: Duration = Duration::from_secs(15);

pub(crate) fn block(cluster: &Cluster, from: u8, to: u8, filter: Filter) {
    cluster.simulation().set_firewall(&cluster.machine(from), &cluster.machine(to), Some(filter));
}

pub(crate) fn cut(cluster: &Cluster, first: u8, second: u8) {
    cluster.simulation().cut(&cluster.machine(first), &cluster.machine(second));
}

pub(crate) async fn start(cluster: &Cluster, number: u8) -> Member<Counter> {
    let options = cluster.options(number).snapshot_entries(8).catch_up_entries(4);
    Member::start(options, Counter::default()).await.unwrap()
}

/// Starts the members, makes member 1 the leader, and waits until the log has stopped growing.
pub(crate) async fn start_all(cluster: &Cluster, size: u8) -> Vec<Member<Counter>> {
    let mut members = Vec::new();
    for number in 0..size {
        members.push(start(cluster, number).await);
    }
    elect(&members, 1).await;
    sleep(Duration::from_secs(3)).await;
    members
}

pub(crate) async fn elect(members: &[Member<Counter>], number: usize) {
    eventually(async || {
        for member in members {
            let _ = member.transfer_leadership(Some(members[number].id())).await;
        }
        sleep(Duration::from_secs(1)).await;
        members[number].leadership().borrow().is_leader.then_some(())
    })
    .await;
}

fn copy_first(cluster: &Cluster) -> DirectoryCopy {
    cluster.machine(0).copy_directory("/data")
}

async fn start_on_spare(cluster: &Cluster, copy: &DirectoryCopy) -> Member<Counter> {
    cluster.machine(SPARE).replace_directory("/data", copy);
    let mut options = cluster.options(SPARE).join_existing(false);
    options.listen_peer_urls = Some(vec![cluster.url(SPARE).parse().unwrap()]);
    options.initial_advertise_peer_urls = options.listen_peer_urls.clone();
    "m0".clone_into(&mut options.name);
    Member::start(options, Counter::default()).await.unwrap()
}

pub(crate) async fn serves(member: &Member<Counter>) -> bool {
    timeout(LONG, read(member, |_| ())).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn one_direction_carries_writes_snapshots_and_elections() {
    for (filter, can_dial) in [(Filter::Drop, true), (Filter::Reject, false)] {
        let cluster = Cluster::new(1, 3);
        for other in [1, 2] {
            let (from, to) = if can_dial { (other, 0) } else { (0, other) };
            block(&cluster, from, to, filter);
        }
        let mut members = start_all(&cluster, 3).await;
        assert_eq!(propose(&members[0], 1).await, 1);
        cluster.crash(0);
        sleep(LONG).await;
        let sum = 1 + propose_until_compacted(&members[1], 1).await;
        // A member at its listed address needs only a quorum.
        cluster.crash(2);
        members[0] = start(&cluster, 0).await;
        assert_eq!(read(&members[0], |counter| counter.0).await, sum);
        assert!(members[0].metrics().snapshots_installed.get() > 0);
        elect(&members, 0).await;
        assert_eq!(propose(&members[1], 1).await, sum + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_cannot_be_dialed_finds_a_leader_that_was_added_in_its_absence() {
    for absent in [0, 3] {
        let cluster = Cluster::new(2, 3);
        for other in 0..5 {
            block(&cluster, other, absent, Filter::Drop);
        }
        let mut members = start_all(&cluster, 3).await;
        let url = cluster.url(3);
        eventually(async || members[1].add_learner(&url).await.ok()).await;
        members.push(start(&cluster, 3).await);
        assert!(serves(&members[3]).await);
        cluster.isolate(absent);
        cut(&cluster, absent, 4);
        let url = cluster.url(4);
        eventually(async || members[1].add_member(&url).await.ok()).await;
        members.push(start(&cluster, 4).await);
        elect(&members, 4).await;
        sleep(LONG).await;
        cluster.heal();
        assert!(serves(&members[usize::from(absent)]).await, "member {absent}");
        assert!(members[4].leadership().borrow().is_leader);
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_were_dialed_once_need_no_claim() {
    let cluster = Cluster::new(3, 3);
    let mut members = Vec::new();
    for number in 0..3 {
        // In a simulation, such a listener does not show that a member is at its listed address.
        let ip = cluster.machine(number).address().to_string();
        let url = cluster.url(number).replace(&ip, "0.0.0.0");
        let mut options = cluster.options(number);
        options.listen_peer_urls = Some(vec![url.parse().unwrap()]);
        members.push(Member::start(options, Counter::default()).await.unwrap());
    }
    elect(&members, 1).await;
    for (from, to) in [(0, 1), (2, 1), (0, 2), (1, 2)] {
        block(&cluster, from, to, Filter::Reject);
        cluster.machine(to).reset_connections();
    }
    sleep(LONG).await;
    for member in &members {
        assert!(serves(member).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_member_serves_and_its_old_directory_is_refused() {
    let cluster = Cluster::new(3, 3);
    let _members = start_all(&cluster, 3).await;
    cluster.crash(0);
    let moved = start_on_spare(&cluster, &copy_first(&cluster)).await;
    assert!(serves(&moved).await);

    let error = in_time(start(&cluster, 0).await.stopped()).await.unwrap_err();
    assert!(matches!(error, StopError::Refused { fault: IdentityFault::RolledBack(_), .. }));
    cluster.crash(2);
    assert_eq!(propose(&moved, 1).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_serves_after_all_its_members_have_moved() {
    let cluster = Cluster::new(3, 3);
    propose(&start_all(&cluster, 3).await[1], 7).await;
    // One member takes the former address of another.
    let machines = [SPARE, 0, SPARE + 1];
    let mut list = Vec::new();
    for (old, new) in (0..).zip(machines) {
        cluster.crash(old);
        let copy = cluster.machine(old).copy_directory("/data");
        cluster.machine(new).replace_directory("/data", &copy);
        list.push(format!("m{old}={}", cluster.url(new)));
    }
    let restart = async |have_moved| {
        let mut members = Vec::new();
        for (old, new) in machines.into_iter().enumerate() {
            let options = Options::new(&format!("m{old}"), "/data", &list.join(","))
                .host(Host::simulated(&cluster.machine(new)))
                .members_have_moved(have_moved);
            members.push(Member::start(options, Counter::default()).await.unwrap());
        }
        members
    };
    assert!(!serves(&restart(false).await[0]).await);

    let members = restart(true).await;
    for (member, new) in members.iter().zip(machines) {
        member.update_member(member.id(), &cluster.url(new)).await.unwrap();
    }
    for member in &restart(false).await {
        assert_eq!(read(member, |counter| counter.0).await, 7);
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_does_not_displace_an_original_that_one_member_reaches() {
    for is_original_dialed in [true, false] {
        let cluster = Cluster::new(4, 3);
        if !is_original_dialed {
            block(&cluster, 1, 0, Filter::Drop);
            block(&cluster, 2, 0, Filter::Drop);
        }
        let members = start_all(&cluster, 3).await;
        cut(&cluster, 0, 2);
        let copy = start_on_spare(&cluster, &copy_first(&cluster)).await;
        assert!(!serves(&copy).await);
        assert!(copy.status().await.is_ok(), "nothing shows that its data is out of date");

        // Nor does the copy get ahead of a quick restart.
        cluster.heal();
        members[0].stop(None).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(serves(&start(&cluster, 0).await).await);
        in_time(copy.stopped()).await.unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_not_accepted_while_one_voter_may_count_the_original() {
    for size in [3, 5] {
        let cluster = Cluster::new(5, size);
        let members = start_all(&cluster, size).await;
        cut(&cluster, SPARE, 1);
        for other in 2..size {
            cut(&cluster, 0, other);
        }
        let copy = start_on_spare(&cluster, &copy_first(&cluster)).await;
        sleep(LONG).await;
        for other in 2..size {
            cut(&cluster, 1, other);
        }
        assert!(!serves(&copy).await);
        cluster.heal();
        sleep(LONG).await;
        assert!(serves(&members[0]).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_lacks_an_acknowledged_write_elects_no_leader_without_it() {
    let cluster = Cluster::new(6, 3);
    let members = start_all(&cluster, 3).await;
    let copy = copy_first(&cluster);
    cluster.isolate(2);
    propose(&members[1], 7).await;
    // Member 1 forgets that member 0 has acknowledged the write. It is cut off as soon as it has
    // granted the claim.
    cluster.crash(0);
    cluster.crash(1);
    let holder = start(&cluster, 1).await;
    let copy = start_on_spare(&cluster, &copy).await;
    let id = copy.id();
    let pinned = async || holder.inspect(move |it| it.pinned_incarnation(id)).await.unwrap();
    in_time(async {
        while pinned().await.unwrap().number == 1 {
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    block(&cluster, SPARE, 1, Filter::Reject);
    assert_eq!(timeout(LONG, read(&copy, |counter| counter.0)).await.ok(), None);
    cluster.simulation().set_firewall(&cluster.machine(SPARE), &cluster.machine(1), None);
    assert_eq!(read(&copy, |counter| counter.0).await, 7);
}

#[tokio::test(start_paused = true)]
async fn a_voter_grants_no_claim_while_it_can_lose_its_last_entry() {
    let cluster = Cluster::new(7, 2);
    let members = start_all(&cluster, 2).await;
    cluster.machine(1).set_disk_stalled(true);
    cluster.crash(0);
    timeout(Duration::from_millis(100), propose(&members[1], 1)).await.unwrap_err();
    let moved = start_on_spare(&cluster, &copy_first(&cluster)).await;
    sleep(LONG).await;
    let id = moved.id();
    let pinned = members[1].inspect(move |it| it.pinned_incarnation(id)).await.unwrap();
    assert_eq!(pinned.unwrap().number, 1);
    cluster.machine(1).set_disk_stalled(false);
    assert!(serves(&moved).await);
}

#[tokio::test(start_paused = true)]
async fn a_recovery_drill_on_a_copy_stops_no_member_of_the_original_cluster() {
    // The drill's second member dials the original of its survivor, or any other member.
    for dialed in [None, Some(0), Some(2)] {
        let cluster = Cluster::new(1, 3);
        let members = start_all(&cluster, 3).await;
        cluster.machine(SPARE).replace_directory("/data", &copy_first(&cluster));
        (0..3).for_each(|original| cut(&cluster, SPARE, original));
        let mut options = cluster.options(SPARE).join_existing(false).force_new_cluster(true);
        options.initial_advertise_peer_urls = Some(vec![cluster.url(SPARE).parse().unwrap()]);
        "m0".clone_into(&mut options.name);
        let copy = Member::start(options, Counter::default()).await.unwrap();
        propose(&copy, 1).await;
        assert_eq!(copy.members()[0].peer_urls, [cluster.url(SPARE)]);
        if let Some(number) = dialed {
            copy.update_member(copy.id(), &cluster.url(number)).await.unwrap();
        }

        let second = SPARE + 1;
        copy.add_learner(&cluster.url(second)).await.unwrap();
        let list = format!("m0={},new={}", cluster.url(SPARE), cluster.url(second));
        let host = Host::simulated(&cluster.machine(second));
        let options = Options::new("new", "/data", &list).host(host).join_existing(true);
        let _second = Member::start(options, Counter::default()).await.unwrap();
        sleep(LONG).await;
        for member in &members {
            assert!(serves(member).await, "{dialed:?}");
        }
    }
}
