//! The compact in-memory encoding of an MVCC record's integer fields.
//!
//! Each field is a varint, and trailing zeros are omitted. Together the fields take about 18 bytes
//! instead of 72, and four for the first put of a key. These bytes never leave the memory of the
//! process.

use crate::wire::put_varint;

/// An integer field of an MVCC record, in encoding order: the most frequently read fields come
/// first, and the fields that are usually 0 last.
#[derive(Clone, Copy)]
pub(super) enum Number {
    /// The length of the key; or that of the value, if the key is shared with other records.
    Length,
    Main,
    Sub,
    /// The key's version with its lowest bit flipped: 0 for the first put, 1 for a tombstone.
    Version,
    /// The MVCC record's main revision minus the key's create revision.
    SinceCreation,
    Lease,
    /// The distance in revisions to the key's previous change, plus one; 0 if no previous change is
    /// known.
    SincePrevious,
    PreviousBytes,
    ChangesBefore,
    /// The distance in revisions from the key's previous change back to the latest milestone. Every
    /// 128th change of a key is a milestone, to which reads at old revisions can skip.
    SinceMilestone,
    /// The same distance to the latest minor milestone, which is every eighth change.
    SinceMinorMilestone,
    PreviousSub,
    MilestoneSub,
    MinorMilestoneSub,
}

/// The decoded integer fields of an MVCC record.
#[derive(Clone, Copy, Default)]
pub(super) struct Numbers([u64; Number::MinorMilestoneSub as usize + 1]);

impl Numbers {
    /// The maximum encoded size: seven fields have 64 bits, and the other seven at most 35.
    pub(super) const MAX_BYTES: usize = 7 * 10 + 7 * 5;

    pub(super) fn decode(bytes: &[u8]) -> Numbers {
        Numbers(leading(bytes))
    }

    /// Appends the fields to `out` as varints, and omits trailing fields that are 0. The caller may
    /// pad the result with zero bytes, which decode as such fields.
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
    /// Decodes this field from an MVCC record's encoded fields, without decoding the fields after
    /// it.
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

/// Decodes the first `N` fields in one pass, in the order of [`Number`].
#[inline]
pub(super) fn leading<const N: usize>(mut bytes: &[u8]) -> [u64; N] {
    std::array::from_fn(|_| take(&mut bytes))
}

/// Decodes the next varint and advances `bytes`; returns 0 if `bytes` is empty.
#[inline]
fn take(bytes: &mut &[u8]) -> u64 {
    // Most fields fit in one byte.
    if let [byte @ ..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return u64::from(*byte);
    }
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
