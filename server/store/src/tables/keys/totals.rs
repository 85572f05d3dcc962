//! Sums over the records of the table of the keys: hashes and sizes.

use super::history::Released;
use super::record::{Record, ValueBytes};
use super::tree::Tree;

/// The running totals of the hashes and sizes of all stored versions of keys, updated with every
/// change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(super) live_hash: u64,
    pub(super) bases_hash: u64,
    /// The sum of the hashes of all changes of keys from the compact revision on.
    pub(super) history_hash: u64,
    pub(super) live_bytes: u64,
    pub(super) live_key_bytes: u64,
    /// The total size of the tombstones and the superseded puts, in bytes.
    pub(super) superseded_bytes: u64,
    /// The number of tombstones and superseded puts.
    pub(super) superseded_records: u64,
    /// The total sizes of the values, current and superseded, that are in files or may be moved
    /// there.
    pub(super) values: ValueBytes,
}

impl Totals {
    pub(super) fn add_live(&mut self, record: &Record) {
        self.live_bytes += record.size_bytes();
        self.live_key_bytes += record.key().len() as u64;
        self.values.add(record.value_bytes());
        self.live_hash = self.live_hash.wrapping_add(record.hash());
    }

    /// Subtracts a put that is no longer current from the totals of the present keys. Its value is
    /// still counted in `values` until it is compacted.
    pub(super) fn remove_live(&mut self, record: &Record) {
        self.live_bytes -= record.size_bytes();
        self.live_key_bytes -= record.key().len() as u64;
        self.live_hash = self.live_hash.wrapping_sub(record.hash());
    }

    pub(super) fn add_superseded(&mut self, record: &Record) {
        self.superseded_bytes += record.size_bytes();
        self.superseded_records += 1;
    }

    pub(super) fn subtract(&mut self, released: Released) {
        self.history_hash = self.history_hash.wrapping_sub(released.history_hash);
        self.superseded_bytes -= released.superseded_bytes;
        self.superseded_records -= released.superseded_records;
        self.values.subtract(released.values);
    }
}

impl Totals {
    /// Recomputes the hash and size totals from all stored versions of keys. `superseded` yields
    /// the tombstones and the puts that are no longer current.
    pub(super) fn from_scratch<'a>(
        live: &'a Tree,
        bases: impl Iterator<Item = &'a Record>,
        history: impl Iterator<Item = &'a Record>,
        superseded: impl Iterator<Item = &'a Record>,
    ) -> Self {
        let superseded: Vec<_> = superseded.collect();
        let mut values = ValueBytes::default();
        live.iter()
            .chain(superseded.iter().copied())
            .for_each(|record| values.add(record.value_bytes()));
        Self {
            values,
            live_hash: hash_sum(live.iter()),
            bases_hash: hash_sum(bases),
            history_hash: hash_sum(history),
            live_bytes: live.iter().map(Record::size_bytes).sum(),
            live_key_bytes: live.iter().map(|record| record.key().len() as u64).sum(),
            superseded_records: superseded.len() as u64,
            superseded_bytes: superseded.into_iter().map(Record::size_bytes).sum(),
        }
    }
}

fn hash_sum<'a>(records: impl Iterator<Item = &'a Record>) -> u64 {
    records.fold(0, |sum, record| sum.wrapping_add(record.hash_from_scratch()))
}
