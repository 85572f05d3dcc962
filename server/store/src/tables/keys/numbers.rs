//! The small numbers of a record, in few bytes.
//!
//! Each is a varint, and zeros at the end are left out. Together they take about 18 bytes instead
//! of 72, and four for the first put of a key (ADR 26). These bytes never leave the memory of the
//! process.

use crate::wire::put_varint;

/// Their order: those that are read most come first, and those that are usually 0 last.
#[derive(Clone, Copy)]
pub(super) enum Number {
    KeyBytes,
    Main,
    Sub,
    /// The version with its lowest bit flipped: 0 for the first put, 1 for a tombstone.
    Version,
    /// How many revisions earlier the key was created.
    SinceCreation,
    /// How many revisions earlier its previous change was, plus one; 0 if none is known.
    SincePrevious,
    PreviousBytes,
    ChangesBefore,
    /// How many revisions before the previous change its milestone is.
    SinceMilestone,
    PreviousSub,
    MilestoneSub,
    Lease,
}

/// All numbers of a record.
#[derive(Clone, Copy, Default)]
pub(super) struct Numbers([u64; Number::Lease as usize + 1]);

impl Numbers {
    /// The most bytes that they take: six of them have 64 bits, and the other six at most 35.
    pub(super) const MAX_BYTES: usize = 6 * 10 + 6 * 5;

    pub(super) fn decode(mut bytes: &[u8]) -> Numbers {
        Numbers(std::array::from_fn(|_| take(&mut bytes)))
    }

    /// Any number of zeros may follow these bytes.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let count = self.0.iter().rposition(|&number| number != 0).map_or(0, |last| last + 1);
        self.0[..count].iter().for_each(|&number| put_varint(number, out));
    }

    pub(super) fn get(&self, number: Number) -> u64 {
        self.0[number as usize]
    }

    pub(super) fn set(&mut self, number: Number, value: u64) {
        self.0[number as usize] = value;
    }
}

impl Number {
    /// Decodes no further than to this one.
    #[inline]
    pub(super) fn read(self, mut bytes: &[u8]) -> u64 {
        // Each number takes a byte at least, and most records end early.
        if bytes.len() <= self as usize {
            return 0;
        }
        for _ in 0..self as usize {
            take(&mut bytes);
        }
        take(&mut bytes)
    }
}

/// The next number; 0 at the end.
#[inline]
fn take(bytes: &mut &[u8]) -> u64 {
    let mut value = 0;
    let mut shift = 0;
    while let Some(&byte) = bytes.split_off_first() {
        value |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    value
}
