//! An open log can be copied together with its disk. Both copies continue independently, and each
//! recovers its own data when it is opened again.

use tenure_disk::{Crash, MemoryDisk};
use tenure_wal::{HardState, Options, Record, Wal};

fn record(index: u64, term: u64) -> Record {
    Record { index, term, time: 0, kind: 1, data: vec![term as u8; 100].into() }
}

fn in_term(current_term: u64) -> HardState {
    HardState { current_term, voted_for: None }
}

fn terms(disk: MemoryDisk) -> Vec<u64> {
    disk.crash(Crash::Power, 7);
    let (_, recovered) = Wal::open(disk, Options::default()).unwrap();
    recovered.entries.iter().map(|entry| entry.term).collect()
}

#[test]
fn forked_log_is_independent_of_the_original() {
    let disk = MemoryDisk::new();
    let (mut wal, _) = Wal::open(disk.clone(), Options::default()).unwrap();
    wal.append(Some(in_term(1)), &[record(1, 1)]).unwrap();
    let other_disk = disk.fork();
    let mut other = wal.fork_onto(other_disk.clone());
    wal.append(None, &[record(2, 1)]).unwrap();
    wal.sync().unwrap();
    other.append(Some(in_term(2)), &[record(2, 2), record(3, 2)]).unwrap();
    other.sync().unwrap();
    drop((wal, other));
    assert_eq!(terms(disk), [1, 1]);
    assert_eq!(terms(other_disk), [1, 2, 2]);
}
