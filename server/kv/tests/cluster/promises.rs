//! A leader's promises for a lease while it commits nothing.

use tenure_kv::{KeptAlive, Kv, KvReplica, RenewalBatch, Renewals};
use tenure_raft::{Envelope, Message, Time};
use tenure_replica::{AnyCommand, Options, PeerMessage};
use tenure_store::{Command, LeaseCommand};

use crate::harness::Cluster;

const SECOND_US: u64 = 1_000_000;
const LEASE: i64 = 7;

/// Returns a cluster with a lease of 5 s, in which no further entry reaches a follower, with its
/// leader and a follower.
fn stalled() -> (Cluster, u64, u64) {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let request =
        cluster.write(leader, &Command::Leases(LeaseCommand::Grant { id: LEASE, ttl_s: 5 }));
    cluster.await_reply(leader, request);
    cluster.run_for(SECOND_US / 2);
    cluster.set_network(|_, _, message| {
        usize::from(!matches!(
            message,
            PeerMessage::Raft(Envelope { message: Message::AppendEntries { .. }, .. })
        ))
    });
    (cluster, leader, leader % 3 + 1)
}

/// Extends a lease at a member, and returns the TTL of the client's response, if it gets one.
fn promised_s(cluster: &mut Cluster, at: u64, lease: i64) -> Option<i64> {
    let mut renewals = Renewals::default();
    renewals.push((), lease);
    let _proposed = renewals.begin(Time(0));
    let batch = renewals.begin_extension(Time(SECOND_US)).unwrap();
    let (now, command) = (cluster.now(), AnyCommand::new::<Kv>(batch.proposal()));
    let request =
        cluster.replica_mut(at).extend_timers(now, &command, RenewalBatch::EXTENSION_TIMEOUT_US);
    cluster.await_reply(at, request);
    let promise = cluster.replica_mut(at).take_promise(request)?;
    let ((), kept) = renewals.on_promise(Time(SECOND_US), &batch, &promise, 1, 0).pop()?;
    kept.map(|KeptAlive { ttl_s, .. }| ttl_s).ok()
}

#[test]
fn a_promise_outlasts_the_leader_that_alone_has_the_renewals() {
    let (mut cluster, leader, follower) = stalled();
    assert_eq!(promised_s(&mut cluster, follower, LEASE), Some(4), "the rest of its TTL");
    for _ in 0..7 {
        cluster.run_for(SECOND_US);
        assert_eq!(promised_s(&mut cluster, follower, LEASE), Some(3));
    }
    cluster.stop(leader);
    cluster.set_network(|_, _, _| 1);
    let exists = |cluster: &Cluster| cluster.replica(follower).store().lease(LEASE).is_some();
    cluster.run_for(3 * SECOND_US);
    assert!(exists(&cluster));
    cluster.run_until("the abandoned lease expires", |it| !exists(it));
}

#[test]
fn nothing_is_promised_for_a_lease_that_an_earlier_entry_grants_or_ends() {
    let (mut cluster, leader, follower) = stalled();
    assert_eq!(promised_s(&mut cluster, follower, 8), Some(0), "it does not exist");
    cluster.write(leader, &Command::Leases(LeaseCommand::Grant { id: 8, ttl_s: 5 }));
    cluster.run_for(10_000);
    assert_eq!(promised_s(&mut cluster, follower, 8), None);
    assert_eq!(promised_s(&mut cluster, follower, LEASE), Some(4));
    cluster
        .write(leader, &Command::Keyed(Command::Leases(LeaseCommand::Revoke { id: LEASE }).into()));
    cluster.run_for(10_000);
    assert_eq!(promised_s(&mut cluster, follower, LEASE), None);
}

#[test]
fn a_leader_that_has_committed_nothing_promises_nothing() {
    let (mut cluster, leader, follower) = stalled();
    cluster.stop(leader);
    cluster.run_until("another member leads", |it| {
        it.replicas().any(|replica| replica.node().leader_id() == Some(replica.node().id()))
    });
    assert_eq!(promised_s(&mut cluster, follower, LEASE), None);
}

#[test]
fn a_leader_that_applies_nothing_proposes_no_expiry_for_a_lease_that_it_renews() {
    let mut options = Options::default();
    options.raft.disk_stall_timeout_us = 60 * SECOND_US;
    let mut cluster = Cluster::new(options);
    let leader = cluster.await_leader();
    cluster.run_for(4 * SECOND_US);
    let request =
        cluster.write(leader, &Command::Leases(LeaseCommand::Grant { id: LEASE, ttl_s: 3 }));
    cluster.await_reply(leader, request);
    cluster.stall_log(leader, 30 * SECOND_US);
    for _ in 0..6 {
        assert_eq!(promised_s(&mut cluster, leader, LEASE), Some(3));
        cluster.run_for(SECOND_US);
    }
}
