//! Incremental checkpoints of the store: how many bytes they write, and how much disk space they
//! occupy.

use bytes::Bytes;
use tenure_disk::MemoryDisk;
use tenure_kv::Kv;
use tenure_raft::{EntryId, Index, Snapshot, Term};
use tenure_replica::{CheckpointDone, CheckpointJob, CheckpointWorker, State};
use tenure_store::checkpoint::Writer;
use tenure_store::{Command, DeleteRangeRequest, PutRequest, Store};

/// The size from which checkpoint segments count as large, and are merged less often.
const LARGE_BYTES: u64 = 1 << 20;

/// A store with many keys, and a worker that takes checkpoints of it.
struct Machine {
    store: Store,
    /// The size in bytes of each segment of the newest checkpoint.
    segments: Vec<u64>,
    worker: CheckpointWorker<MemoryDisk>,
    written_bytes: u64,
}

const KEYS: u64 = 10_000;

impl Machine {
    fn new(max_dead_bytes: u64) -> Machine {
        let store = Store::new();
        let segments = Vec::new();
        let mut empty = State::new(Kv::default(), Index(0));
        let (worker, _) =
            CheckpointWorker::open(MemoryDisk::new(), max_dead_bytes, &mut empty).unwrap();
        let mut machine = Machine { store, segments, worker, written_bytes: 0 };
        (0..KEYS).for_each(|key| machine.put(key));
        machine.checkpoint();
        machine.written_bytes = 0;
        machine
    }

    fn apply(&mut self, command: &Command) {
        let applied = self.store.apply(self.store.applied_index() + 1, command);
        assert!(applied.result.is_ok());
    }

    fn put(&mut self, key: u64) {
        let key = Bytes::from(format!("key {key:08}"));
        let value = Bytes::from(vec![7; 50]);
        self.apply(&Command::put(PutRequest { key, value, ..PutRequest::default() }));
    }

    fn compact(&mut self) {
        self.apply(&Command::compact(self.store.revision()));
    }

    fn checkpoint(&mut self) {
        let last_included = EntryId::new(Index(self.store.applied_index()), Term(1));
        let state = Box::new(State::new(Kv::new(self.store.fork()), last_included.index));
        let job = CheckpointJob::Take {
            snapshot: Snapshot { last_included, ..Snapshot::default() },
            state,
            sent: Vec::new(),
            damaged: Vec::new(),
            withholds_damaged: false,
        };
        let CheckpointDone::Taken { base_cursor, segments, written_bytes, .. } =
            self.worker.run(job).unwrap().done
        else {
            panic!("the disk has space")
        };
        self.written_bytes += written_bytes;
        self.segments.truncate(segments - 1);
        self.segments.push(written_bytes);
        self.store.forget_deletions(tenure_store::Cursor::from_bits(base_cursor));
    }

    fn whole_bytes(&self) -> u64 {
        Writer::new(self.store.snapshot()).map(|block| block.len() as u64).sum()
    }
}

#[test]
fn p3_bytes_written_are_proportional_to_the_changes() {
    const CHECKPOINTS: u64 = 64;
    let mut machine = Machine::new(0);
    for number in 0..CHECKPOINTS {
        (0..KEYS / 100).for_each(|key| machine.put((number * 37 + key * 101) % KEYS));
        machine.compact();
        machine.checkpoint();
        assert!(machine.segments.len() <= 8, "{} files", machine.segments.len());
    }
    let whole_bytes = machine.whole_bytes();
    let changed_bytes = CHECKPOINTS * whole_bytes / 100;
    // Merging writes each record at most six times (log2 of 64 checkpoints). In addition, a full
    // checkpoint is written once everything has changed.
    let most = 8 * changed_bytes + whole_bytes;
    assert!(machine.written_bytes < most, "{} bytes for {changed_bytes}", machine.written_bytes);
    assert!(machine.written_bytes > changed_bytes, "nothing is missing");
}

#[test]
fn large_files_are_written_again_less_often() {
    const CHECKPOINTS: u64 = 20;
    let mut machine = Machine::new(0);
    let value = Bytes::from(vec![7; LARGE_BYTES as usize]);
    let put = Command::put(PutRequest { key: "k".into(), value, ..PutRequest::default() });
    for _ in 0..CHECKPOINTS {
        machine.apply(&put);
        machine.checkpoint();
        assert!(machine.segments.len() <= 10, "{} files", machine.segments.len());
    }
    assert!(
        machine.written_bytes < 2 * CHECKPOINTS * LARGE_BYTES,
        "{} bytes",
        machine.written_bytes
    );
}

#[test]
fn disk_usage_is_proportional_to_the_state() {
    let mut machine = Machine::new(0);
    let mut whole = 0;
    // The loop only overwrites keys, so the state keeps its size.
    let whole_bytes = machine.whole_bytes();
    for _ in 0..300 {
        (0..KEYS / 100).for_each(|key| machine.put(key));
        machine.compact();
        machine.checkpoint();
        let stored: u64 = machine.segments.iter().sum();
        assert!(stored < 3 * whole_bytes, "{stored} bytes");
        whole += u64::from(machine.segments.len() == 1);
    }
    // Only the small segments with the same hundred keys are merged, so the first segment is never
    // rewritten.
    assert_eq!(whole, 0, "nothing of the rest was ever written again");
}

#[test]
fn a_state_that_shrinks_is_rewritten() {
    let mut machine = Machine::new(0);
    let key = Bytes::from_static(b"key");
    let range_end = Bytes::from_static(b"key 00009");
    machine.apply(&Command::delete_range(DeleteRangeRequest { key, range_end, prev_kv: false }));
    machine.checkpoint();
    assert_eq!(machine.segments.len(), 2, "while the history is kept, nothing is dead");
    machine.put(1);
    machine.compact();
    machine.checkpoint();
    assert_eq!(machine.segments.len(), 1);
}

#[test]
fn a_small_state_is_not_rewritten_even_if_mostly_garbage() {
    let mut machine = Machine::new(1 << 20);
    let key = Bytes::from_static(b"key");
    let range_end = Bytes::from_static(b"key 00009999");
    machine.apply(&Command::delete_range(DeleteRangeRequest { key, range_end, prev_kv: false }));
    machine.checkpoint();
    machine.compact();
    machine.put(1);
    machine.checkpoint();
    assert_eq!(machine.segments.len(), 3);
}
