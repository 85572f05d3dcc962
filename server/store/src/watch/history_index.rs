//! An index of the history by key, with which a watch that is behind skips the changes of other
//! keys.
//!
//! The history is divided into aligned segments of revisions, of a few lengths. A segment is sorted
//! by key when a watch first needs it, and then serves all streams. So writes do not pay for the
//! index, and a watch pays for a binary search in each segment instead of for each change.

use std::collections::BTreeMap;

use super::intervals::KeyRange;
use super::{Changes, WatchBounds};
use crate::tables::keys::read::sorting::by_key;
use crate::tables::keys::record::Record;

/// The maximum number of changes in a segment. Sorting more would delay the other watches.
const MAX_SEGMENT_CHANGES: usize = 1 << 17;

/// The segments that watches have needed, by their first and last revision. Each has its changes in
/// key order, or `None` if there are too many.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryIndex(BTreeMap<(i64, i64), Option<Vec<Record>>>);

/// The result of a lookup in the index.
pub(super) struct Candidates {
    /// The revisions that have changed one of the keys, ascending.
    pub(super) revisions: Vec<i64>,
    /// The last revision that the lookup covers.
    pub(super) until: i64,
}

impl HistoryIndex {
    /// Finds the changes of `ranges` in a limited stretch of the history, from the revision `from`
    /// on. Returns `None` if a scan is better: the revision is recent, or most changes match.
    pub(super) fn lookup(
        &mut self,
        changes: &Changes,
        ranges: &[&KeyRange],
        from: i64,
        bounds: &WatchBounds,
    ) -> Option<Candidates> {
        let mut revisions = Vec::new();
        let mut next = from;
        let mut work = 0;
        while work < bounds.pass_records
            && let Some((last, sorted)) = self.segment_at(changes, next, bounds, &mut work)
            && ranges.len() <= sorted.len()
        {
            let matches: Vec<_> = ranges.iter().map(|range| within(sorted, range)).collect();
            let count: usize = matches.iter().map(|records| records.len()).sum();
            if count > bounds.pass_records.min(sorted.len() / 2) {
                break;
            }
            let found = matches.into_iter().flatten().map(|record| record.revision().main);
            revisions.extend(found.filter(|&revision| revision >= next));
            work += ranges.len() + count;
            next = last + 1;
        }
        revisions.sort_unstable();
        revisions.dedup();
        (next > from).then(|| Candidates { revisions, until: next - 1 })
    }

    /// Returns the last revision and the sorted changes of the longest complete segment that has
    /// `revision`. Adds the number of changes that it had to sort to `work`.
    fn segment_at(
        &mut self,
        changes: &Changes,
        revision: i64,
        bounds: &WatchBounds,
        work: &mut usize,
    ) -> Option<(i64, &[Record])> {
        let spans = bounds.segment_revisions.map(|length| {
            let first = revision - revision % length;
            (first, first.saturating_add(length - 1))
        });
        let mut complete = spans.into_iter().filter(|&(_, last)| last < changes.revision());
        let (first, last) = complete.find(|&(first, last)| {
            let build = || {
                let records = changes.between(first, last).take(MAX_SEGMENT_CHANGES + 1);
                let records: Vec<Record> = records.cloned().collect();
                *work += records.len();
                (records.len() <= MAX_SEGMENT_CHANGES)
                    .then(|| by_key(&records).map(|at| records[at].clone()).collect())
            };
            self.0.entry((first, last)).or_insert_with(build).is_some()
        })?;
        Some((last, self.0[&(first, last)].as_deref()?))
    }

    /// Drops the segments that begin before `revision`, which would keep compacted records alive.
    pub(super) fn drop_below(&mut self, revision: i64) {
        self.0 = self.0.split_off(&(revision, 0));
    }
}

/// Returns the part of `sorted` whose keys are in `range`.
fn within<'a>(sorted: &'a [Record], range: &KeyRange) -> &'a [Record] {
    // The two ends are in the CPU's cache, while each step of a search is a cache miss.
    let (Some(first), Some(last)) = (sorted.first(), sorted.last()) else { return &[] };
    let is_below = range.start() <= first.key() && !range.contains(first.key());
    if is_below || last.key() < range.start() {
        return &[];
    }
    let rest = &sorted[sorted.partition_point(|record| record.key() < range.start())..];
    let is_inside = |record: &Record| range.contains(record.key());
    // Most segments have no match, and need no second search.
    if rest.first().is_some_and(is_inside) { &rest[..rest.partition_point(is_inside)] } else { &[] }
}
