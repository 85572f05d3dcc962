//! The keys as they were at an old revision.
//!
//! A read first finds the generations that existed then, from the summaries in the trees.
//! Only for the keys that it returns does it go back through their versions.

use crate::Revision;
use crate::tables::keys::interval::Interval;
use crate::tables::keys::record::Record;
use crate::tables::keys::state::{Keys, merge_by_key};
use crate::tables::keys::tree::Existing;

impl Keys {
    /// Returns the MVCC records that were current at revision `main` for the keys in `interval`, in
    /// key order.
    pub(crate) fn iter_at<'a>(
        &'a self,
        interval: &Interval<'_>,
        main: i64,
    ) -> impl Iterator<Item = &'a Record> {
        assert!(main >= self.compact_revision, "no reads below the compact revision");
        self.iter_before(interval, Revision { main: main + 1, sub: 0 })
    }

    /// Like [`Self::iter_at`], but for the state just before the sub-revision `change`, which may
    /// be in the middle of a transaction.
    pub(crate) fn iter_before<'a>(
        &'a self,
        interval: &Interval<'_>,
        change: Revision,
    ) -> impl Iterator<Item = &'a Record> + use<'a> {
        let [live, dead, earlier] = self.generations_before(interval, change);
        merge_by_key(live, merge_by_key(dead, earlier))
            .filter_map(move |last| self.as_of(last, change))
    }

    /// Counts the keys in `interval` just before the sub-revision `change`.
    pub(crate) fn count_before(&self, interval: &Interval<'_>, change: Revision) -> usize {
        self.generations_before(interval, change).into_iter().map(Iterator::count).sum()
    }

    /// Counts the generations of the keys in `interval`, at any revision, in logarithmic time. A
    /// read at an old revision visits at most these.
    pub(crate) fn count_generations(&self, interval: &Interval<'_>) -> usize {
        self.live.count(interval) + self.dead.count(interval) + self.earlier.count(interval)
    }

    /// Returns the generations that existed just before `change`, from each of the three trees.
    fn generations_before<'a>(
        &'a self,
        interval: &Interval<'_>,
        change: Revision,
    ) -> [Existing<'a, impl Fn(&Record) -> bool + use<'a>>; 3] {
        let tie_break = move |last: &Record| self.spans_change(last, change);
        [
            self.live.existing(interval, change, tie_break),
            self.dead.existing(interval, change, tie_break),
            self.earlier.existing(interval, change, tie_break),
        ]
    }

    /// Whether the generation whose newest record is `last` existed just before `change`.
    fn spans_change(&self, last: &Record, change: Revision) -> bool {
        if last.is_tombstone() && last.revision() < change {
            return false;
        }
        // A create revision has no sub-revision, so the generation's first put may have to decide.
        last.create_revision() < change.main
            || std::iter::successors(Some(last), |it| self.find(it.previous()?.revision))
                .find(|record| record.version() == 1)
                .is_some_and(|first| first.revision() < change)
    }

    /// Walks back from `newest` through the versions of its key, and returns the latest version
    /// before the revision `change`, if any.
    fn as_of<'a>(&'a self, newest: &'a Record, change: Revision) -> Option<&'a Record> {
        let mut record = newest;
        while record.revision() >= change {
            let previous = record.previous()?;
            let farthest = previous.milestones.into_iter().find(|&milestone| milestone >= change);
            record = self.find(farthest.unwrap_or(previous.revision))?;
        }
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::ValueView;
    use crate::tables::keys::record::Change;

    /// Keys that are direct neighbours, or prefixes of each other.
    const KEYS: [&[u8]; 5] = [b"a", b"a\0", b"a\0\0", b"a\0\x01", b"a\x01"];

    fn write(keys: &mut Keys, revision: Revision, key: &[u8], deletes: bool) {
        let value = ValueView::Loaded(b"");
        let put =
            |create_revision, version| Change::Put { create_revision, version, lease: 0, value };
        let change = match keys.latest(key) {
            Some(_) if deletes => Change::Delete,
            Some(old) => put(old.create_revision(), old.version() + 1),
            None => put(revision.main, 1),
        };
        keys.append(Record::new(revision, key, change, keys.newest(key)));
    }

    /// The memory budget counts each tombstone once, so the index must not have a copy of it.
    #[test]
    fn earlier_generations_share_their_tombstones_with_the_history() {
        let mut keys = Keys::new();
        // Each key has enough generations to fill several inner nodes of the tree.
        for step in 0..6_000 {
            let revision = Revision { main: keys.revision() + 1, sub: 0 };
            write(&mut keys, revision, KEYS[step % 3], true);
            keys.advance_revision();
        }
        for (compact_revision, count) in [(2, 999), (3_002, 499), (5_990, 1)] {
            keys.compact(compact_revision).expect("the revision is there");
            crate::tables::keys::invariants::check(&keys);
            for key in &KEYS[..3] {
                assert_eq!(keys.earlier.count(&Interval::Point(key)), count);
            }
            for entry in keys.earlier.0.iter() {
                assert!(keys.find(entry.revision()).is_some_and(|it| it.is_same(entry)));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn every_past_state_is_read_as_it_was(
            transactions in prop::collection::vec(
                prop::collection::vec((0..KEYS.len(), prop::bool::weighted(0.3)), 1..6),
                10..80,
            ),
            [start, end] in prop::array::uniform2(prop::sample::select(&KEYS[..])),
            compact_revision in 0..10_i64,
        ) {
            let intervals = [Interval::Point(end), Interval::Span(start, end), Interval::From(end)];
            let mut keys = Keys::new();
            let mut states = BTreeMap::new();
            for changes in transactions {
                for (sub, (key, deletes)) in (0..).zip(changes) {
                    let revision = Revision { main: keys.revision() + 1, sub };
                    states.insert(revision, keys.clone());
                    write(&mut keys, revision, KEYS[key], deletes);
                }
                keys.advance_revision();
            }
            keys.compact(compact_revision).expect("the revision is there");
            for (&change, state) in states.iter().filter(|(it, _)| it.main > compact_revision) {
                for interval in &intervals {
                    let expected = state.iter_latest(interval);
                    prop_assert_eq!(keys.count_before(interval, change), expected.len());
                    prop_assert!(keys.iter_before(interval, change).eq(expected));
                }
            }
        }
    }
}
