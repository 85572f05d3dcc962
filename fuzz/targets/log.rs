//! Fuzzes the recovery of a corrupt log. Whatever its records contain, the log must be either
//! rejected or opened, and a log that was opened once must open again with the same contents.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use tenure_disk::MemoryDisk;
use tenure_fuzz::edited;
use tenure_wal::{HardState, Options, Position, Record, Wal};

const OPTIONS: Options =
    Options { first_segment_bytes: 8192, segment_bytes: 8192, max_spares: 1, salt: 7 };
const HEADER_BYTES: usize = 4096;
const SEGMENT: &str = "segment-0000000000000001";

static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let disk = MemoryDisk::new();
    let (mut log, _) = Wal::open(disk.clone(), OPTIONS).expect("an empty disk");
    for index in 1..=6 {
        let hard_state = HardState { current_term: index / 2 + 1, voted_for: None };
        let entry =
            Record { index, term: index / 2 + 1, time: index, kind: 0, data: "command".into() };
        log.append(Some(hard_state), &[entry]).expect("nothing fails");
        log.sync().expect("nothing fails");
    }
    log.compact(Position { index: 2, term: 2 }).expect("nothing fails");
    log.close().expect("nothing fails");
    disk.content(SEGMENT).expect("the only segment")
});

/// Recomputes the checksums of the segment header and of the records, the checksum chain that links
/// the records, and the offset that each record stores.
fn seal(file: &mut [u8]) {
    let salt: [u8; 8] = file[16..24].try_into().expect("8 bytes");
    let checksum = |bytes: &[u8]| crc32c::crc32c_append(crc32c::crc32c(&salt), bytes).to_le_bytes();
    let mut chain = checksum(&file[..HEADER_BYTES - 4]);
    file[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&chain);
    let mut start = HEADER_BYTES;
    while let Some(head) = file.get(start..start + 96) {
        let length = u32::from_le_bytes(head[8..12].try_into().expect("4 bytes")) as usize;
        if length < 96 || length % 8 != 0 || length > file.len() - start {
            break;
        }
        let record = &mut file[start..start + length];
        let body = checksum(&record[96..]);
        record[..4].copy_from_slice(&body);
        record[4..8].copy_from_slice(&chain);
        record[24..32].copy_from_slice(&(start as u64).to_le_bytes());
        chain = checksum(&record[..92]);
        record[92..96].copy_from_slice(&chain);
        start += length;
    }
}

fuzz_target!(|edits: &[u8]| {
    // Restores the file's length after insertions and deletions, because the header records it.
    let mut file = edited(&VALID, edits);
    file.resize(VALID.len(), 0);
    seal(&mut file);
    let disk = MemoryDisk::new();
    disk.place(SEGMENT, &file);
    let Ok((log, first)) = Wal::open(disk.clone(), OPTIONS) else { return };
    drop(log);
    let (_, second) = Wal::open(disk, OPTIONS).expect("it was opened before");
    assert_eq!(
        (first.hard_state, first.start, first.entries),
        (second.hard_state, second.start, second.entries)
    );
});
