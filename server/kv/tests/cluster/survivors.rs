//! Disaster recovery: a majority is lost permanently, and a surviving member is forced to form a
//! cluster by itself.

use tenure_disk::MemoryDisk;
use tenure_kv::{Kv, KvReplica, Written};
use tenure_raft::{Configuration, Learner, Message, Term};
use tenure_replica::{FirstCheckpoint, MemberChange, Options, PeerMessage, RecoveryError, Reply};
use tenure_store::Store;

use crate::crashes::{crash, crashes};
use crate::harness::{Cluster, Disks, id, url};

/// The number of keys that are written before the majority is lost.
const WRITES: u64 = 30;

fn options() -> Options {
    Options { checkpoint_entries: 8, catch_up_entries: 3, ..Options::default() }
}

fn put(cluster: &mut Cluster, at: u64, number: u64) {
    let request = cluster.put(at, &format!("key {number}"), "value");
    let reply = cluster.await_reply(at, request);
    assert!(matches!(reply, Reply::Write(Ok(Written { result: Ok(_), .. }))), "{reply:?}");
}

/// Whether `message` carries a commit index but no entries.
fn tells_commit(message: &PeerMessage) -> bool {
    let PeerMessage::Raft(envelope) = message else { return false };
    match &envelope.message {
        Message::CommitNotice { .. } | Message::Heartbeat { .. } => true,
        Message::AppendEntries { slice, .. } => slice.is_empty(),
        _ => false,
    }
}

/// Writes to a cluster of three, and then loses two members. The survivor does not know that the
/// last write is committed, although its own acknowledgement completed the quorum.
///
/// Returns the survivor's number, its disks, and the cluster with no member running.
fn loss() -> (u64, Disks, Cluster) {
    let mut cluster = Cluster::new(options());
    let leader = cluster.await_leader();
    for number in 0..WRITES - 1 {
        put(&mut cluster, leader, number);
    }
    let survivor = leader % 3 + 1;
    cluster.cut_off(survivor % 3 + 1);
    cluster
        .set_network(move |_, to, message| usize::from(to != survivor || !tells_commit(message)));
    put(&mut cluster, leader, WRITES - 1);
    let log = cluster.replica(survivor).node().log();
    assert!(log.commit_index() < log.persisted_index(), "it does not know of the last write");
    let disks = cluster.disks(survivor).clone();
    cluster.stop_all();
    cluster.heal();
    cluster.set_network(|_, _, _| 1);
    (survivor, disks, cluster)
}

/// Starts the survivor, and asserts that it is the only member and has all acknowledged writes.
fn assert_alone(cluster: &mut Cluster, survivor: u64, disks: Disks) {
    cluster.start_member(survivor, disks).unwrap_or_else(|error| panic!("it starts: {error}"));
    assert_eq!(
        cluster.replica(survivor).applied_configuration().to_string(),
        format!("{{n{survivor}}}")
    );
    assert_eq!(cluster.await_leader(), survivor);
    for number in 0..WRITES {
        let found = cluster.get_versioned(survivor, &format!("key {number}"));
        assert_eq!(found, Some(("value".to_owned(), 1)), "write {number} was acknowledged");
    }
    let replica = cluster.replica(survivor);
    replica.store().check_invariants();
    assert!(
        (1..=3)
            .all(|number| replica.removed_members().contains(&id(number)) == (number != survivor))
    );
}

#[test]
fn a_survivor_keeps_all_that_was_acknowledged_and_takes_in_new_members() {
    let (survivor, disks, mut cluster) = loss();
    let lost_term = {
        cluster.start_member(survivor, disks.clone()).unwrap();
        let term = cluster.replica(survivor).node().current_term();
        cluster.stop_all();
        term
    };
    cluster.force_new_cluster(&disks).unwrap();
    assert_alone(&mut cluster, survivor, disks);
    let term = cluster.replica(survivor).node().current_term();
    assert!(
        term > Term(lost_term.0 + 1000),
        "no entry of the lost members has the place of a new one"
    );
    for number in [4, 5] {
        let learner = Learner::Joins { votes: 1 };
        let add = MemberChange::Add { id: id(number), peer_urls: url(number), learner };
        let request = cluster.change_members(survivor, add, false);
        assert!(matches!(cluster.await_reply(survivor, request), Reply::Change(Ok(_))));
        cluster.start_member(number, Disks::default()).unwrap();
        cluster.run_until("it votes", |cluster| {
            cluster.replica(survivor).applied_configuration().voters.contains(id(number))
        });
    }
    put(&mut cluster, 5, WRITES);
    cluster.assert_equal_states();
}

/// After a power failure at any point of `--force-new-cluster`, the member either has its old
/// configuration or is the only member. In the first case the operation can be repeated.
#[test]
fn survives_power_loss_during_force_new_cluster() {
    let (survivor, disks, mut cluster) = loss();
    for which in [|disks: &Disks| disks.checkpoints.clone(), |disks: &Disks| disks.log.clone()] {
        let mut befores = 0;
        for changes in 0.. {
            let disks = disks.fork();
            which(&disks).fail_power_after(changes);
            let result = cluster.force_new_cluster(&disks);
            let through = !which(&disks).has_power_failed();
            assert!(result.is_ok() || !through, "only the power stops it: {result:?}");
            for how in crashes(3) {
                let disks = disks.fork();
                crash(&disks, how);
                cluster
                    .start_member(survivor, disks.clone())
                    .unwrap_or_else(|error| panic!("it starts: {error}"));
                let members = cluster.replica(survivor).applied_configuration().members().count();
                cluster.stop_all();
                assert!(members == 1 || result.is_err() && members == 3, "{members} members");
                if members > 1 {
                    befores += 1;
                    cluster.force_new_cluster(&disks).unwrap();
                }
                assert_alone(&mut cluster, survivor, disks);
                cluster.stop_all();
            }
            if through {
                break;
            }
        }
        assert!(befores > 0, "the power never failed early enough");
    }
}

#[test]
fn force_new_cluster_fails_on_a_server_that_has_not_joined() {
    let mut cluster = Cluster::new(options());
    let disks = Disks::default();
    cluster.start_member(4, disks.clone()).unwrap();
    cluster.stop_all();
    let error = cluster.force_new_cluster(&disks).unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(RecoveryError::NotAMember)), "{error}");
}

/// A restore onto a full disk must fail, or the member would start without the restored state.
#[test]
fn restore_fails_if_the_state_does_not_fit_on_disk() {
    let disk = MemoryDisk::new();
    disk.set_capacity_bytes(Some(10));
    let mut store = Store::new();
    store.apply_nothing(1);
    let checkpoint =
        FirstCheckpoint::import(disk, Kv::new(store).into(), Term(0), 0).expect("it is empty");
    let result = checkpoint.write(Configuration::from_voters([id(1)]));
    assert!(matches!(result, Err(RecoveryError::DiskFull { .. })), "{result:?}");
}
