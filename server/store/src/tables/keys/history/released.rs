//! The amounts that a compaction subtracts from the totals of the keys.

use crate::tables::keys::record::{Record, ValueBytes};

/// The part of the table's totals that dropping some MVCC records releases.
///
/// A put is counted as released with its successor, and not with itself: until a compaction passes
/// the successor, reads still need the put. So the amounts of a record never change, and can be
/// added up when the record is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Released {
    pub(crate) history_hash: u64,
    pub(crate) superseded_bytes: u64,
    pub(crate) superseded_records: u64,
    pub(crate) values: ValueBytes,
}

impl Released {
    /// The amounts of a record that leaves the history.
    pub(crate) fn of(record: &Record) -> Released {
        let is_tombstone = record.is_tombstone();
        Released {
            history_hash: record.hash(),
            superseded_bytes: if is_tombstone { record.size_bytes() } else { 0 },
            superseded_records: is_tombstone.into(),
            values: ValueBytes::default(),
        }
    }

    /// The amounts of the put that `record` has superseded, if there is one.
    pub(crate) fn of_predecessor(record: &Record) -> Released {
        let (superseded_bytes, values) = record.predecessor_bytes();
        let superseded_records = u64::from(superseded_bytes > 0);
        Released { history_hash: 0, superseded_bytes, superseded_records, values }
    }

    /// The sum of [`Self::of`] and [`Self::of_predecessor`].
    pub(crate) fn with_predecessor(record: &Record) -> Released {
        let mut sum = Released::of(record);
        sum.add(Released::of_predecessor(record));
        sum
    }

    pub(crate) fn add(&mut self, other: Released) {
        self.history_hash = self.history_hash.wrapping_add(other.history_hash);
        self.superseded_bytes += other.superseded_bytes;
        self.superseded_records += other.superseded_records;
        self.values.add(other.values);
    }

    pub(crate) fn subtract(&mut self, other: Released) {
        self.history_hash = self.history_hash.wrapping_sub(other.history_hash);
        self.superseded_bytes -= other.superseded_bytes;
        self.superseded_records -= other.superseded_records;
        self.values.subtract(other.values);
    }
}
