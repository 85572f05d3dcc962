//! Tests of checkpoints on a nearly full disk, of large checkpoints, and of chunking.

use tenure_disk::{Crash, MemoryDisk, Operation};
use tenure_raft::{ClusterTime, Configuration, Index, Term};

use super::*;
use crate::checkpoint::files::DataFile;
use crate::test_machine::Text;

fn empty() -> State {
    State::new(Text::default(), Index(0))
}

fn put(state: &mut State, bytes: usize) {
    state.applied_index = state.applied_index.next();
    state.machine = Text(state.machine::<Text>().0.clone() + &"v".repeat(bytes)).into();
}

fn take(worker: &mut CheckpointWorker<MemoryDisk>, state: &State) -> CheckpointDone {
    let last_included = EntryId::new(state.applied_index, Term(1));
    let snapshot =
        Snapshot { last_included, time: ClusterTime(0), configuration: Configuration::default() };
    let job = CheckpointJob::Take {
        snapshot,
        state: Box::new(state.clone()),
        sent: Vec::new(),
        damaged: Vec::new(),
        withholds_damaged: false,
    };
    worker.run(job).expect("no fault but a full disk").done
}

/// Takes a checkpoint with each amount of free space below 2,000 bytes, and then cuts the power.
/// Recovery must find the new checkpoint if it succeeded, and otherwise the previous one.
#[test]
fn checkpoint_is_atomic_on_a_nearly_full_disk() {
    let mut taken = 0;
    for space in 0..2_000 {
        let disk = MemoryDisk::new();
        let (mut worker, _) =
            CheckpointWorker::open(disk.clone(), 0, &mut empty()).expect("an empty disk");
        let mut state = empty();
        for value in [400, 300] {
            put(&mut state, value);
            take(&mut worker, &state);
        }
        disk.set_capacity_bytes(Some(disk.used_bytes() + space));
        put(&mut state, 200);
        let is_taken = matches!(take(&mut worker, &state), CheckpointDone::Taken { .. });
        taken += u64::from(is_taken);
        disk.set_capacity_bytes(None);
        disk.crash(Crash::Power, space);
        let (_, found) =
            CheckpointWorker::open(disk, 0, &mut empty()).expect("whatever was taken can be read");
        let snapshot = found.expect("there is one");
        assert_eq!(
            snapshot.last_included.index.0,
            if is_taken { 3 } else { 2 },
            "with {space} bytes"
        );
    }
    assert!((1..2_000).contains(&taken), "both ends were seen: {taken}");
}

#[test]
fn a_long_file_is_synced_in_steps() {
    let syncs = |value_bytes| {
        let disk = MemoryDisk::new();
        let mut state = empty();
        let (mut worker, _) =
            CheckpointWorker::open(disk.clone(), 0, &mut empty()).expect("an empty disk");
        put(&mut state, value_bytes);
        take(&mut worker, &state);
        disk.count(Operation::Sync)
    };
    assert_eq!(syncs(3 * SYNC_BYTES as usize), syncs(1) + 3);
}

#[test]
fn small_files_share_a_chunk() {
    let mut state = empty();
    let (mut worker, _) =
        CheckpointWorker::open(MemoryDisk::new(), 0, &mut empty()).expect("an empty disk");
    put(&mut state, 400);
    take(&mut worker, &state);
    let file = DataFile { id: FileId(9), cursor: 1, len_bytes: 100, crc: 0, is_withheld: false };
    let manifest = Manifest { files: vec![file; 3], ..worker.checkpoints[0].clone() };
    let lengths = |offset, max_bytes| {
        let (pieces, done) =
            crate::checkpoint::stream::pieces_at(&manifest, Index(0), offset, max_bytes);
        (pieces.iter().map(|piece| piece.len).collect::<Vec<_>>(), done)
    };
    assert_eq!(lengths(2, 200), (vec![38, 100, 40, 22], false));
    assert_eq!(lengths(414, 9_999), (vec![6, manifest.segments[0].len_bytes], true));
}
