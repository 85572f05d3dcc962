//! The result of a read, by reference.
//!
//! A pair as clients see it takes a hundred bytes besides its key and value. So a large response is
//! created while it is being sent, and each chunk is dropped after sending. Until then a selection
//! holds eight bytes for each pair, the address of its record. For many pairs in key order, it
//! holds only a position in the tree.

use std::vec;

use crate::tables::keys::record::{Change, Record};
use crate::tables::keys::tree::Walk;
use crate::{KeyValue, RangeResponse, Value, ValueView, Values};

/// The limits of a read that must not take long. A read that exceeds them is aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// The maximum number of keys to examine.
    pub keys: usize,
    /// The maximum total size of the selected keys and values, in bytes.
    pub bytes: usize,
}

impl Budget {
    /// A budget that never aborts a read.
    pub const UNLIMITED: Budget = Budget { keys: usize::MAX, bytes: usize::MAX };
}

/// The result of a range read, in which the keys are selected but the key-value pairs are created
/// only on demand.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The store's latest revision, even if an older one was read.
    pub revision: i64,
    /// Whether there are more key-value pairs than the request's limit.
    pub more: bool,
    /// The number of keys in the range, regardless of the limit and the filters.
    pub count: i64,
    /// The selected key-value pairs.
    pub pairs: Pairs,
}

impl Selection {
    pub(crate) fn new(revision: i64, count: i64, more: bool, pairs: Pairs) -> Self {
        Self { revision, more, count, pairs }
    }

    /// Builds the response with all selected key-value pairs.
    pub fn into_response(self) -> RangeResponse {
        let Self { revision, more, count, pairs } = self;
        RangeResponse { revision, kvs: pairs.collect(), more, count }
    }
}

/// An iterator over the key-value pairs of a [`Selection`], which creates each pair on demand.
#[derive(Debug, Clone)]
pub struct Pairs {
    source: Source,
    keys_only: bool,
    /// The storage from which large values, such as those in files, are fetched; `None` if all
    /// selected keys hold their values inline.
    values: Option<Values>,
}

#[derive(Debug, Clone)]
enum Source {
    /// A list of MVCC records, in the order of the response.
    Listed(vec::IntoIter<Record>),
    /// A cursor that reads directly from the B+ tree of present keys, in key order.
    InPlace(Walk),
    /// A list of key-value pairs that are already built.
    Created(vec::IntoIter<KeyValue>),
}

impl Pairs {
    /// Creates an iterator over the key-value pairs of `records`, which must contain no tombstones.
    pub(crate) fn new(records: Vec<Record>, keys_only: bool, values: &Values) -> Self {
        let values =
            records.iter().any(|record| record.reference().is_some()).then(|| values.clone());
        Self { source: Source::Listed(records.into_iter()), keys_only, values }
    }

    /// Creates an iterator that reads key-value pairs directly from a tree without tombstones, in
    /// key order.
    pub(crate) fn in_place(records: Walk, keys_only: bool, values: &Values) -> Self {
        Self { source: Source::InPlace(records), keys_only, values: Some(values.clone()) }
    }

    /// The memory of the list of the remaining pairs in bytes, without their keys and values.
    pub fn list_bytes(&self) -> usize {
        match &self.source {
            Source::Listed(records) => size_of_val(records.as_slice()),
            Source::InPlace(_) => 0,
            Source::Created(pairs) => size_of_val(pairs.as_slice()),
        }
    }

