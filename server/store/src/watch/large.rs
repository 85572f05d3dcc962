//! A revision with many changes, which all watches share.
//!
//! A list of events for each watch would cost the product of two numbers that clients choose: 2,000
//! watches of a prefix with 300,000 keys are 600 million pairs. Here a watch has only a view of the
//! revision, and its events are created while they are sent.

use std::ops::Range;
use std::sync::Arc;

use super::intervals::KeyRange;
use super::{Changes, WatchFilter};
use crate::Values;
use crate::tables::keys::record::Record;

/// The changes of one large revision, indexed by key and shared by all watches.
#[derive(Debug)]
pub(super) struct LargeRevision {
    records: Vec<Record>,
    /// For each change, the put that it superseded; empty if no watch wants `prev_kv`.
    previous: Vec<Option<Record>>,
    /// The indexes in `records` of the puts, and of the deletes, each sorted by key.
    by_key: [Vec<u32>; 2],
    /// Whether `records` itself is sorted by key, as after a range delete.
    is_sorted: bool,
    /// The storage from which large values, such as those in files, are fetched. Left empty if this
    /// revision's events have no such value, because a clone of the storage keeps memory and files
    /// alive.
    values: Values,
    bytes: usize,
}

impl LargeRevision {
    pub(super) fn new(changes: &Changes, revision: i64, with_previous: bool) -> LargeRevision {
        let records =
            changes.from(revision).take_while(|record| record.revision().main == revision);
        let records: Vec<Record> = records.cloned().collect();
        let previous: Vec<_> = if with_previous {
            records.iter().map(|record| changes.previous(record)).collect()
        } else {
            Vec::new()
        };
        let is_sorted = records.is_sorted_by_key(Record::key);
        let by_key = [false, true].map(|is_delete| {
            let of_kind = |&position: &u32| records[position as usize].is_tombstone() == is_delete;
            let mut positions: Vec<u32> = (0..records.len() as u32).filter(of_kind).collect();
            if !is_sorted {
                positions.sort_by_key(|&position| records[position as usize].key());
            }
            positions
        });
        let all = || records.iter().chain(previous.iter().flatten());
        let needs_values = all().any(|record| record.reference().is_some());
        let values = if needs_values { changes.values.clone() } else { Values::default() };
        let bytes =
            (all().map(Record::resident_bytes).sum::<u64>() + values.unsaved_bytes()) as usize;
        LargeRevision { records, previous, by_key, is_sorted, values, bytes }
    }

    /// The number of changes.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn has_previous(&self) -> bool {
        !self.previous.is_empty()
    }

    /// Returns the view of this revision for a watch with this range and filter; `None` if no
    /// change matches.
    pub(super) fn view(
        self: &Arc<Self>,
        range: &KeyRange,
        filter: WatchFilter,
        prev_kv: bool,
    ) -> Option<View> {
        let key = |&position: &u32| self.records[position as usize].key();
        let wanted = self
            .by_key
            .iter()
            .zip([!filter.no_put, !filter.no_delete])
            .filter(|(_, is_wanted)| *is_wanted);
        let spans = wanted.filter_map(|(positions, _)| {
            let from =
                &positions[positions.partition_point(|position| key(position) < range.start())..];
            let found = &from[..from.partition_point(|position| range.contains(key(position)))];
            let first = *found.first()? as usize;
            let last = *found.last()? as usize;
            Some(if self.is_sorted || first == last {
                first..last + 1
            } else {
                0..self.records.len()
            })
        });
        let span = spans.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))?;
        Some(View { revision: self.clone(), span, range: range.clone(), filter, prev_kv })
    }
}

/// One watch's view of a revision with many changes, which all watches share: the changes that
/// match the watch's range and filter.
#[derive(Clone, Debug)]
pub(super) struct View {
    revision: Arc<LargeRevision>,
    /// The range of indexes into the revision's changes that contains all changes for this watch,
    /// and perhaps others.
    span: Range<usize>,
    range: KeyRange,
    filter: WatchFilter,
    prev_kv: bool,
}

impl View {
    /// Returns each matching change with its index, and with the superseded put if the watch wants
    /// it.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &Record, Option<&Record>)> {
        let LargeRevision { records, previous, .. } = &*self.revision;
        let all = self.span.clone().zip(&records[self.span.clone()]);
        all.filter(|(_, record)| self.filter.wants(record) && self.range.contains(record.key()))
            .map(|(position, record)| {
                let superseded = if self.prev_kv {
                    previous.get(position).and_then(Option::as_ref)
                } else {
                    None
                };
                (position, record, superseded)
            })
    }

    pub(super) fn values(&self) -> &Values {
        &self.revision.values
    }

    /// Splits this watch's events at `position`, an index into the revision's changes: keeps the
    /// earlier events, and returns the rest.
    pub(super) fn split_off(&mut self, position: usize) -> View {
        let rest = View { span: position..self.span.end, ..self.clone() };
        self.span.end = position;
        rest
    }

    /// The size of all changes of the revision, in bytes. The view keeps all of them in memory,
    /// even those that its watch does not match.
    pub(super) fn kept_bytes(&self) -> usize {
        self.revision.bytes
    }

    /// The number of views, including this one, that now share the same copy of the revision's
    /// changes.
    pub(super) fn holders(&self) -> usize {
        Arc::strong_count(&self.revision)
    }
}
