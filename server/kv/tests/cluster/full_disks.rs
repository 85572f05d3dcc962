//! Members with full disks: no member stops, writes that need space are rejected before the disk is
//! completely full, and writes that free space still succeed.

use tenure_disk::{Disk, DiskFile, MemoryDisk};
use tenure_kv::KvReplica;
use tenure_replica::{Failure, MemberChange, Options, Reply, RequestId};

use crate::harness::{Cluster, id};

const VALUE_BYTES: usize = 1000;
const RESERVE_BYTES: u64 = 16 << 10;

fn options() -> Options {
    Options {
        checkpoint_entries: 20,
        catch_up_entries: 5,
        max_checkpoint_delay: 1,
        reserve_bytes: RESERVE_BYTES,
        space_retry_us: 100_000,
        ..Options::default()
    }
}

/// Limits a member's disks to five log segments and about three small checkpoints.
fn limit(cluster: &Cluster, number: u64) {
    let disks = cluster.disks(number);
    disks.log.set_capacity_bytes(Some(5 * (16 << 10)));
    disks.checkpoints.set_capacity_bytes(Some(200 << 10));
}

fn free(cluster: &Cluster, number: u64) {
    for disk in cluster.disks(number).all() {
        disk.set_capacity_bytes(None);
    }
}

fn outcome(cluster: &mut Cluster, at: u64, request: RequestId) -> Result<(), Failure> {
    match cluster.await_reply(at, request) {
        Reply::Write(Ok(_)) => Ok(()),
        Reply::Write(Err(failure)) => Err(failure),
        other => panic!("{other:?}"),
    }
}

fn put(cluster: &mut Cluster, at: u64, key: u64) -> Result<(), Failure> {
    let request = cluster.put(at, &format!("key {key}"), &"x".repeat(VALUE_BYTES));
    outcome(cluster, at, request)
}

fn delete(cluster: &mut Cluster, at: u64, key: u64) -> Result<(), Failure> {
    let request = cluster.delete(at, &format!("key {key}"));
    outcome(cluster, at, request)
}

/// Puts keys until a put is rejected for lack of space. Returns the number of successful puts.
fn fill(cluster: &mut Cluster, at: u64) -> u64 {
    let puts = (0..1000).find(|&key| match put(cluster, at, key) {
        Ok(()) => false,
        Err(failure) => {
            assert_eq!(failure, Failure::NoSpace);
            true
        }
    });
    puts.expect("the disk is not that large")
}

fn wait(cluster: &mut Cluster, milliseconds: u64) {
    (0..milliseconds).for_each(|_| cluster.tick());
}

#[test]
fn members_on_full_disks_read_delete_compact_restart_and_continue() {
    for size in [1, 3] {
        let mut cluster = Cluster::with_size(size, options());
        (1..=size).for_each(|number| limit(&cluster, number));
        cluster.await_leader();
        let puts = fill(&mut cluster, 1);
        assert!(puts > 20, "{puts} puts on disks of 200 KiB");
        let leader = cluster.leader().expect("somebody leads");
        let status = cluster.replica(leader).status();
        assert!(status.refuses_puts);
        assert_eq!(cluster.get(1, "key 0"), Some("x".repeat(VALUE_BYTES)), "what is there is read");
        // Restart each member on its full disk, one at a time.
        for number in 1..=size {
            cluster.restart(number);
            cluster.await_leader();
            wait(&mut cluster, 200);
        }
        assert_eq!(put(&mut cluster, 1, 0), Err(Failure::NoSpace), "it was no different then");
        let update = MemberChange::Update { id: id(1), peer_urls: vec!["http://moved".to_owned()] };
        let request = cluster.change_members(size, update, false);
        let reply = cluster.await_reply(size, request);
        assert!(matches!(reply, Reply::Change(Ok(_))), "members are changed: {reply:?}");
        for key in 0..puts {
            assert_eq!(delete(&mut cluster, 1, key), Ok(()), "key {key} of {puts}");
        }
        let request = cluster.compact(1);
        assert_eq!(outcome(&mut cluster, 1, request), Ok(()));
        cluster.run_until("there is space again", |cluster| {
            cluster.replicas().all(|replica| replica.status().short.is_empty())
        });
        assert_eq!(put(&mut cluster, 1, 0), Ok(()));
        assert_eq!(cluster.running().len() as u64, size, "nobody has stopped");
        cluster.assert_equal_states();
    }
}

#[test]
fn log_that_is_held_for_a_dead_bucket_is_released_without_refusing_a_put() {
    let options =
        Options { max_backup_lag_bytes: 1 << 30, catch_up_bytes: RESERVE_BYTES, ..options() };
    let mut cluster = Cluster::with_size(1, options);
    cluster.disks(1).log.set_capacity_bytes(Some(10 * (16 << 10)));
    cluster.await_leader();
    for key in 0..400 {
        assert_eq!(put(&mut cluster, 1, key), Ok(()), "put {key}");
    }
}

#[test]
fn a_checkpoint_that_runs_out_of_space_is_removed_and_retried() {
    let mut cluster = Cluster::with_size(1, options());
    cluster.await_leader();
    (0..15).for_each(|key| assert_eq!(put(&mut cluster, 1, key), Ok(())));
    // Other files take all the space, including the reserve.
    let disk = cluster.disks(1).checkpoints.clone();
    disk.remove("reserve").expect("space is kept");
    disk.set_capacity_bytes(Some(512));
    (0..15).for_each(|key| assert_eq!(delete(&mut cluster, 1, key), Ok(())));
    wait(&mut cluster, 2_000);
    assert_eq!(disk.names(), Vec::<String>::new(), "nothing half written is left");
    assert!(cluster.is_running(1), "it goes on");
    disk.set_capacity_bytes(None);
    cluster.run_until("there is a checkpoint", |cluster| cluster.segment_count(1) > 0);
}

