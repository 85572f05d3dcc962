//! Measures checkpoints of a large state that changes slowly: how much is written, how long it takes, how much disk
//! space is used, and how long it takes to read the state back.
//!
//! ```text
//! cargo run --release -p tenure-kv --example checkpoint_cost [keys] [directory]
//! ```
#![expect(clippy::disallowed_methods, reason = "it measures time, and uses a real disk")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_disk::RealDisk;
use tenure_kv::Kv;
use tenure_raft::{EntryId, Index, Snapshot, Term};
use tenure_replica::{CheckpointDone, CheckpointJob, CheckpointWorker, Options, State};
use tenure_store::{Command, PutRequest, Store};

const VALUE_BYTES: usize = 100;
const CHECKPOINTS: u64 = 150;
const MIB: f64 = (1 << 20) as f64;

fn apply(store: &mut Store, command: &Command) {
    let applied = store.apply(store.applied_index() + 1, command);
    assert!(applied.result.is_ok());
}

fn put(store: &mut Store, number: u64) {
    let key = Bytes::from(format!("/registry/item/{number:09}"));
    let value = Bytes::from(vec![number as u8; VALUE_BYTES]);
    apply(store, &Command::put(PutRequest { key, value, ..PutRequest::default() }));
}

/// One checkpoint: how many files it has, what was written for it, and how long that took.
fn take(worker: &mut CheckpointWorker<RealDisk>, store: &mut Store) -> (usize, u64, Duration) {
    let last_included = EntryId::new(Index(store.applied_index()), Term(1));
    let snapshot = Snapshot { last_included, ..Snapshot::default() };
    let job = CheckpointJob::Take {
        snapshot,
        state: Box::new(State::new(Kv::new(store.fork()), last_included.index)),
        sent: Vec::new(),
        damaged: Vec::new(),
        withholds_damaged: false,
    };
    let begun = Instant::now();
    let done = worker.run(job).expect("the disk works").done;
    let took = begun.elapsed();
    let CheckpointDone::Taken { base_cursor, segments, written_bytes, .. } = done else {
        panic!("a checkpoint was asked for")
    };
    store.forget_deletions(tenure_store::Cursor::from_bits(base_cursor));
    (segments, written_bytes, took)
}

fn open(directory: &Path) -> (CheckpointWorker<RealDisk>, Option<Store>) {
    std::fs::create_dir_all(directory).expect("the directory can be made");
    let disk = RealDisk::open(directory).expect("the directory can be opened");
    let mut state = State::new(Kv::default(), Index(0));
    let opened = CheckpointWorker::open(disk, Options::default().max_dead_checkpoint_bytes, &mut state);
    let (worker, found) = opened.expect("it can be read");
    (worker, found.map(|_| state.machine().store().fork()))
}

/// Changes a hundredth of the keys between any two checkpoints. With `compacts`, the history is compacted before each.
fn measure(store: &mut Store, keys: u64, directory: &Path, compacts: bool) {
    let (mut worker, _) = open(directory);
    take(&mut worker, store);
    let mut random = fastrand::Rng::with_seed(1);
    let (mut all_bytes, mut all_time, mut wholes, mut most_files) = (0, Duration::ZERO, 0, 0);
    for number in 1..=CHECKPOINTS {
        for _ in 0..keys / 100 {
            put(store, random.u64(..keys));
        }
        if compacts {
            let revision = store.revision();
            apply(store, &Command::compact(revision));
        }
        let (files, written, took) = take(&mut worker, store);
        if number == 1 {
            println!("a hundredth: {:.2} MiB in {:.0} ms", written as f64 / MIB, took.as_secs_f64() * 1e3);
        }
        wholes += u64::from(files == 1);
        most_files = most_files.max(files);
        all_bytes += written;
        all_time += took;
    }
    println!(
        "{CHECKPOINTS} of them: {:.2} MiB and {:.0} ms each on average, {wholes} written anew, {most_files} files at most",
        all_bytes as f64 / MIB / CHECKPOINTS as f64,
        all_time.as_secs_f64() * 1e3 / CHECKPOINTS as f64,
    );
    drop(worker);
    read_back(store, directory);
}

fn measure_whole(store: &mut Store, directory: &Path) {
    let (_, written, took) = take(&mut open(directory).0, store);
    println!("written whole: {:.1} MiB in {:.0} ms", written as f64 / MIB, took.as_secs_f64() * 1e3);
    read_back(store, directory);
}

fn read_back(store: &Store, directory: &Path) {
    let begun = Instant::now();
    let restored = open(directory).1.expect("there is a checkpoint");
    println!("  read back in {:.0} ms", begun.elapsed().as_secs_f64() * 1e3);
    assert_eq!(restored.state_hash(), store.state_hash());
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let keys = arguments.next().map_or(1_000_000, |keys| keys.parse().expect("a number of keys"));
    let directory = arguments.next().map_or_else(std::env::temp_dir, PathBuf::from);
    for compacts in [false, true] {
        let directory = directory.join(format!("checkpoint-cost-{}-{compacts}", std::process::id()));
        println!(
            "{keys} keys of {VALUE_BYTES} bytes, history is {}",
            if compacts { "forgotten" } else { "kept" }
        );
        let mut store = Store::new();
        for number in 0..keys {
            put(&mut store, number);
        }
        measure(&mut store, keys, &directory.join("parts"), compacts);
        measure_whole(&mut store, &directory.join("whole"));
        std::fs::remove_dir_all(directory).expect("the directory is ours");
    }
}
