//! Tests of adding, promoting and removing members, of leadership transfer, and of recovery from a
//! lost quorum.

use tenure_runtime::{Change, Member, StopError};

use crate::cluster::{
    Cluster, Counter, eventually, in_time, leader, propose, propose_until_compacted, read,
};

async fn join(cluster: &mut Cluster) -> Member<Counter> {
    cluster.size += 1;
    let options = cluster.options(cluster.size - 1).join_existing(true);
    Member::start(options, Counter::default()).await.unwrap()
}

fn voters(member: &Member<Counter>) -> usize {
    member.members().iter().filter(|member| !member.is_learner).count()
}

#[tokio::test]
async fn a_cluster_grows_from_one_member_and_outlives_it() {
    let mut cluster = Cluster::with_snapshots(1);
    let first = cluster.start(0, Counter::default()).await;
    let sum = propose_until_compacted(&first, 1).await;
    let mut changes = first.changes();

    let id = first.add_member(&cluster.url(1)).await.unwrap();
    let second = join(&mut cluster).await;
    assert_eq!(second.id(), id);
    let has_two_voters = |change| match change {
        Change::Members(all) => all.iter().filter(|m| !m.is_learner).count() == 2,
        _ => false,
    };
    while !has_two_voters(in_time(changes.next()).await.unwrap()) {}
    assert_eq!(read(&second, |counter| counter.0).await, sum);
    assert!(second.metrics().snapshots_installed.get() > 0);

    // These changes are requested on the follower, which forwards them.
    let id = eventually(async || second.add_learner(&cluster.url(2)).await.ok()).await;
    let third = join(&mut cluster).await;
    assert_eq!(read(&third, |counter| counter.0).await, sum);
    assert_eq!(voters(&third), 2);
    eventually(async || second.promote(id).await.ok()).await;
    eventually(async || second.remove_member(first.id()).await.ok()).await;
    assert!(matches!(in_time(first.stopped()).await, Err(StopError::Removed { .. })));
    assert_eq!(propose(&third, 1).await, sum + 1);
    assert_eq!(voters(&third), 2);
}

#[tokio::test]
async fn leadership_is_transferred_on_request_and_at_shutdown() {
    let cluster = Cluster::new(3);
    let members = cluster.start_all::<Counter>().await;
    propose(&members[0], 1).await;
    let target = &members[(leader(&members).await + 1) % 3];
    eventually(async || {
        let _ = members[leader(&members).await].transfer_leadership(Some(target.id())).await;
        target.leadership().borrow().is_leader.then_some(())
    })
    .await;
    read(target, |_| ()).await;
    target.shutdown().await.unwrap();
    assert!(!target.leadership().borrow().is_leader);
    assert_eq!(propose(&members[leader(&members).await], 1).await, 2);
}

#[tokio::test]
async fn a_member_with_an_emptied_directory_stops_and_a_survivor_forces_a_new_cluster() {
    let cluster = Cluster::new(2);
    let members = cluster.start_all::<Counter>().await;
    propose(&members[0], 7).await;
    members[1].stop(None).await.unwrap();
    std::fs::remove_dir_all(cluster.options(1).data_dir).unwrap();
    let error = in_time(cluster.start(1, Counter::default()).await.stopped()).await.unwrap_err();
    assert!(error.to_string().contains("already been bootstrapped"), "{error}");

    members[0].stop(None).await.unwrap();
    let options = cluster.options(0).force_new_cluster(true);
    let survivor = Member::start(options, Counter::default()).await.unwrap();
    assert_eq!(propose(&survivor, 1).await, 8);
}

#[tokio::test]
async fn a_wiped_member_that_was_started_with_its_old_options_joins_without_another_wipe() {
    let cluster = Cluster::new(3);
    let mut members = cluster.start_all::<Counter>().await;
    for member in &members {
        propose(member, 1).await;
    }
    for (number, is_removed_first) in [(2, false), (1, true)] {
        let remove =
            || eventually(async || members[0].remove_member(members[number].id()).await.ok());
        let join =
            || Member::start(cluster.options(number).join_existing(true), Counter::default());
        members[number].shutdown().await.unwrap();
        std::fs::remove_dir_all(cluster.options(number).data_dir).unwrap();
        if is_removed_first {
            remove().await;
        }
        in_time(cluster.start(number, Counter::default()).await.stopped()).await.unwrap_err();
        if !is_removed_first {
            let error = join().await.unwrap_err();
            assert!(error.to_string().contains("already been bootstrapped"), "{error}");
            remove().await;
        }

        let id = eventually(async || members[0].add_member(&cluster.url(number)).await.ok()).await;
        members[number] = join().await.unwrap();
        assert_eq!(members[number].id(), id);
        assert_eq!(read(&members[number], |counter| counter.0).await, 3);
        eventually(async || members.iter().all(|member| voters(member) == 3).then_some(())).await;
    }
}

#[tokio::test]
async fn a_read_replica_serves_and_is_never_promoted() {
    let mut cluster = Cluster::with_snapshots(1);
    let voter = cluster.start(0, Counter::default()).await;
    let sum = propose_until_compacted(&voter, 1).await;
    let id = voter.add_read_replica(&cluster.url(1)).await.unwrap();
    let replica = join(&mut cluster).await;
    assert_eq!(read(&replica, |counter| counter.0).await, sum);
    assert_eq!(propose(&replica, 1).await, sum + 1);
    assert!(replica.promote(id).await.unwrap_err().to_string().contains("never promoted"));
    assert!(replica.leadership().borrow().is_read_replica);
    assert!(voter.members().iter().all(|member| member.is_read_replica == (member.id == id)));
}

#[tokio::test]
async fn a_read_replica_prevents_a_forced_cluster_while_it_has_a_leader() {
    let mut cluster = Cluster::new(1);
    let voter = cluster.start(0, Counter::default()).await;
    let mut replicas = Vec::new();
    for number in 1..=2 {
        eventually(async || voter.add_read_replica(&cluster.url(number)).await.ok()).await;
        replicas.push(join(&mut cluster).await);
        propose(&replicas[number - 1], 1).await;
    }
    replicas[1].stop(None).await.unwrap();
    let force = || Member::start(cluster.options(2).force_new_cluster(true), Counter::default());
    let error = force().await.map(drop).unwrap_err().to_string();
    assert!(error.contains("it follows a leader"), "{error}");

    voter.stop(None).await.unwrap();
    in_time(replicas[0].leadership().wait_for(|it| !it.is_available())).await.unwrap();
    assert_eq!(propose(&force().await.unwrap(), 1).await, 3);
}
