//! Segments start small and grow with the write rate. On a full disk, a log with small segments has
//! as much space left as a log with full-size segments.

use tenure_disk::MemoryDisk;
use tenure_wal::{Options, Record, Wal, WalError};

use crate::common::{hard_state, record};

const KIB: u64 = 1 << 10;
const SECOND_US: u64 = 1_000_000;
const OPTIONS: Options =
    Options { first_segment_bytes: 16 * KIB, segment_bytes: 256 * KIB, max_spares: 2, salt: 1 };

/// A log on a simulated disk that preallocates its next segment between appends, as a cluster
/// member does.
struct Log {
    disk: MemoryDisk,
    wal: Wal<MemoryDisk>,
    now_us: u64,
}

impl Log {
    fn open(disk: &MemoryDisk, options: Options) -> Log {
        let (wal, _) = Wal::open(disk.clone(), options).expect("the log opens");
        let mut log = Log { disk: disk.clone(), wal, now_us: 0 };
        log.prepare();
        log
    }

    fn prepare(&mut self) {
        self.wal.try_again();
        while !self.wal.prepare(64 * KIB).expect("no I/O error") {}
    }

    /// Appends an entry of about 1 KiB, with a time `pause_us` after that of the previous entry.
    fn append(&mut self, pause_us: u64) -> Result<(), WalError> {
        self.now_us += pause_us;
        let entry =
            Record { time: self.now_us, ..record(self.wal.last().index + 1, 1, vec![7; 912]) };
        self.wal.append(Some(hard_state(1, 0)), &[entry])?;
        self.prepare();
        Ok(())
    }

    /// The sizes of the live segments in KiB, oldest first.
    fn segments_kib(&self) -> Vec<u64> {
        let names = self.disk.names().into_iter().filter(|name| name.starts_with("segment-"));
        names
            .map(|name| self.disk.content(&name).expect("it is listed").len() as u64 / KIB)
            .collect()
    }

    /// Simulates another program that takes all free disk space.
    fn fill_disk(&self) {
        self.disk.set_capacity_bytes(Some(self.disk.used_bytes()));
    }

    /// Appends until the log reports a lack of space; returns how many more appends it accepts
    /// after that.
    fn appends_after_the_warning(&mut self) -> u64 {
        while !self.wal.lacks_space() {
            self.append(0).expect("the warning comes first");
        }
        let mut count = 0;
        while self.append(0).is_ok() {
            count += 1;
        }
        count
    }
}

#[test]
fn a_new_log_writes_two_mebibytes() {
    let disk = MemoryDisk::new();
    let log = Log::open(&disk, Options::default());
    let written: usize =
        disk.names().iter().map(|name| disk.content(name).expect("it is listed").len()).sum();
    assert_eq!(written, 2 << 20);
    assert_eq!(log.wal.size_bytes(), disk.used_bytes());
}

#[test]
fn segments_that_fill_up_quickly_double_up_to_the_full_size() {
    let mut log = Log::open(&MemoryDisk::new(), OPTIONS);
    for _ in 0..600 {
        log.append(SECOND_US / 100).expect("an append");
    }
    assert_eq!(log.segments_kib(), [16, 16, 32, 64, 128, 256, 256]);
    assert_eq!(
        log.disk.names().len(),
        8,
        "the reserved files became segments, and there is one spare"
    );
}

#[test]
fn segments_that_fill_up_slowly_stay_small_and_are_reused() {
    let mut log = Log::open(&MemoryDisk::new(), OPTIONS);
    let mut creations = Vec::new();
    for _ in 0..60 {
        for _ in 0..5 {
            log.append(10 * SECOND_US).expect("an append");
        }
        log.wal.compact(log.wal.last()).expect("a compaction");
        creations.push(log.disk.count(tenure_disk::Operation::Create));
    }
    assert_eq!(log.segments_kib(), [16]);
    assert_eq!(creations[10], creations[59]);
}

#[test]
fn a_long_log_takes_few_files_however_slowly_it_is_written() {
    let mut log = Log::open(&MemoryDisk::new(), OPTIONS);
    for _ in 0..500 {
        log.append(100 * SECOND_US).expect("an append");
    }
    assert_eq!(log.segments_kib(), [16, 16, 16, 16, 16, 16, 16, 16, 16, 32, 64, 128, 256]);
}

#[test]
fn segments_keep_their_size_across_a_restart() {
    let disk = MemoryDisk::new();
    let mut log = Log::open(&disk, OPTIONS);
    while log.segments_kib().last() != Some(&64) {
        log.append(0).expect("an append");
    }
    drop(log);
    for spare in disk.names().iter().filter(|name| name.starts_with("spare-")) {
        disk.lose(spare);
    }
    let mut log = Log::open(&disk, OPTIONS);
    for _ in 0..70 {
        log.append(10 * SECOND_US).expect("an append");
    }
    assert_eq!(log.segments_kib(), [16, 16, 32, 64, 64]);
}

/// When the log first reports a lack of disk space, it still has room for a segment of the maximum
/// size. That room is for the writes in flight, and for the deletes and compactions that free disk
/// space (docs/internals/design/storage.md).
#[test]
fn a_full_size_segment_is_left_when_the_lack_of_space_is_reported() {
    for appends_before in [0, 20, 50, 100, 200, 300] {
        for (restarts, gives_up_spares) in [(false, false), (true, false), (false, true)] {
            let disk = MemoryDisk::new();
            let mut log = Log::open(&disk, OPTIONS);
            for _ in 0..appends_before {
                log.append(0).expect("an append");
            }
            if gives_up_spares {
                log.wal.release_spares().expect("no I/O error");
            }
            log.fill_disk();
            if restarts {
                disk.crash(tenure_disk::Crash::Power, 0);
                log = Log::open(&disk, OPTIONS);
            }
            let left_kib = log.appends_after_the_warning();
            assert!(left_kib >= 245, "{left_kib} KiB after {appends_before} appends");
        }
    }
}

#[test]
fn compacted_log_keeps_running_on_a_full_disk() {
    for appends_before in [0, 50, 200, 300] {
        let mut log = Log::open(&MemoryDisk::new(), OPTIONS);
        for _ in 0..appends_before {
            log.append(0).expect("an append");
        }
        for _ in 0..20 {
            // Other programs also take what the log frees.
            log.wal.release_spares().expect("no I/O error");
            log.fill_disk();
            for _ in 0..100 {
                log.append(0).expect("a retired segment is reused");
            }
            log.wal.compact(log.wal.last()).expect("a compaction");
        }
    }
}

#[test]
fn a_start_on_a_full_disk_gives_up_only_one_reserved_segment() {
    let disk = MemoryDisk::new();
    drop(Log::open(&disk, OPTIONS));
    assert!(Wal::remove_spares(&disk).expect("no I/O error"));
    disk.set_capacity_bytes(Some(disk.used_bytes()));
    assert!(Log::open(&disk, OPTIONS).appends_after_the_warning() >= 245);
}

#[test]
fn a_log_without_its_reserve_works_and_reports_the_lack_of_space() {
    let disk = MemoryDisk::new();
    disk.set_capacity_bytes(Some(OPTIONS.segment_bytes / 2));
    let mut log = Log::open(&disk, OPTIONS);
    for _ in 0..30 {
        assert!(log.wal.lacks_space());
        log.append(10 * SECOND_US).expect("small segments fit");
    }
    disk.set_capacity_bytes(None);
    log.prepare();
    assert!(!log.wal.lacks_space());
    log.fill_disk();
    assert!(log.appends_after_the_warning() >= 245);
}