#[test]
fn one_full_disk_does_not_block_writes_and_its_member_catches_up() {
    let mut cluster = Cluster::new(options());
    let leader = cluster.await_leader();
    let full = leader % 3 + 1;
    limit(&cluster, full);
    (0..300).for_each(|key| {
        assert_eq!(put(&mut cluster, leader, key), Ok(()), "two of three have space");
    });
    assert!(cluster.is_running(full), "it does not stop");
    for replica in cluster.replicas() {
        let status = replica.status();
        assert_eq!((status.short, status.refuses_puts), (vec![id(full)], false));
    }
    free(&cluster, full);
    cluster.run_until("all know that there is space", |cluster| {
        cluster.replicas().all(|replica| replica.status().short.is_empty())
    });
    cluster.assert_equal_states();
}

#[test]
fn low_disk_space_reports_expire_unless_repeated() {
    let mut cluster = Cluster::new(options());
    let leader = cluster.await_leader();
    let [one, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for number in [one, other] {
        limit(&cluster, number);
    }
    fill(&mut cluster, leader);
    // Drop all further disk space reports, as if the full members had been replaced.
    cluster.set_network(|_, _, message| match message {
        tenure_replica::PeerMessage::DiskSpace { .. } => 0,
        _ => 1,
    });
    wait(&mut cluster, 1_000);
    assert!(!cluster.replica(leader).status().refuses_puts);
}

/// Asserts that a lagging follower catches up although `spoil` has corrupted the leader's
/// checkpoint, or has made one read of it fail.
fn assert_a_follower_gets_over(spoil: impl Fn(&MemoryDisk)) {
    let mut cluster = Cluster::new(options());
    let leader = cluster.await_leader();
    let behind = leader % 3 + 1;
    cluster.cut_off_for_long(behind);
    (0..100).for_each(|key| assert_eq!(put(&mut cluster, leader, key), Ok(())));
    spoil(&cluster.disks(leader).checkpoints);
    cluster.heal();
    let mut key = 0;
    while cluster.replica(behind).store().applied_index() < 100 {
        key += 1;
        assert!(key < 500, "it never catches up");
        assert_eq!(put(&mut cluster, leader, key), Ok(()));
        wait(&mut cluster, 20);
    }
    assert_eq!(cluster.running().len(), 3, "nobody has stopped");
    assert_eq!(cluster.leader(), Some(leader));
    cluster.assert_equal_states();
    // The leader must be able to restart from what is on its disk now.
    cluster.restart(leader);
}

fn newest_segment(disk: &MemoryDisk) -> String {
    let names = disk.names();
    names.into_iter().rfind(|name| name.ends_with(".segment")).expect("there is a checkpoint")
}

#[test]
fn corrupt_checkpoint_is_rewritten_instead_of_resent() {
    assert_a_follower_gets_over(|disk| {
        for name in disk.names().iter().filter(|name| name.ends_with(".segment")) {
            disk.rot(name, 8 * 300);
        }
    });
}

#[test]
fn transient_checkpoint_read_error_does_not_stop_a_member() {
    use tenure_disk::{Fault, FaultKind, Operation};
    for kind in [FaultKind::InputOutput, FaultKind::TooManyFiles] {
        // Try several positions for the fault, because the first read may be of the reserve file.
        for after in 0..3 {
            assert_a_follower_gets_over(|disk| {
                disk.inject(Fault { operation: Operation::Read, after: 0, kind });
                let file = disk.open(&newest_segment(disk));
                assert!(file.is_err(), "the first is for the test");
                disk.inject(Fault { operation: Operation::Read, after, kind });
            });
        }
    }
}

#[test]
fn too_many_open_files_while_a_checkpoint_is_taken_stop_nobody() {
    use tenure_disk::{Fault, FaultKind, Operation};
    for operation in [Operation::Create, Operation::Read] {
        for after in 0..6 {
            let mut cluster = Cluster::with_size(1, options());
            cluster.await_leader();
            wait(&mut cluster, 10);
            let disk = cluster.disks(1).checkpoints.clone();
            disk.inject(Fault { operation, after, kind: FaultKind::TooManyFiles });
            for key in 0..60 {
                if put(&mut cluster, 1, key).is_err() {
                    // The member restores its reserve at its next retry, and then accepts puts
                    // again.
                    wait(&mut cluster, 200);
                    assert_eq!(put(&mut cluster, 1, key), Ok(()));
                }
            }
            cluster.run_until("there is a checkpoint", |cluster| cluster.segment_count(1) > 0);
        }
    }
}

#[test]
fn other_files_cannot_use_the_reserved_space() {
    // The reserve is allocated on the disk, so other files cannot take its space.
    let mut cluster = Cluster::with_size(1, options());
    cluster.await_leader();
    wait(&mut cluster, 10);
    let disk = cluster.disks(1).checkpoints.clone();
    disk.set_capacity_bytes(Some(2 * RESERVE_BYTES + 2 * 1024));
    let mut file = disk.create("of somebody else").expect("a name takes no space");
    let mut taken = 0;
    while file.write_at(taken, &[7; 512]).is_ok() {
        taken += 512;
    }
    assert!(taken < 3 * 1024, "{taken} bytes were to be had");
    (0..12).for_each(|key| assert_eq!(put(&mut cluster, 1, key), Ok(())));
    let _ = fill(&mut cluster, 1);
    (0..30).for_each(|key| assert_eq!(delete(&mut cluster, 1, key), Ok(())));
    cluster.run_until("a checkpoint found space", |cluster| cluster.segment_count(1) > 0);
}
