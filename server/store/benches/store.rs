//! Benchmarks of the store: `cargo bench -p tenure-store`. Each figure is for one operation (a
//! command, a read or a checkpoint). The benchmarks that need a store run at two sizes of the
//! state.

use bytes::Bytes;
use divan::{Bencher, black_box};
use tenure_store::checkpoint::{Reader, Writer};
use tenure_store::{Command, PutRequest, RangeRequest, Store};

/// The sizes of the state, in keys.
const KEYS: [u64; 2] = [10_000, 1_000_000];
const VALUE_BYTES: usize = 256;
/// The number of puts after which the benchmark takes a read-only snapshot of the store, as a
/// server does to serve reads.
const PUTS_A_SNAPSHOT: u64 = 100;

fn main() {
    divan::main();
}

/// Returns the key for `position`. Consecutive positions give keys that are far apart, and `keys`
/// consecutive positions give each key once.
fn key(position: u64, keys: u64) -> Bytes {
    format!("bench/{:08}", position % keys * 2_654_435_761 % keys).into()
}

fn put(position: u64, keys: u64) -> Command {
    let value = Bytes::from_static(&[7; VALUE_BYTES]);
    Command::put(PutRequest { key: key(position, keys), value, ..PutRequest::default() })
}

/// A store that applies an endless sequence of puts. The index of each entry selects its key.
struct Applied {
    store: Store,
    index: u64,
    keys: u64,
}

impl Applied {
    /// Returns a store in which each of `keys` keys was put once.
    fn once(keys: u64) -> Applied {
        let mut applied = Applied { store: Store::new(), index: 0, keys };
        while applied.index < keys {
            applied.put();
        }
        applied
    }

    fn put(&mut self) {
        self.index += 1;
        let command = put(self.index, self.keys);
        let _ = black_box(self.store.apply_without_response(self.index, &command));
    }
}

#[divan::bench(args = KEYS)]
fn apply_put(bencher: Bencher<'_, '_>, keys: u64) {
    let mut applied = Applied::once(keys);
    bencher.bench_local(|| applied.put());
}

#[divan::bench(args = KEYS)]
fn apply_put_beside_snapshots(bencher: Bencher<'_, '_>, keys: u64) {
    let mut applied = Applied::once(keys);
    let mut snapshot = applied.store.snapshot();
    bencher.bench_local(|| {
        applied.put();
        if applied.index.is_multiple_of(PUTS_A_SNAPSHOT) {
            snapshot = applied.store.snapshot();
        }
    });
    drop(snapshot);
}

#[divan::bench(args = KEYS)]
fn get(bencher: Bencher<'_, '_>, keys: u64) {
    let snapshot = Applied::once(keys).store.snapshot();
    let mut position = 0;
    bencher.bench_local(|| {
        position += 1;
        let request = RangeRequest { key: key(position, keys), ..RangeRequest::default() };
        snapshot.range(&request).expect("the key exists")
    });
}

#[divan::bench(args = KEYS)]
fn range_of_1000_keys(bencher: Bencher<'_, '_>, keys: u64) {
    let snapshot = Applied::once(keys).store.snapshot();
    let mut position = 0;
    bencher.bench_local(|| {
        position += 1;
        let key = key(position, keys);
        let range_end = Bytes::from_static(b"\0");
        let request = RangeRequest { key, range_end, limit: 1000, ..RangeRequest::default() };
        snapshot.range(&request).expect("nothing was compacted")
    });
}

#[divan::bench(args = KEYS, sample_count = 5, sample_size = 1)]
fn write_checkpoint(bencher: Bencher<'_, '_>, keys: u64) {
    let snapshot = Applied::once(keys).store.snapshot();
    bencher.bench_local(|| Writer::new(snapshot.clone()).map(|block| block.len()).sum::<usize>());
}

#[divan::bench(args = KEYS, sample_count = 5, sample_size = 1)]
fn read_checkpoint(bencher: Bencher<'_, '_>, keys: u64) {
    let blocks: Vec<Bytes> = Writer::new(Applied::once(keys).store.snapshot()).collect();
    bencher.bench_local(|| {
        let mut reader = Reader::new();
        for block in &blocks {
            reader.push(block).expect("it was written by us");
        }
        reader.finish().expect("it is complete")
    });
}

#[divan::bench]
fn encode_put(bencher: Bencher<'_, '_>) {
    let command = put(1, 10_000);
    let mut bytes = Vec::new();
    bencher.bench_local(|| {
        bytes.clear();
        black_box(&command).encode(&mut bytes);
    });
}

#[divan::bench]
fn decode_put(bencher: Bencher<'_, '_>) {
    let mut bytes = Vec::new();
    put(1, 10_000).encode(&mut bytes);
    let bytes = Bytes::from(bytes);
    bencher.bench_local(|| Command::decode(black_box(&bytes)).expect("it was encoded by us"));
}
