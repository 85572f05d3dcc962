//! A member loses power, or its process crashes, at each change that it makes to any of its disks.
//! After the restart, no acknowledged write may be lost, nothing may panic, and the member must
//! accept writes again.

use tenure_disk::{Crash, MemoryDisk};
use tenure_kv::{KvReplica, Written};
use tenure_replica::{Options, Reply, RequestId};

use crate::harness::{Cluster, Disks};

fn options() -> Options {
    Options { checkpoint_entries: 8, catch_up_entries: 3, ..Options::default() }
}

/// Returns the crashes to test, each with its seed: one process crash and one power failure, or
/// with `ALL_SEEDS=1`, `all_seeds` power failures.
pub(crate) fn crashes(all_seeds: u64) -> Vec<(Crash, u64)> {
    let seeds = if std::env::var_os("ALL_SEEDS").is_some() { all_seeds } else { 1 };
    let mut crashes: Vec<_> = (0..seeds).map(|seed| (Crash::Power, seed)).collect();
    crashes.push((Crash::Process, 0));
    crashes
}

pub(crate) fn crash(disks: &Disks, (crash, seed): (Crash, u64)) {
    for (number, disk) in disks.all().into_iter().enumerate() {
        disk.crash(crash, seed * 3 + number as u64);
    }
}

type Request = Box<dyn FnOnce(&mut Cluster) -> RequestId>;

/// Returns the requests of step `number` of the workload. Every step puts a key. In each group of
/// four steps, the second also puts an extra key, the third deletes that key, and the fourth
/// compacts the history.
fn requests(number: u64) -> Vec<Request> {
    let mut requests: Vec<Request> =
        vec![Box::new(move |cluster| cluster.put(1, &format!("key {number}"), "value"))];
    match number % 4 {
        1 => requests.push(Box::new(move |cluster| {
            cluster.put(1, &format!("gone {}", number / 4), "value")
        })),
        2 => requests
            .push(Box::new(move |cluster| cluster.delete(1, &format!("gone {}", number / 4)))),
        3 => requests.push(Box::new(|cluster| cluster.compact(1))),
        _ => {}
    }
    requests
}

/// Runs up to `writes` steps of the workload on a single member, until its disk fails. Returns the
/// number of steps that were fully acknowledged.
fn write_alone(cluster: &mut Cluster, writes: u64) -> u64 {
    for number in 0..writes {
        for _ in 0..3_000 {
            if cluster.running().is_empty() || cluster.leader().is_some() {
                break;
            }
            cluster.tick();
        }
        if cluster.running().is_empty() {
            return number;
        }
        for request in requests(number) {
            let request = request(cluster);
            while cluster.is_running(1) && !cluster.replies(1).contains_key(&request) {
                cluster.tick();
            }
            if !cluster.is_running(1) {
                return number;
            }
            let reply = cluster.replies(1).get(&request);
            assert!(
                matches!(reply, Some(Reply::Write(Ok(Written { result: Ok(_), .. })))),
                "{reply:?}"
            );
        }
    }
    writes
}

/// Restarts the member from `disks`, checks that the acknowledged writes have survived, and writes
/// one more key.
fn come_back(disks: &Disks, acknowledged: u64) -> Cluster {
    let mut cluster = Cluster::stopped(1, options());
    cluster
        .start_member(1, disks.clone())
        .unwrap_or_else(|error| panic!("it starts after a crash: {error}"));
    cluster.await_leader();
    for number in 0..acknowledged {
        let found = cluster.get_versioned(1, &format!("key {number}"));
        assert_eq!(
            found,
            Some(("value".to_owned(), 1)),
            "write {number} of {acknowledged} was acknowledged"
        );
        if number % 4 == 2 {
            assert_eq!(cluster.get(1, &format!("gone {}", number / 4)), None, "it was deleted");
        }
    }
    cluster.replica(1).store().check_invariants();
    let request = cluster.put(1, "afterwards", "value");
    assert!(matches!(cluster.await_reply(1, request), Reply::Write(Ok(_))));
    cluster
}

/// Runs the write workload repeatedly, crashing after 0, 1, 2, … changes to the disk that `which`
/// selects, and checks the recovery each time. Returns the number of checkpoint segments after the
/// first run that finishes before its crash.
fn cut_everywhere(which: fn(&Disks) -> &MemoryDisk, writes: u64, at_least: u64) -> usize {
    for changes in 0.. {
        let disks = Disks::default();
        which(&disks).fail_power_after(changes);
        let mut cluster = Cluster::stopped(1, options());
        let acknowledged = match cluster.start_member(1, disks.clone()) {
            Ok(()) => write_alone(&mut cluster, writes),
            Err(_) => 0,
        };
        let through = !which(&disks).has_power_failed();
        assert!(through == (acknowledged == writes) || !through, "only the power stops a member");
        let segments = if through { cluster.segment_count(1) } else { 0 };
        drop(cluster);
        for how in crashes(4) {
            let disks = disks.fork();
            crash(&disks, how);
            drop(come_back(&disks, acknowledged));
            // Recovery must be crash-safe too, so follow it with a power failure and recover again.
            crash(&disks, (Crash::Power, changes));
            come_back(&disks, acknowledged);
        }
        if through {
            assert!(
                changes >= at_least,
                "the workload changes the disk often, not only {changes} times"
            );
            return segments;
        }
    }
    unreachable!("the workload ends")
}

