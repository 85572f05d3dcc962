//! Checkpoints on a disk that is almost full, and long ones.

use tenure_disk::{Crash, MemoryDisk, Operation};
use tenure_raft::{ClusterTime, Configuration, Index, Term};
use tenure_store::{Command, PutRequest};

use super::*;

fn put(store: &mut Store, value: usize) {
    let index = store.applied_index() + 1;
    let key = format!("key{}", index % 7);
    let put = PutRequest { key: key.into(), value: vec![b'v'; value].into(), ..PutRequest::default() };
    store.apply(index, &Command::put(put)).result.expect("a put");
}

fn take(worker: &mut CheckpointWorker<MemoryDisk>, store: &Store) -> CheckpointDone {
    let last_included = EntryId::new(Index(store.applied_index()), Term(1));
    let snapshot = Snapshot { last_included, time: ClusterTime(0), configuration: Configuration::default() };
    worker
        .run(CheckpointJob::Take { snapshot, state: Box::new(store.snapshot()), sent: Vec::new() })
        .expect("no fault but a full disk")
}

/// Whatever is removed to free space, the files that a manifest lists stay.
#[test]
fn a_checkpoint_that_there_is_hardly_room_for_is_whole_or_not_there() {
    let mut taken = 0;
    for room in 0..2_000 {
        let disk = MemoryDisk::new();
        let (mut worker, _) = CheckpointWorker::open(disk.clone(), 0).expect("an empty disk");
        let mut store = Store::new();
        for value in [400, 300] {
            put(&mut store, value);
            take(&mut worker, &store);
        }
        disk.set_capacity_bytes(Some(disk.used_bytes() + room));
        put(&mut store, 200);
        let is_taken = matches!(take(&mut worker, &store), CheckpointDone::Taken { .. });
        taken += u64::from(is_taken);
        disk.set_capacity_bytes(None);
        disk.crash(Crash::Power, room);
        let (_, found) = CheckpointWorker::open(disk, 0).expect("whatever was taken can be read");
        let (snapshot, _) = found.expect("there is one");
        assert_eq!(snapshot.last_included.index.0, if is_taken { 3 } else { 2 }, "with {room} bytes");
    }
    assert!((1..2_000).contains(&taken), "both ends were seen: {taken}");
}

#[test]
fn a_long_file_is_synced_in_steps() {
    let syncs = |value_bytes| {
        let (disk, mut store) = (MemoryDisk::new(), Store::new());
        let (mut worker, _) = CheckpointWorker::open(disk.clone(), 0).expect("an empty disk");
        put(&mut store, value_bytes);
        take(&mut worker, &store);
        disk.count(Operation::Sync)
    };
    assert_eq!(syncs(3 * SYNC_BYTES as usize), syncs(1) + 3);
}
