//! Members compare their state hashes, and a member whose state has diverged stops.

use std::cell::RefCell;
use std::rc::Rc;

use tenure_kv::KvReplica;
use tenure_replica::{Halt, Options, PeerMessage};
use tenure_store::{Alarm, AlarmKind};

use crate::harness::Cluster;

/// Options with which members compare their state hashes every eight entries.
fn options() -> Options {
    Options { compare_entries: 8, ..Options::default() }
}

fn put_some(cluster: &mut Cluster, at: u64) {
    for number in 0..20 {
        let request = cluster.put(at, "key", &number.to_string());
        cluster.await_reply(at, request);
    }
}

#[test]
fn members_with_the_same_state_continue() {
    let mut cluster = Cluster::new(options());
    let told = Rc::new(RefCell::new(0));
    let count = told.clone();
    cluster.set_network(move |_, _, message| {
        if matches!(message, PeerMessage::StateHash { .. }) {
            *count.borrow_mut() += 1;
        }
        1
    });
    let leader = cluster.await_leader();
    put_some(&mut cluster, leader);
    assert!(*told.borrow() >= 4, "two followers tell their states after every eight entries");
    for replica in cluster.replicas() {
        assert_eq!((replica.halt(), replica.store().alarms().len()), (None, 0));
    }
}

#[test]
fn a_diverged_member_is_reported_in_an_alarm_and_stops() {
    let mut cluster = Cluster::new(options());
    let leader = cluster.await_leader();
    let other = leader % 3 + 1;
    // Simulate a diverged follower by intercepting its hash and inverting it.
    let captured = Rc::new(RefCell::new(Vec::new()));
    let kept = captured.clone();
    cluster.set_network(move |from, _, message| match message {
        PeerMessage::StateHash { index, hash } if from == other => {
            kept.borrow_mut().push((*index, !hash));
            0
        }
        _ => 1,
    });
    put_some(&mut cluster, leader);
    let (index, hash) = captured.take().pop().expect("it tells its state");
    cluster.deliver(other, leader, PeerMessage::StateHash { index, hash });
    cluster.run_until("it stops", |cluster| cluster.replica(other).halt() == Some(Halt::Diverged));
    // The other members continue, and have an alarm that names the diverged member.
    put_some(&mut cluster, leader);
    for number in cluster.running().into_iter().filter(|&number| number != other) {
        let replica = cluster.replica(number);
        let alarms: Vec<Alarm> = replica.store().alarms().collect();
        assert_eq!(alarms, [Alarm { kind: AlarmKind::Diverged, member: other }], "at {number}");
        assert_eq!(replica.halt(), None, "{number}");
    }
    // The diverged member stops again after a restart.
    cluster.restart(other);
    cluster.run_until("it stops again", |cluster| {
        cluster.replica(other).halt() == Some(Halt::Diverged)
    });
}

#[test]
fn states_are_compared_from_the_first_entry_on_and_after_entries_of_the_worker() {
    let mut cluster = Cluster::new(options());
    let told = Rc::new(RefCell::new(std::collections::BTreeSet::new()));
    let indexes = told.clone();
    cluster.set_network(move |_, _, message| {
        if let PeerMessage::StateHash { index, .. } = message {
            indexes.borrow_mut().insert(*index);
        }
        1
    });
    let leader = cluster.await_leader();
    for _ in 0..18 {
        let request = cluster.compact(leader);
        cluster.await_reply(leader, request);
    }
    assert_eq!(told.take(), [1, 2, 4, 8, 16].into());
}
