//! Sorts many MVCC records by key, with few cache misses.
//!
//! Each key is in an allocation of its own. So each pass reads every key once, and then sorts by
//! eight of its bytes: those after the prefix that all keys share. Only keys that are equal so far
//! need another pass.

use crate::tables::keys::record::Record;
use crate::tables::keys::tree::{common_bytes, head};

/// The number of keys up to which a sort compares whole keys, instead of sorting by eight bytes at
/// a time.
const MAX_DIRECT_SORT_KEYS: usize = 16;
/// The maximum number of sorting passes, each of which sorts by eight more bytes of the keys. Keys
/// that are still tied are then compared whole.
const MAX_PASSES: u32 = 16;

/// A sort entry: eight bytes of a key, and the index of its MVCC record. The index breaks ties,
/// which makes the sort stable.
type Entry = (u64, u32);

/// Returns the indexes of `records`, sorted by key. Records with the same key keep their order.
pub(crate) fn by_key(records: &[Record]) -> impl Iterator<Item = usize> + use<> {
    let count = u32::try_from(records.len()).expect("so many records fit into no memory");
    let mut entries: Vec<Entry> = (0..count).map(|place| (0, place)).collect();
    sort(records, &mut entries, MAX_PASSES);
    entries.into_iter().map(|(_, place)| place as usize)
}

fn sort(records: &[Record], entries: &mut [Entry], passes: u32) {
    let key = |place: u32| records[place as usize].key();
    let Some(&(_, first)) = entries.first() else { return };
    if entries.len() <= MAX_DIRECT_SORT_KEYS || passes == 0 {
        entries.sort_unstable_by(|&(_, one), &(_, other)| {
            key(one).cmp(key(other)).then(one.cmp(&other))
        });
        return;
    }
    let first = key(first);
    let shared = entries
        .iter()
        .fold(first.len(), |shared, &(_, place)| common_bytes(&first[..shared], key(place)));
    if shared == first.len() && entries.iter().all(|&(_, place)| key(place).len() == shared) {
        // All entries have the same key, and are already in index order.
        return;
    }
    for (eight, place) in &mut *entries {
        *eight = head(&key(*place)[shared..]);
    }
    entries.sort_unstable();
    for alike in entries.chunk_by_mut(|(one, _), (other, _)| one == other) {
        if alike.len() > 1 {
            sort(records, alike, passes - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Revision;
    use crate::tables::keys::record::Change;

    fn keys() -> impl Strategy<Value = Vec<Vec<u8>>> {
        let short = proptest::collection::vec(0..3_u8, 1..30);
        let alike = (0..40_usize, any::<u8>())
            .prop_map(|(zeros, last)| [&vec![0; zeros][..], &[last]].concat());
        proptest::collection::vec(prop_oneof![short, alike], 0..300)
    }

    proptest! {
        #[test]
        fn sorting_by_key_is_stable(keys in keys()) {
            let value = crate::ValueView::Loaded(b"");
            let change = Change::Put { create_revision: 2, version: 1, lease: 0, value };
            let revision = Revision { main: 2, sub: 0 };
            let record = |key: &Vec<u8>| Record::new(revision, key, change, None);
            let records: Vec<Record> = keys.iter().map(record).collect();
            let mut expected: Vec<usize> = (0..keys.len()).collect();
            expected.sort_by_key(|&place| &keys[place]);
            prop_assert_eq!(by_key(&records).collect::<Vec<_>>(), expected);
        }
    }
}
