//! Fuzzes the reader of checkpoints, which members send to each other.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use tenure_fuzz::{edited, store};
use tenure_store::checkpoint::{Reader, Writer};

const HEAD_BYTES: usize = 9;

/// The blocks of a valid checkpoint, without their checksums. Each block consists of its kind, its
/// length (2 bytes) and its payload.
static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut bytes = Vec::new();
    for block in Writer::new(store().snapshot()) {
        bytes.extend_from_slice(&block[..3]);
        bytes.extend_from_slice(&block[HEAD_BYTES..]);
    }
    bytes
});

/// Builds a checkpoint with correct checksums from a sequence of blocks, each of which is a kind, a
/// length (2 bytes) and a payload.
fn sealed(mut bytes: &[u8]) -> Vec<u8> {
    let mut checkpoint = Vec::new();
    let mut number = 0_u64;
    while let [kind, low, high, rest @ ..] = bytes {
        let length = rest.len().min(usize::from(u16::from_le_bytes([*low, *high])));
        let (payload, rest) = rest.split_at(length);
        let mut payload = payload.to_vec();
        // A footer ends with the checksum of the blocks before it.
        if let (3, Some(place)) = (*kind, payload.len().checked_sub(4)) {
            payload[place..].copy_from_slice(&crc32c::crc32c(&checkpoint).to_le_bytes());
        }
        let length = (length as u32).to_le_bytes();
        let covered = [&number.to_le_bytes()[..], &[*kind], &length, &payload].concat();
        let checksum = crc32c::crc32c(&covered).to_le_bytes();
        checkpoint.extend([&[*kind][..], &length, &checksum, &payload].concat());
        (bytes, number) = (rest, number + 1);
    }
    checkpoint
}

fuzz_target!(|edits: &[u8]| {
    let mut reader = Reader::new();
    if reader.push(&sealed(&edited(&VALID, edits))).is_err() {
        return;
    }
    if let Ok(store) = reader.finish() {
        store.check_invariants();
    }
});
