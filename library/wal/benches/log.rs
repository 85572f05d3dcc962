//! Benchmarks of the log on a real disk, for batches of 1, 64 and 1,024 entries:
//! `cargo bench -p tenure-wal`. The files are in the system's temporary directory; set
//! `TMPDIR=/var/lib/tenure`, for example, to measure another disk.

use bytes::Bytes;
use divan::Bencher;
use divan::counter::ItemsCount;
use tempfile::TempDir;
use tenure_disk::RealDisk;
use tenure_wal::{HardState, Options, Position, Record, Wal};

/// The batch sizes to measure, in entries.
const BATCHES: [u64; 3] = [1, 64, 1024];
/// The size of an entry's data: about that of a put with a 256-byte value.
const ENTRY_BYTES: usize = 300;
/// The size at which the log is compacted, as a member does after each checkpoint.
const MAX_LOG_BYTES: u64 = 256 << 20;

fn main() {
    divan::main();
}

/// A log in a temporary directory that compacts itself, so that it can take any number of batches.
struct Log {
    wal: Wal<RealDisk>,
    last_index: u64,
    /// The directory of the log, which is removed on drop.
    directory: TempDir,
}

impl Log {
    fn new() -> Log {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (mut wal, _) = Wal::open(disk(&directory), Options::default()).expect("a new log");
        wal.append(Some(HardState { current_term: 1, voted_for: None }), &[])
            .expect("the disk has space");
        Log { wal, last_index: 0, directory }
    }

    fn append(&mut self, count: u64) {
        let record = |index| Record {
            index,
            term: 1,
            time: 0,
            kind: 0,
            data: Bytes::from_static(&[7; ENTRY_BYTES]),
        };
        let records: Vec<Record> =
            (self.last_index + 1..=self.last_index + count).map(record).collect();
        self.wal.append(None, &records).expect("the disk has space");
        self.last_index += count;
        if self.wal.size_bytes() > MAX_LOG_BYTES {
            self.wal
                .compact(Position { index: self.last_index, term: 1 })
                .expect("it is the last entry");
        }
    }
}

fn disk(directory: &TempDir) -> RealDisk {
    RealDisk::open_for_log(directory.path().join("log")).expect("nobody else uses it")
}

#[divan::bench(args = BATCHES)]
fn append(bencher: Bencher<'_, '_>, count: u64) {
    let mut log = Log::new();
    bencher.counter(ItemsCount::new(count)).bench_local(|| log.append(count));
}

#[divan::bench(args = BATCHES)]
fn append_and_sync(bencher: Bencher<'_, '_>, count: u64) {
    let mut log = Log::new();
    bencher.counter(ItemsCount::new(count)).bench_local(|| {
        log.append(count);
        log.wal.sync().expect("the disk works");
    });
}

/// Measures the recovery of a log of 100,000 entries, as at a restart.
#[divan::bench(sample_count = 5, sample_size = 1)]
fn open(bencher: Bencher<'_, '_>) {
    const ENTRIES: u64 = 100_000;
    let mut log = Log::new();
    (0..ENTRIES).step_by(100).for_each(|_| log.append(100));
    let Log { wal, directory, .. } = log;
    wal.close().expect("the disk works");
    bencher.counter(ItemsCount::new(ENTRIES)).bench_local(|| {
        let (wal, recovered) =
            Wal::open(disk(&directory), Options::default()).expect("our own log");
        assert_eq!(recovered.entries.len() as u64, ENTRIES);
        wal
    });
}
