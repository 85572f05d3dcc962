//! Corruption tests, with bytes that are flipped, moved, lost, stale, forged, or from another log.
//! Data that a later record proves to be synced is never lost silently, and no file content can
//! make the log panic.

use proptest::prelude::*;
use tenure_disk::{Crash, Disk, DiskFile, MemoryDisk};
use tenure_wal::{Options, Wal, WalError};

use crate::common::{Contents, Model, Op, Pair, SMALL, hard_state, record};

const HEADER_BYTES: usize = 4096;

fn segment(sequence: u64) -> String {
    format!("segment-{sequence:016x}")
}

fn segments(disk: &MemoryDisk) -> Vec<String> {
    let names = disk.list().expect("nothing fails");
    names.into_iter().filter(|name| name.starts_with("segment-")).collect()
}

fn append(data_bytes: usize) -> Op {
    Op::Append { back: 0, count: 2, data_bytes, next_term: false, vote: false }
}

fn open(disk: &MemoryDisk) -> Result<Contents, WalError> {
    Wal::open(disk.clone(), SMALL).map(|(_, recovered)| recovered.into())
}

fn pair(disk: &MemoryDisk) -> Pair<MemoryDisk> {
    Pair::open(disk.clone(), SMALL, Model::default()).unwrap_or_else(|(_, error)| panic!("{error}"))
}

/// Returns a disk with a cleanly closed log of three segments, and the contents of that log.
fn small_log() -> (MemoryDisk, Contents) {
    let disk = MemoryDisk::new();
    let mut pair = pair(&disk);
    for op in [
        append(900),
        Op::Sync,
        append(700),
        append(800),
        Op::Sync,
        append(1500),
        append(100),
        Op::HardState,
    ] {
        pair.apply(&op).expect("nothing fails");
    }
    pair.wal.close().expect("nothing fails");
    assert_eq!(segments(&disk).len(), 3);
    (disk, pair.model.now().clone())
}

