//! Tombstones that compactions have dropped, remembered for the next part of a checkpoint.
//!
//! A compaction drops a delete when no read can see it any more. But a part of a checkpoint that
//! was written before the delete still contains the key, and a part that is written after the
//! compaction is applied on top of it:
//!
//! ```text
//!   put k          delete k       compact
//!   ──2──┤ part 1 ├────3──────────────┤ part 2: must say that k is gone
//! ```
//!
//! So part 2 must contain the delete, and the delete is remembered here until then. (A superseded
//! put need not be remembered: the part contains the later put.)
//!
//! This data is local to each member: it depends on when the member took its checkpoints. It is not
//! part of the state that members compare, nor of the state's hash. It may be discarded at any
//! time. Then a checkpoint part cannot begin as early. If it cannot begin at the end of the last
//! part, the next checkpoint is written completely.

use std::ops::Bound;

use bytes::Bytes;
use imbl::OrdMap;

use crate::Revision;

/// The number of compacted tombstones that may always be remembered. With many keys the limit is
/// higher: half the number of present keys.
const MIN_LIMIT: usize = 16;

/// The deletes that compactions have dropped, remembered so that the next incremental checkpoint
/// can contain them. A clone only increments a reference count.
#[derive(Debug, Clone)]
pub(crate) struct CompactedTombstones {
    complete_above: i64,
    deletes: OrdMap<Revision, Bytes>,
}

impl CompactedTombstones {
    /// Creates an empty set for a state in which no tombstone above `revision` has been dropped.
    pub(crate) fn complete_above(revision: i64) -> Self {
        Self { complete_above: revision, deletes: OrdMap::new() }
    }

    /// Remembers a delete that a compaction drops, unless it is so old that no future incremental
    /// checkpoint needs it.
    pub(crate) fn insert(&mut self, revision: Revision, key: &[u8]) {
        if revision.main > self.complete_above {
            self.deletes.insert(revision, Bytes::copy_from_slice(key));
        }
    }

    /// Discards all remembered tombstones if their number exceeds both `MIN_LIMIT` and half of
    /// `present_keys`: a full checkpoint then costs little more than writing the deletes.
    /// `compact_revision` is the state's current compact revision.
    pub(crate) fn limit(&mut self, present_keys: usize, compact_revision: i64) {
        if self.deletes.len() > MIN_LIMIT.max(present_keys / 2) {
            // The state itself still has the deletes from the compact revision on.
            self.forget_through(compact_revision - 1);
        }
    }

    /// Discards the tombstones up to `revision`. No future incremental checkpoint may then begin
    /// before that revision.
    pub(crate) fn forget_through(&mut self, revision: i64) {
        if revision > self.complete_above {
            self.complete_above = revision;
            let kept = self.after(revision).map(|(revision, key)| (*revision, key.clone()));
            self.deletes = kept.collect();
        }
    }

    /// Whether this set has all compacted deletes above the revision `since`, so that an
    /// incremental checkpoint can begin there.
    pub(crate) fn reaches_back_to(&self, since: i64, compact_revision: i64) -> bool {
        since >= self.complete_above.min(compact_revision - 1)
    }

    /// Returns the revisions and keys of the tombstones above `since`, in revision order.
    pub(crate) fn after(&self, since: i64) -> impl Iterator<Item = (&Revision, &Bytes)> {
        let start = Revision { main: since, sub: u32::MAX };
        self.deletes.range((Bound::Excluded(start), Bound::Unbounded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete(main: i64) -> Revision {
        Revision { main, sub: 0 }
    }

    fn revisions(tombstones: &CompactedTombstones, since: i64) -> Vec<i64> {
        tombstones.after(since).map(|(revision, _)| revision.main).collect()
    }

    fn with_deletes(mains: std::ops::Range<i64>) -> CompactedTombstones {
        let mut tombstones = CompactedTombstones::complete_above(-2);
        for main in mains {
            tombstones.insert(delete(main), &Bytes::from_static(b"k"));
        }
        tombstones
    }

    #[test]
    fn forgotten_tombstones_are_not_reported_as_covered() {
        let mut tombstones = with_deletes(5..10);
        assert!(tombstones.reaches_back_to(-1, 20));
        tombstones.forget_through(6);
        assert!(tombstones.reaches_back_to(6, 20) && !tombstones.reaches_back_to(5, 20));
        assert_eq!(revisions(&tombstones, 0), [7, 8, 9]);
        assert_eq!(revisions(&tombstones, 8), [9]);
        tombstones.insert(delete(4), &Bytes::from_static(b"k"));
        assert_eq!(revisions(&tombstones, 0), [7, 8, 9], "nobody reaches back to it");
        assert!(
            tombstones.reaches_back_to(3, 4),
            "deletes from the compact revision on are in the state"
        );
    }

    #[test]
    fn tombstone_count_is_bounded_by_key_count() {
        let mut tombstones = with_deletes(0..16);
        tombstones.limit(0, 20);
        assert_eq!(tombstones.deletes.len(), 16, "a few are always kept");
        let mut tombstones = with_deletes(0..101);
        tombstones.limit(202, 150);
        assert_eq!(tombstones.deletes.len(), 101);
        tombstones.limit(201, 150);
        assert_eq!(tombstones.deletes.len(), 0);
        assert!(tombstones.reaches_back_to(149, 200) && !tombstones.reaches_back_to(148, 200));
    }
}
