//! Idempotency keys on their way into a new cluster whose state is imported.
//!
//! Such a cluster has indexes and a clock of its own. So the keys are numbered from 1, and each
//! gets what was left of its retention when the newest was added. A record has the layout of
//! library level 2: see [`format`](super::format).

use std::num::NonZeroU32;

use bytes::Bytes;
use imbl::Vector;
use tenure_raft::{ClusterTime, EntryId, Index};

use super::format::Layout;
use super::keys::{Key, MICROS_PER_SECOND};
use super::table::SessionTable;
use crate::LibraryLevel;
use crate::database::IMPORT_INDEX;
use crate::identity::first_after;

/// The idempotency keys of a state, as far as they have [limits](super::KeyLimits) of their own.
/// Cheap to clone.
#[derive(Clone, Default, Debug)]
pub struct SavedKeys(Vector<Key>);

fn layout() -> Layout {
    Layout::new(None, LibraryLevel::SECOND)
}

impl SavedKeys {
    /// Takes the keys of the entries up to `last` from `table`.
    pub(crate) fn new(table: &SessionTable, last: Index) -> SavedKeys {
        SavedKeys(table.keys.up_to(last))
    }

    /// Reads what [`Self::records`] has returned; `None` if a record is invalid.
    pub fn from_records(records: impl IntoIterator<Item = Bytes>) -> Option<SavedKeys> {
        let read = |record: Bytes| {
            let mut input = &record[..];
            let key = layout().read(&mut input).ok()?;
            (input.is_empty() && key.id.is_key() && key.retention_s.is_some()).then_some(key)
        };
        records.into_iter().map(read).collect::<Option<_>>().map(SavedKeys)
    }

    /// Returns one record for each key, oldest first.
    pub fn records(&self) -> impl Iterator<Item = Bytes> + Send + use<> {
        self.renumbered().map(|key| {
            let mut record = Vec::new();
            layout().write(&key, key.output.as_deref(), &mut record).expect("it is memory");
            record.into()
        })
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.renumbered().next().is_none()
    }

    /// A checksum of the keys; 0 if there are none.
    pub fn checksum(&self) -> u32 {
        self.records().fold(0, |crc, record| crc32c::crc32c_append(crc, &record))
    }

    /// The applied index of a state that is imported with these keys. It is above all of theirs.
    pub fn import_index(&self) -> Index {
        if self.is_empty() { IMPORT_INDEX } else { first_after(EntryId::default()).index }
    }

    pub(crate) fn add_to(&self, table: &mut SessionTable) {
        self.renumbered().for_each(|key| table.keys.push(key));
    }

    fn renumbered(&self) -> impl Iterator<Item = Key> + Send + use<> {
        let now = self.0.back().map_or(0, |newest| newest.time.0);
        let remaining = self.0.clone().into_iter().filter_map(move |key| {
            let age_s = now.saturating_sub(key.time.0) / MICROS_PER_SECOND;
            let left_s = key.retention_s?.get().checked_sub(age_s.try_into().ok()?)?;
            Some(Key { time: ClusterTime(0), retention_s: Some(NonZeroU32::new(left_s)?), ..key })
        });
        remaining.zip(1..).map(|(key, number)| Key { index: Index(number), ..key })
    }
}
