//! A store from the records of another system.

use bytes::Bytes;

use super::error::CheckpointError;
use super::part::Header;
use super::restoring::Restoring;
use crate::tables::KEYS;
use crate::tables::keys::items::put_record;
use crate::wire::Reader;
use crate::{Event, Revision, Store};

/// A store with these changes, ascending by revision, as if one entry had made all of them. Up to the compact revision (-1: never
/// compacted) there is one pair for each key at the most. Records that could not have come about so are refused, like those of a
/// damaged checkpoint.
pub fn import(
    revision: i64,
    compact_revision: i64,
    records: impl IntoIterator<Item = (Revision, Event)>,
) -> Result<Store, CheckpointError> {
    let mut restoring =
        Restoring::first_part(Header { since: 0, revision, compact_revision, applied_index: 1 });
    for (revision, event) in records {
        let mut item = vec![KEYS];
        put_record(revision, &event, &mut item);
        restoring.take_item(&mut Reader::sharing(&Bytes::from(item)))?;
    }
    restoring.end_part()?;
    Ok(Store::from_state(restoring.into_state()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EventKind, KeyValue, RangeRequest};

    #[test]
    fn what_is_imported_is_there_with_its_past() {
        let put = |main: i64, version: i64| {
            let (key, value) = ("k".into(), version.to_string().into());
            let kv = KeyValue { key, value, create_revision: 2, mod_revision: main, version, lease: 0 };
            (Revision { main, sub: 0 }, Event { kind: EventKind::Put, kv })
        };
        let store = import(9, 5, [put(4, 3), put(7, 4)]).expect("possible changes");
        store.check_invariants();
        for (revision, version) in [(6, 3), (0, 4)] {
            let get = RangeRequest { key: "k".into(), revision, ..RangeRequest::default() };
            let answer = store.snapshot().range(&get).expect("not compacted");
            assert_eq!(answer.kvs[0].version, version, "at revision {revision}");
        }
    }
}
