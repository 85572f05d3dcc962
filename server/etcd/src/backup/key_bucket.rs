//! The bucket `key` of a snapshot file, which has every put and deletion in the order of revisions.
//!
//! Value files have the same order, so they are read in blocks. The layout of the snapshot needs
//! only the lengths of the values, and reads no file.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tenure_bolt::Bucket;
use tenure_service::Error;
use tenure_store::{KeyValueRef, Revision, Snapshot, Value, ValueRef, ValueView};

use crate::convert::{ReadValue, key_value};

/// The error of the first value that could not be read. Zeros were written in its place, so no
/// further page of the file may be sent.
pub(super) type Failure = Arc<OnceLock<Error>>;

const REVISION_KEY_BYTES: usize = 17;

/// Encodes a revision as a key of the bucket: the main revision, `_`, and the sub-revision.
pub(super) fn revision_key(revision: Revision) -> [u8; REVISION_KEY_BYTES] {
    let mut key = [b'_'; REVISION_KEY_BYTES];
    key[..8].copy_from_slice(&revision.main.to_be_bytes());
    key[9..].copy_from_slice(&u64::from(revision.sub).to_be_bytes());
    key
}

/// Creates the bucket for `state`.
pub(super) fn key_bucket(state: Snapshot, read: ReadValue, failure: Failure) -> Bucket {
    Bucket::filled_by("key", move |put| {
        let mut values = Values { state: &state, read: &read, ahead: VecDeque::new() };
        state.visit_records(|revision, event| {
            // The key of a deletion ends with `t`, for tombstone.
            let mut key = [b't'; REVISION_KEY_BYTES + 1];
            key[..REVISION_KEY_BYTES].copy_from_slice(&revision_key(revision));
            let key = &key[..REVISION_KEY_BYTES + usize::from(event.is_delete)];
            // `etcdutl snapshot restore --bump-revision` leaves an empty record.
            let has_only_key = event.is_delete || event.kv.key.is_empty();
            let pair = if has_only_key { only_key(event.kv.key) } else { event.kv };
            put(key, key_value::message_len(pair), &mut |out| {
                if pair.value.bytes().is_some() {
                    return key_value::encode_fields(pair, out);
                }
                let value = values.get(pair.value.reference(revision)).unwrap_or_else(|error| {
                    failure.get_or_init(|| error);
                    vec![0; pair.value.len()].into()
                });
                let loaded = KeyValueRef { value: ValueView::Loaded(&value), ..pair };
                key_value::encode_fields(loaded, out);
            })
        })
    })
}

fn only_key(key: &[u8]) -> KeyValueRef<'_> {
    let value = ValueView::Loaded(&[]);
    KeyValueRef { key, create_revision: 0, mod_revision: 0, version: 0, value, lease: 0 }
}

/// A reader of values in the order of their revisions.
struct Values<'a> {
    state: &'a Snapshot,
    read: &'a ReadValue,
    ahead: VecDeque<(Revision, Bytes)>,
}

impl Values<'_> {
    fn get(&mut self, reference: ValueRef) -> Result<Bytes, Error> {
        if let Some(value) = self.take_ahead(reference) {
            return Ok(value);
        }
        let stored = match self.state.values().get(reference) {
            Value::Loaded(value) => return Ok(value),
            Value::Stored(stored) => stored,
        };
        // Files can overlap. The block is then kept, or it would be read again for each value.
        if self.ahead.is_empty()
            && let Some(file) = &stored.file
        {
            self.ahead = file.read_ahead(reference.revision).into();
        }
        self.take_ahead(reference).map_or_else(|| (self.read)(&stored), Ok)
    }

    fn take_ahead(&mut self, reference: ValueRef) -> Option<Bytes> {
        while let Some((revision, value)) = self.ahead.pop_front_if(|it| it.0 <= reference.revision)
        {
            if revision == reference.revision && reference.matches(&value) {
                return Some(value);
            }
        }
        None
    }
}