/// The offset just after the last non-zero byte of a file: the end of its records, without trailing
/// zeros.
fn written_bytes(disk: &MemoryDisk, name: &str) -> usize {
    let content = disk.content(name).expect("the file is there");
    content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

#[test]
fn any_flipped_byte_of_a_closed_log_is_noticed() {
    let (disk, state) = small_log();
    let names = segments(&disk);
    let mut harmless = 0;
    for name in &names {
        let written = written_bytes(&disk, name);
        for offset in 0..written {
            let disk = disk.fork();
            disk.flip(name, offset, 1 << (offset % 8));
            match open(&disk) {
                Err(WalError::Corrupt { segment, .. }) => {
                    assert_eq!(segment.to_str(), Some(&name[..]));
                }
                Err(error) => panic!("byte {offset} of {name}: {error}"),
                // A flip in a segment's last record is harmless: that record only says that all
                // earlier records were synced, or that another segment follows, which is present.
                Ok(found) => {
                    assert_eq!(found, state, "byte {offset} of {name}");
                    assert!(offset >= written - 96, "byte {offset} of {name}");
                    harmless += 1;
                }
            }
        }
    }
    assert!(
        harmless <= 96 * names.len(),
        "only the bytes of the last records may change unnoticed: {harmless}"
    );
}

#[test]
fn a_flip_in_the_last_record_cannot_be_told_from_a_torn_write() {
    let disk = MemoryDisk::new();
    let mut pair = pair(&disk);
    pair.apply(&append(100)).expect("nothing fails");
    pair.apply(&Op::Sync).expect("nothing fails");
    let before = pair.model.now().clone();
    pair.apply(&append(100)).expect("nothing fails");
    pair.apply(&Op::Sync).expect("nothing fails");
    let last_byte = written_bytes(&disk, &segment(1)) - 1;
    let flipped = disk.fork();
    flipped.flip(&segment(1), last_byte, 0x10);
    let (_, recovered) = Wal::open(flipped, SMALL).expect("it looks like a torn tail");
    assert!(recovered.torn_tail.is_some());
    assert_eq!(Contents::from(recovered), before);
    // Once a later record proves it was synced, the same flip counts as corruption.
    pair.apply(&append(1)).expect("nothing fails");
    disk.flip(&segment(1), last_byte, 0x10);
    assert!(matches!(open(&disk), Err(WalError::Corrupt { .. })));
}

#[test]
fn any_flipped_byte_below_the_recorded_synced_offset_is_detected() {
    let disk = MemoryDisk::new();
    let mut pair = pair(&disk);
    for op in [
        append(900),
        Op::Sync,
        append(700),
        append(800),
        Op::Sync,
        append(100),
        Op::Sync,
        append(50),
    ] {
        pair.apply(&op).expect("nothing fails");
    }
    let name = segments(&disk).pop().expect("there is a segment");
    let vouched = pair.wal.vouched_bytes() as usize;
    disk.crash(Crash::Power, 7);
    assert!(vouched > HEADER_BYTES && vouched < written_bytes(&disk, &name));
    for offset in 0..vouched {
        let disk = disk.fork();
        disk.flip(&name, offset, 1 << (offset % 8));
        let refused = open(&disk).expect_err("a durable record vouches for it");
        assert!(matches!(refused, WalError::Corrupt { .. }), "{offset}");
    }
}

#[test]
fn opening_marks_all_recovered_records_as_synced() {
    let disk = MemoryDisk::new();
    let mut pair = pair(&disk);
    pair.apply(&append(100)).expect("nothing fails");
    disk.crash(Crash::Process, 0);
    let last_byte = written_bytes(&disk, &segment(1)) - 1;
    let (_, recovered) = Wal::open(disk.clone(), SMALL).expect("nothing is damaged");
    assert_eq!(Contents::from(recovered), *pair.model.now());
    disk.flip(&segment(1), last_byte, 1);
    assert!(matches!(open(&disk), Err(WalError::Corrupt { .. })));
}

#[test]
fn damage_is_reported_with_file_offset_and_what_to_do_and_changes_nothing() {
    let (disk, _) = small_log();
    disk.flip(&segment(2), HEADER_BYTES + 100, 1);
    let before: Vec<_> = segments(&disk).iter().map(|name| disk.content(name)).collect();
    let changes = disk.change_count();
    let text = open(&disk).expect_err("the log is damaged").to_string();
    assert!(text.starts_with("segment-0000000000000002 is damaged at byte 4096: "), "{text}");
    assert!(text.contains("remove the member from the cluster and add it as a new one"), "{text}");
    assert_eq!(disk.change_count(), changes);
    assert_eq!(segments(&disk).iter().map(|name| disk.content(name)).collect::<Vec<_>>(), before);
}

#[test]
fn damage_found_while_reading_is_reported() {
    let (disk, state) = small_log();
    let (wal, _) = Wal::open(disk.clone(), SMALL).expect("the log is sound");
    disk.flip(&segment(1), HEADER_BYTES + 96 + 96 + 20, 1);
    let error = wal.read(1, 1, 1000).expect_err("the entry is damaged");
    assert!(matches!(error, WalError::Corrupt { .. }));
    assert!(wal.read(state.last().index, state.last().index, 0).is_ok(), "the others are not");
}

#[test]
fn misdirected_write_is_not_accepted() {
    let (disk, _) = small_log();
    let name = segment(3);
    let written = written_bytes(&disk, &name).next_multiple_of(8);
    // Simulate a misdirected write: put a copy of the last record after the original.
    let last = disk.content(&name).expect("there")[written - 96..written].to_vec();
    let mut file = disk.open(&name).expect("there");
    file.write_at(written as u64, &last).expect("nothing fails");
    file.sync().expect("nothing fails");
    let misdirected = open(&disk).expect("the copy is ignored");
    assert_eq!(misdirected, small_log().1);
    // A segment under the name of another segment is corrupt, even if it is the only one.
    let (disk, _) = small_log();
    disk.rename(&segment(1), &segment(7)).expect("there");
    disk.remove(&segment(2)).expect("there");
    disk.remove(&segment(3)).expect("there");
    let text = open(&disk).expect_err("it is not segment 7").to_string();
    assert!(text.contains("it holds the header of segment 1"), "{text}");
    // The same holds for a copy of another segment.
    let (disk, _) = small_log();
    disk.place(&segment(2), &disk.content(&segment(1)).expect("there"));
    assert!(matches!(open(&disk), Err(WalError::Corrupt { .. })));
    // The same holds for a segment of another log that differs only in its salt.
    let other = MemoryDisk::new();
    let (wal, _) = Wal::open(other.clone(), Options { salt: 1, ..SMALL }).expect("nothing fails");
    wal.close().expect("nothing fails");
    let (disk, _) = small_log();
    disk.place(&segment(4), &other.content(&segment(1)).expect("there"));
    assert!(matches!(open(&disk), Err(WalError::Corrupt { .. })));
}

#[test]
fn a_segment_that_is_missing_or_shortened_is_noticed() {
    for (missing, is_noticed) in [(1, false), (2, true), (3, true)] {
        let (disk, _) = small_log();
        disk.remove(&segment(missing)).expect("there");
        // Without its oldest segment a log looks like a compacted log; the caller must compare it
        // with its checkpoint (docs/internals/design/storage.md).
        assert_eq!(open(&disk).is_err(), is_noticed, "segment {missing}");
    }
    for len in [0, 100, HEADER_BYTES, HEADER_BYTES + 1000] {
        let (disk, _) = small_log();
        let content = disk.content(&segment(3)).expect("there");
        disk.place(&segment(3), &content[..len]);
        assert!(matches!(open(&disk), Err(WalError::Corrupt { .. })), "{len} bytes left");
    }
}

fn update_header_checksum(segment: &mut [u8]) {
    let (covered, checksum) = segment[..HEADER_BYTES].split_last_chunk_mut().expect("a header");
    let salt = crc32c::crc32c(&SMALL.salt.to_le_bytes());
    *checksum = crc32c::crc32c_append(salt, covered).to_le_bytes();
}

#[test]
fn newer_format_version_is_rejected() {
    let (disk, _) = small_log();
    let mut content = disk.content(&segment(1)).expect("there");
    content[8] += 1;
    update_header_checksum(&mut content);
    disk.place(&segment(1), &content);
    let error = open(&disk).expect_err("nobody knows version 4");
    assert!(
        matches!(error, WalError::UnsupportedVersion { found: 4, supported: 3, .. }),
        "{error}"
    );
    assert!(
        error.to_string().contains("start the version of Tenure that wrote it, or a later one")
    );
}

#[test]
fn segment_header_with_impossible_fields_is_rejected() {
    let disk = MemoryDisk::new();
    drop(pair(&disk));
    let sound = disk.content(&segment(1)).expect("there")[..HEADER_BYTES].to_vec();
    let epoch = 40;
    let last_index = 56;
    let last_term = 64;
    for (field, value) in [(epoch, u64::MAX), (last_index, u64::MAX), (last_term, 1)] {
        let mut block = sound.clone();
        block[field..field + 8].copy_from_slice(&value.to_le_bytes());
        update_header_checksum(&mut block);
        block.resize(2 * HEADER_BYTES, 0);
        disk.place(&segment(1), &block);
        let error = open(&disk).expect_err("the checksum fits, but not the content");
        assert!(matches!(error, WalError::Corrupt { offset: 0, .. }), "byte {field}: {error}");
    }
}

/// Writes a one-segment log whose only entry has `data`, and returns the bytes after the segment
/// header.
fn records_of(options: Options, data: &[u8]) -> Vec<u8> {
    let disk = MemoryDisk::new();
    let (mut wal, _) = Wal::open(disk.clone(), options).expect("nothing fails");
    wal.append(Some(hard_state(1, 0)), &[record(1, 1, data.to_vec())]).expect("nothing fails");
    wal.sync().expect("nothing fails");
    wal.close().expect("nothing fails");
    disk.content(&segment(1)).expect("there")[HEADER_BYTES..].to_vec()
}

#[test]
fn a_value_cannot_pose_as_a_record() {
    // An attacker who knows the format and the salt can embed a forged record in a value, at an
    // aligned offset. The forged record claims that everything before it had been synced.
    let data_offset = 2 * 96 + 24;
    let forge = |options| {
        let padded = records_of(options, &[0; 400]);
        // The last record of such a log comes after 400 bytes of data. That record is the forgery,
        // to be embedded at the same offset in a longer value.
        let end = (data_offset + 400_usize).next_multiple_of(8);
        (end, padded[end..end + 96].to_vec())
    };
    let guess = Options { salt: 7, ..SMALL };
    for (forger, is_believed) in [(SMALL, true), (guess, false)] {
        let (end, forged) = forge(forger);
        let disk = MemoryDisk::new();
        let (mut wal, _) = Wal::open(disk.clone(), SMALL).expect("nothing fails");
        let mut data = vec![0; 800];
        data[end - data_offset..end - data_offset + 96].copy_from_slice(&forged);
        wal.append(Some(hard_state(1, 0)), &[record(1, 1, data)]).expect("nothing fails");
        // The write is torn: its first sector is never written.
        let mut first_sector = true;
        disk.crash_choosing(Crash::Power, &mut |bound| {
            if std::mem::take(&mut first_sector) { 0 } else { bound - 1 }
        });
        assert_eq!(open(&disk).is_err(), is_believed, "the salt is what keeps a forger out");
    }
}

#[test]
fn truncated_records_never_reappear() {
    let disk = MemoryDisk::new();
    let mut first = pair(&disk);
    for data_bytes in [100, 400, 400, 400] {
        first.apply(&append(data_bytes)).expect("nothing fails");
    }
    // The first of the four records is lost. The other three are intact on the disk, but truncated
    // by recovery.
    let mut place = 0;
    disk.crash_choosing(Crash::Power, &mut |bound| {
        place += 1;
        if place == 1 { 0 } else { bound - 1 }
    });
    let (mut wal, recovered) = Wal::open(disk.clone(), SMALL).expect("a torn tail");
    assert_eq!(recovered.entries.len(), 0);
    assert!(recovered.torn_tail.expect("three records are left").bytes_cut > 2500);
    // The same entries are written again, so that each record is at its old position.
    for entry in &first.model.now().entries[..2] {
        wal.append(Some(hard_state(1, 0)), std::slice::from_ref(entry)).expect("nothing fails");
        wal.sync().expect("nothing fails");
        disk.crash(Crash::Power, 1);
        let (reopened, recovered) = Wal::open(disk.clone(), SMALL).expect("nothing is damaged");
        assert_eq!(recovered.entries.last(), Some(entry));
        assert_eq!(recovered.torn_tail, None);
        wal = reopened;
    }
}

#[test]
fn stale_record_after_a_truncated_tail_is_not_recovered() {
    let disk = MemoryDisk::new();
    let (mut wal, _) = Wal::open(disk.clone(), SMALL).expect("nothing fails");
    wal.append(Some(hard_state(1, 0)), &[record(1, 1, vec![1; 1096])]).expect("nothing fails");
    wal.append(None, &[record(2, 1, vec![2; 100])]).expect("nothing fails");
    // The first record loses its first sector; the second record survives.
    let mut sector = 0;
    disk.crash_choosing(Crash::Power, &mut |bound| {
        sector += 1;
        if sector == 1 { 0 } else { bound - 1 }
    });
    let (mut wal, recovered) = Wal::open(disk.clone(), SMALL).expect("a torn tail");
    assert_eq!(recovered.entries.len(), 0);
    // Opening has written 96 bytes, so this record ends exactly where the stale second record
    // begins.
    let entry = record(1, 1, vec![1; 1000]);
    wal.append(Some(hard_state(1, 0)), std::slice::from_ref(&entry)).expect("nothing fails");
    drop(wal);
    disk.crash(Crash::Process, 0);
    let (_, recovered) = Wal::open(disk, SMALL).expect("the old record is no damage");
    assert_eq!(recovered.entries, [entry]);
}

#[test]
fn record_from_a_diverged_copy_of_the_log_is_detected() {
    // Two copies of one disk diverge. Each gets two records at the same offsets, with different
    // data.
    let disk = MemoryDisk::new();
    let (wal, _) = Wal::open(disk.clone(), SMALL).expect("nothing fails");
    drop(wal);
    disk.crash(Crash::Process, 0);
    let write = |disk: &MemoryDisk, byte: u8| {
        let (mut wal, _) = Wal::open(disk.clone(), SMALL).expect("nothing fails");
        wal.append(Some(hard_state(1, 0)), &[record(1, 1, vec![byte; 300])])
            .expect("nothing fails");
        wal.append(None, &[record(2, 1, vec![byte; 300])]).expect("nothing fails");
        disk.content(&segment(1)).expect("there")
    };
    let one = write(&disk.fork(), 1);
    let other = write(&disk.fork(), 2);
    // The first append follows the records of the two opens. Only the chain checksum in the record
    // after it shows that it was replaced.
    let first_record = HEADER_BYTES + 2 * 96..HEADER_BYTES + 2 * 96 + 424;
    let mut mixed = one.clone();
    mixed[first_record.clone()].copy_from_slice(&other[first_record]);
    assert!(mixed != one && mixed != other);
    disk.place(&segment(1), &mixed);
    let text = open(&disk).expect_err("the second does not follow the first").to_string();
    assert!(text.contains("the record does not continue the one before it"), "{text}");
}

#[test]
fn segment_from_a_diverged_copy_of_the_log_is_detected() {
    let write = |byte: u8| {
        let disk = MemoryDisk::new();
        let (mut wal, _) = Wal::open(disk.clone(), SMALL).expect("nothing fails");
        wal.append(Some(hard_state(1, 0)), &[record(1, 1, vec![byte; 3000])])
            .expect("nothing fails");
        wal.append(None, &[record(2, 1, vec![byte; 3000])]).expect("nothing fails");
        wal.close().expect("nothing fails");
        disk
    };
    let one = write(1);
    let other = write(2);
    one.place(&segment(2), &other.content(&segment(2)).expect("there"));
    let text = open(&one).expect_err("the second does not follow the first").to_string();
    assert!(text.contains("its header does not continue the segment before it"), "{text}");
}

/// Overwrites a range of a segment with `noise`, and checks that opening the log either fails or
/// recovers every entry. The newest entries may be lost only if the noise reaches into the log's
/// last record, because the damage then looks like a torn write.
fn scribble(which: usize, offset: usize, noise: &[u8]) -> Result<(), TestCaseError> {
    let (disk, state) = small_log();
    let name = &segments(&disk)[which];
    let last_record = written_bytes(&disk, name).next_multiple_of(8) - 96;
    let mut content = disk.content(name).expect("there");
    let end = content.len().min(offset + noise.len());
    content[offset..end].copy_from_slice(&noise[..end - offset]);
    disk.place(name, &content);
    let takes_the_witness = which == 2 && offset < last_record && end > last_record;
    if let Ok(found) = open(&disk)
        && found != state
    {
        prop_assert!(takes_the_witness, "entries were lost without a word");
        prop_assert!(
            state.entries.starts_with(&found.entries),
            "what is left are the oldest entries"
        );
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn random_corruption_causes_no_panic_or_silent_loss(
        which in 0..3usize,
        offset in 0..8192usize,
        noise in prop::collection::vec(any::<u8>(), 1..3000),
    ) {
        scribble(which, offset, &noise)?;
    }

    #[test]
    fn sectors_of_zeros_are_noticed(which in 0..3usize, sector in 0..16usize, count in 1..8usize) {
        scribble(which, sector * 512, &vec![0; count * 512])?;
    }

    #[test]
    fn segment_with_random_content_is_rejected(
        content in prop::collection::vec(any::<u8>(), 0..9000),
    ) {
        let disk = MemoryDisk::new();
        disk.place(&segment(1), &content);
        prop_assert!(open(&disk).is_err());
    }
}

#[test]
fn unrelated_files_are_ignored() {
    let (disk, state) = small_log();
    for name in [
        "lost+found",
        "segment-1",
        "segment-000000000000000G",
        "segment-ffffffffffffffff",
        "spare-x",
        "NOTES",
    ] {
        disk.place(name, b"keep me");
    }
    assert_eq!(open(&disk).expect("nothing of this is a segment"), state);
    assert_eq!(disk.content("NOTES").as_deref(), Some(&b"keep me"[..]));
}
