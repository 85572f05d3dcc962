//! A slow, dead or diverged read replica is no burden on the voters. The control in each test is an
//! ordinary learner, which is one.

use std::cell::Cell;
use std::rc::Rc;

use tenure_kv::KvReplica;
use tenure_raft::{Envelope, Learner, Message};
use tenure_replica::{ChangeRefusal, Halt, Options, PeerMessage};

use crate::harness::{Cluster, Disks, id};
use crate::members::{add, change};

const KINDS: [Learner; 2] = [Learner::Stays, Learner::Waits];

fn options() -> Options {
    Options {
        checkpoint_entries: 10,
        catch_up_entries: 2,
        catch_up_bytes: 20_000,
        compare_entries: 8,
        max_read_replicas: 1,
        ..Options::default()
    }
}

/// Starts the voter 1, and the learner 2.
fn cluster(learner: Learner, options: Options) -> Cluster {
    let mut cluster = Cluster::with_size(1, options);
    cluster.await_leader();
    assert_eq!(change(&mut cluster, 1, add(2, learner), false), Ok(()));
    cluster.start_member(2, Disks::default()).unwrap();
    cluster.run_until("it catches up", |it| it.replica(1).node().is_caught_up(id(2)));
    cluster
}

fn put_kilobytes(cluster: &mut Cluster, count: usize) {
    for _ in 0..count {
        let request = cluster.put(1, "key", &"x".repeat(1_000));
        cluster.await_reply(1, request);
    }
}

/// Lets the learner respond to heartbeats, but make no progress.
fn stall(cluster: &mut Cluster) {
    cluster.set_network(|_, _, message| match message {
        PeerMessage::Raft(Envelope {
            message: Message::AppendEntries { .. } | Message::InstallSnapshot { .. },
            ..
        }) => 0,
        _ => 1,
    });
}

fn log_entries(cluster: &Cluster) -> u64 {
    let log = cluster.replica(1).node().log();
    log.last_index().0 - log.start().index.0
}

#[test]
fn a_slow_replica_is_kept_a_bounded_log_and_catches_up_by_snapshot() {
    let [replica, learner] = KINDS.map(|kind| {
        let mut cluster = cluster(kind, options());
        stall(&mut cluster);
        put_kilobytes(&mut cluster, 100);
        let entries = log_entries(&cluster);
        cluster.set_network(|_, _, _| 1);
        cluster.assert_equal_states();
        cluster.run_until("the log is released", |it| log_entries(it) <= 12);
        entries
    });
    assert!((15..=30).contains(&replica) && learner >= 100, "{replica} and {learner} entries");
}

#[test]
fn a_snapshot_for_a_replica_delays_no_checkpoint() {
    let [replica, learner] = KINDS.map(|kind| {
        let mut cluster = cluster(kind, options());
        cluster.cut_off(2);
        cluster.run_for(4_000_000);
        put_kilobytes(&mut cluster, 30);
        cluster.set_network(|_, _, message| match message {
            PeerMessage::Raft(Envelope { message: Message::InstallSnapshot { .. }, .. }) => 0,
            _ => 1,
        });
        cluster.heal();
        cluster.run_until("a transfer", |it| it.replica(1).node().snapshots_sent().count() > 0);
        put_kilobytes(&mut cluster, 40);
        let status = cluster.replica(1).status();
        status.raft.last_applied.0 - status.checkpoint_index.0
    });
    assert!(replica <= 10 && learner >= 40, "{replica} and {learner} entries");
}

#[test]
fn a_dead_replica_keeps_no_entries_in_the_memory_of_the_leader() {
    let [replica, learner] = KINDS.map(|kind| {
        let mut options = Options::default();
        options.raft.max_recent_bytes = 100_000;
        let mut cluster = cluster(kind, options);
        cluster.stop(2);
        cluster.run_for(2_000_000);
        put_kilobytes(&mut cluster, 50);
        cluster.replica(1).status().recent_log_bytes
    });
    assert!(replica < 5_000 && learner > 50_000, "{replica} and {learner} bytes");
}

#[test]
fn a_diverged_replica_stops_without_an_alarm() {
    let alarms = KINDS.map(|kind| {
        let mut cluster = cluster(kind, options());
        let captured = Rc::new(Cell::new(None));
        let kept = captured.clone();
        cluster.set_network(move |_, _, message| {
            let &PeerMessage::StateHash { index, hash } = message else { return 1 };
            kept.set(Some(PeerMessage::StateHash { index, hash: !hash }));
            0
        });
        put_kilobytes(&mut cluster, 20);
        cluster.run_for(100_000);
        cluster.deliver(2, 1, captured.take().expect("it reports its state"));
        cluster.run_until("it stops", |it| it.replica(2).halt() == Some(Halt::Diverged));
        cluster.replica(1).kv_status().alarms.len()
    });
    assert_eq!(alarms, [0, 1]);
}

#[test]
fn replicas_and_learners_have_separate_limits() {
    let mut cluster = cluster(Learner::Stays, options());
    let refusal = change(&mut cluster, 2, add(3, Learner::Stays), false);
    assert_eq!(refusal, Err(ChangeRefusal::TooManyReadReplicas));
    assert_eq!(change(&mut cluster, 2, add(3, Learner::Waits), false), Ok(()));
}