    /// Calls `look` for each remaining key-value pair, without advancing the iterator.
    pub fn visit(&self, mut look: impl FnMut(KeyValueRef<'_>)) {
        match &self.source {
            Source::Listed(records) => {
                records
                    .as_slice()
                    .iter()
                    .for_each(|record| look(KeyValueRef::new(record, self.keys_only)));
            }
            Source::InPlace(records) => {
                let mut records = records.clone();
                while let Some(record) = records.peek() {
                    look(KeyValueRef::new(record, self.keys_only));
                    records.pass();
                }
            }
            Source::Created(pairs) => pairs.as_slice().iter().for_each(|pair| look(pair.into())),
        }
    }

    /// Returns a borrowed view of the next key-value pair, without advancing the iterator.
    pub fn peek(&mut self) -> Option<KeyValueRef<'_>> {
        match &mut self.source {
            Source::Listed(records) => {
                records.as_slice().first().map(|record| KeyValueRef::new(record, self.keys_only))
            }
            Source::InPlace(records) => {
                records.peek().map(|record| KeyValueRef::new(record, self.keys_only))
            }
            Source::Created(pairs) => pairs.as_slice().first().map(KeyValueRef::from),
        }
    }

    /// Skips the next key-value pair, the one that [`Self::peek`] returns.
    pub fn pass(&mut self) {
        match &mut self.source {
            Source::Listed(records) => drop(records.next()),
            Source::InPlace(records) => records.pass(),
            Source::Created(pairs) => drop(pairs.next()),
        }
    }
}

impl Default for Pairs {
    fn default() -> Self {
        Vec::new().into()
    }
}

impl From<Vec<KeyValue>> for Pairs {
    fn from(pairs: Vec<KeyValue>) -> Self {
        Self { source: Source::Created(pairs.into_iter()), keys_only: false, values: None }
    }
}

impl Iterator for Pairs {
    type Item = KeyValue;

    fn next(&mut self) -> Option<KeyValue> {
        match &mut self.source {
            Source::Listed(records) => {
                records.next().map(|record| pair(&record, self.keys_only, self.values.as_ref()))
            }
            Source::InPlace(records) => {
                let pair = pair(records.peek()?, self.keys_only, self.values.as_ref());
                records.pass();
                Some(pair)
            }
            Source::Created(pairs) => pairs.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = match &self.source {
            Source::Listed(records) => records.len(),
            Source::InPlace(records) => records.len(),
            Source::Created(pairs) => pairs.len(),
        };
        (left, Some(left))
    }
}

impl ExactSizeIterator for Pairs {}

fn pair(record: &Record, keys_only: bool, values: Option<&Values>) -> KeyValue {
    let find = |reference| match values {
        Some(values) if !keys_only => values.get(reference),
        _ => Value::default(),
    };
    let pair = record.key_value_with(find).expect("only puts are selected");
    if keys_only { KeyValue { value: Value::default(), ..pair } } else { pair }
}

/// A [`KeyValue`] that borrows its key and value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of KeyValue")]
pub struct KeyValueRef<'a> {
    pub key: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub value: ValueView<'a>,
    pub lease: i64,
}

impl<'a> KeyValueRef<'a> {
    fn new(record: &'a Record, keys_only: bool) -> Self {
        let pair = Self::from(record);
        if keys_only { Self { value: ValueView::Loaded(&[]), ..pair } } else { pair }
    }
}

impl<'a> From<&'a Record> for KeyValueRef<'a> {
    /// Borrows the key-value pair of a record. For a tombstone, only the key and `mod_revision` are
    /// set.
    fn from(record: &'a Record) -> Self {
        let key = record.key();
        let mod_revision = record.revision().main;
        match record.change() {
            Change::Put { create_revision, version, lease, value } => {
                Self { key, create_revision, mod_revision, version, value, lease }
            }
            Change::Delete => Self {
                key,
                create_revision: 0,
                mod_revision,
                version: 0,
                value: ValueView::Loaded(&[]),
                lease: 0,
            },
        }
    }
}

impl<'a> From<&'a KeyValue> for KeyValueRef<'a> {
    fn from(pair: &'a KeyValue) -> Self {
        let KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
        let create_revision = *create_revision;
        let mod_revision = *mod_revision;
        let version = *version;
        Self { key, create_revision, mod_revision, version, value: value.view(), lease: *lease }
    }
}
