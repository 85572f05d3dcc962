//! The invariants of the keys, computed from scratch.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::interval::Interval;
use super::record::Record;
use super::state::Keys;
use super::totals::Totals;
use crate::Revision;

/// Panics with a message if `keys` violates an invariant. Takes time in proportion to the table.
pub(crate) fn check(keys: &Keys) {
    check_counters(keys);
    keys.live.check_invariants();
    keys.dead.check_invariants();
    keys.earlier.check_invariants();
    check_live(keys);
    check_dead(keys);
    check_earlier(keys);
    check_bases(keys);
    check_totals(keys);
    check_leased(keys);
}

/// Checks that `leased` contains exactly the present keys that are attached to a lease.
fn check_leased(keys: &Keys) {
    let of =
        |record: &Record| record.lease().map(|lease| (lease, Bytes::copy_from_slice(record.key())));
    let expected: imbl::OrdSet<_> = keys.iter_latest(&Interval::From(b"")).filter_map(of).collect();
    assert!(expected == keys.leased, "the keys of each lease are those attached to it");
}

fn check_counters(keys: &Keys) {
    assert!(keys.revision() >= 1, "an empty store is at revision 1");
    let compact_revision = keys.compact_revision();
    assert!((-1..=keys.revision()).contains(&compact_revision), "-1 ≤ compact revision ≤ revision");
}

fn check_live(keys: &Keys) {
    for record in keys.iter_latest(&Interval::From(b"")) {
        assert!(!record.is_tombstone(), "a present key's newest record is a put");
        assert!(
            record.revision().main <= keys.revision(),
            "no record lies above the latest revision"
        );
        let kv = record.key_value(&keys.values).expect("a put has a pair");
        assert!(
            (2..=kv.mod_revision).contains(&kv.create_revision),
            "1 < create revision ≤ mod revision"
        );
        assert!(kv.version >= 1, "a version counts the put that created the key");
    }
}

fn check_dead(keys: &Keys) {
    for tombstone in keys.dead.iter() {
        assert!(tombstone.is_tombstone(), "a deleted key's newest record is a tombstone");
        assert!(
            tombstone.revision().main >= keys.compact_revision(),
            "no tombstone below the compact revision"
        );
        assert!(keys.latest(tombstone.key()).is_none(), "a key is present or deleted");
    }
}

/// Checks that `keys.earlier` has exactly the tombstones that their keys have outlived.
fn check_earlier(keys: &Keys) {
    let is_earlier = |record: &&Record| {
        record.is_tombstone() && keys.newest(record.key()).is_some_and(|it| !it.is_same(record))
    };
    let mut expected: Vec<_> = keys.changes_from(0).filter(is_earlier).collect();
    expected.sort_by_key(|&record| record.key());
    let span = |record: &Record| (record.create_revision(), record.revision());
    let entries = keys.earlier.0.iter();
    assert!(entries.map(span).eq(expected.into_iter().map(span)), "all generations are indexed");
}

/// Checks that `keys.bases` contains exactly the superseded puts that reads at the compact revision
/// need.
fn check_bases(keys: &Keys) {
    let compact_revision = keys.compact_revision();
    let mut needed = BTreeSet::new();
    for record in keys.iter_at(&Interval::From(b""), compact_revision.max(1)) {
        let is_latest =
            keys.latest(record.key()).is_some_and(|latest| latest.revision() == record.revision());
        if record.revision().main < compact_revision && !is_latest {
            needed.insert(record.revision());
        }
    }
    let bases: BTreeSet<Revision> = keys.bases.values().map(Record::revision).collect();
    assert!(
        bases == needed,
        "a base is kept for each key changed since the compaction, and only then"
    );
}

fn check_totals(keys: &Keys) {
    let is_superseded = |record: &&Record| {
        keys.latest(record.key()).is_none_or(|latest| latest.revision() != record.revision())
    };
    let history = || keys.changes_from(keys.compact_revision());
    let superseded = keys.bases.values().chain(history().filter(is_superseded));
    let totals = Totals::from_scratch(&keys.live, keys.bases.values(), history(), superseded);
    assert!(
        totals == keys.totals,
        "the totals are those of the records: {totals:?} {:?}",
        keys.totals
    );
}
