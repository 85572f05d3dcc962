//! Revisions: the order of all changes of keys.

/// The position of a change in the order of all changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The revision that clients see. Each command that changes keys increments it.
    pub main: i64,
    /// The position of the change within its main revision, from 0.
    pub sub: u32,
}

/// A position in the history of the whole state: a revision for the keys, and a zxid for the
/// znodes. An incremental part of a checkpoint has the changes after such a position. The default
/// cursor precedes all changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The revision of the key-value store.
    pub revision: i64,
    /// The zxid of the tree of znodes.
    pub zxid: i64,
}

/// Converts a revision to a cursor with the zxid 0, which precedes all changes of znodes.
impl From<i64> for Cursor {
    fn from(revision: i64) -> Cursor {
        Cursor { revision, zxid: 0 }
    }
}

/// Packs the revision into the upper half and the zxid into the lower half. Neither ever decreases,
/// so the packed number does not decrease either.
impl From<Cursor> for u128 {
    fn from(cursor: Cursor) -> u128 {
        (cursor.revision as u128) << 64 | cursor.zxid as u128
    }
}

impl Cursor {
    /// Unpacks a cursor; the inverse of the conversion to `u128`.
    pub fn from_bits(bits: u128) -> Cursor {
        Cursor { revision: (bits >> 64) as i64, zxid: bits as i64 }
    }
}
