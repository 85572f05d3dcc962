//! Revisions: the order of all changes of keys.

/// The position of a change in the order of all changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The revision as clients see it: one for each command that changes anything.
    pub main: i64,
    /// The position of the change within its command.
    pub sub: u32,
}

/// A position in the history of the whole state, after which a part of a checkpoint begins. The
/// default is before everything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The revision of the keys.
    pub revision: i64,
    /// The zxid of the znodes.
    pub zxid: i64,
}

/// After a revision, and before all znodes.
impl From<i64> for Cursor {
    fn from(revision: i64) -> Cursor {
        Cursor { revision, zxid: 0 }
    }
}

/// The two never decrease, so their concatenation does not either.
impl From<Cursor> for u128 {
    fn from(cursor: Cursor) -> u128 {
        (cursor.revision as u128) << 64 | cursor.zxid as u128
    }
}

impl Cursor {
    /// The cursor that was converted to this number.
    pub fn from_bits(bits: u128) -> Cursor {
        Cursor { revision: (bits >> 64) as i64, zxid: bits as i64 }
    }
}