#[test]
fn survives_power_loss_at_every_change_of_the_member_record() {
    cut_everywhere(|disks| &disks.identity, 2, 3);
}

#[test]
fn survives_power_loss_at_every_change_of_the_log() {
    cut_everywhere(|disks| &disks.log, 20, 50);
}

#[test]
fn survives_power_loss_at_every_change_of_the_checkpoints() {
    let segments = cut_everywhere(|disks| &disks.checkpoints, 40, 30);
    assert!(segments >= 3, "checkpoints have several files, not only {segments}");
}

/// Sets up a cluster in which one follower is partitioned and so far behind that it needs a
/// checkpoint. Returns the cluster, the leader and that follower.
fn behind() -> (Cluster, u64, u64) {
    let mut cluster = Cluster::new(options());
    let leader = cluster.await_leader();
    let behind = leader % 3 + 1;
    cluster.cut_off(behind);
    for number in 0..40 {
        let request = cluster.put(leader, &format!("key {number}"), "value");
        cluster.await_reply(leader, request);
    }
    (cluster, leader, behind)
}

/// Makes a follower install a checkpoint repeatedly, crashing it after 0, 1, 2, … changes to the
/// disk that `which` selects, and checks that the follower recovers each time.
fn cut_install_everywhere(which: fn(&Disks) -> &MemoryDisk, at_least: u64) {
    for changes in 0.. {
        for how in crashes(2) {
            let (mut cluster, leader, behind) = behind();
            let disks = cluster.disks(behind).clone();
            which(&disks).fail_power_after(changes);
            cluster.heal();
            let target = cluster.replica(leader).node().log().last().index;
            cluster.run_until("the checkpoint is installed, or the disk fails", |cluster| {
                !cluster.is_running(behind)
                    || cluster.replica(behind).node().log().last_applied() >= target
            });
            let through = cluster.is_running(behind);
            cluster.stop(behind);
            crash(&disks, how);
            cluster
                .start_member(behind, disks)
                .unwrap_or_else(|error| panic!("it starts after a crash: {error}"));
            cluster.assert_equal_states();
            for number in [0, 20, 39] {
                assert_eq!(cluster.get(behind, &format!("key {number}")).as_deref(), Some("value"));
            }
            cluster.restart(behind);
            cluster.assert_equal_states();
            if through && how.0 == Crash::Process {
                assert!(
                    changes >= at_least,
                    "installing changes the disk, not only {changes} times"
                );
                return;
            }
        }
    }
}

#[test]
fn survives_power_loss_while_a_checkpoint_is_received_and_installed() {
    cut_install_everywhere(|disks| &disks.checkpoints, 10);
}

#[test]
fn survives_power_loss_while_the_log_is_reset_to_a_checkpoint() {
    cut_install_everywhere(|disks| &disks.log, 2);
}

/// Returns the disks of a single member that has run two steps of the workload.
fn used_disks() -> Disks {
    let disks = Disks::default();
    let mut cluster = Cluster::stopped(1, options());
    cluster.start_member(1, disks.clone()).unwrap();
    assert_eq!(write_alone(&mut cluster, 2), 2);
    disks
}

/// Returns the message of the error with which a member refuses to start from `disks`.
fn refusal(disks: Disks) -> String {
    let mut cluster = Cluster::stopped(1, options());
    cluster.start_member(1, disks).unwrap_err().to_string()
}

#[test]
fn a_log_that_was_in_use_is_not_taken_over_under_a_new_identity() {
    let disks = used_disks();
    let error = refusal(Disks { identity: MemoryDisk::new(), ..disks.fork() });
    assert!(error.contains("identity is missing"), "{error}");
    come_back(&disks, 2);
}

#[test]
fn a_member_whose_log_has_no_segment_left_does_not_start() {
    let disks = used_disks();
    // A spare segment, prepared in advance, does not count as a log.
    disks.log.place("spare-00000000000000ff", &[]);
    for name in disks.log.names().iter().filter(|name| name.starts_with("segment-")) {
        disks.log.lose(name);
    }
    let error = refusal(disks);
    assert!(error.contains("has no log"), "{error}");
}

#[test]
fn restart_tolerates_a_reset_monotonic_clock() {
    let disks = Disks::default();
    let mut cluster = Cluster::stopped(1, options());
    cluster.run_for(1 << 40);
    cluster.start_member(1, disks.clone()).unwrap();
    assert_eq!(write_alone(&mut cluster, 5), 5);
    drop(cluster);
    come_back(&disks, 5);
}
