//! The header and footer of a checkpoint part (the full state, or a later increment), and the
//! progress of reading a part.

use std::collections::BTreeMap;

use super::error::{CheckpointError, require};
use crate::tables::keys::history::Run;
use crate::tables::keys::record::Record;
use crate::wire::{Reader, put_varint};
use crate::{Revision, StateHash};

/// The magic number at the start of the header of each checkpoint part.
pub(super) const MAGIC: &[u8; 8] = b"TENURECP";

/// The version of the checkpoint format for a state that needs no feature level above 2.
pub(super) const FORMAT_VERSION: u8 = 8;
/// The version that adds the items of converted sessions, and the stage of a move from ZooKeeper.
pub(super) const LEVEL_3_VERSION: u8 = 9;

/// The largest revision, version or index that a checkpoint may contain. It is low enough that
/// incrementing such a number cannot overflow.
pub(crate) const MAX_COUNT: i64 = i64::MAX >> 1;

/// The content of the header block that begins each part of a checkpoint (the full state, or a
/// later increment).
#[derive(Clone, Copy)]
pub(crate) struct Header {
    /// The revision after which this checkpoint part's changes begin: the revision at the end of
    /// the previous part. It is 0 in the first part, which has the full state.
    pub(crate) since: i64,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    pub(crate) applied_index: u64,
}

impl Header {
    pub(super) fn parse(payload: &[u8]) -> Result<Self, CheckpointError> {
        let Some(rest) = payload.strip_prefix(MAGIC) else {
            return Err(CheckpointError::Invalid { why: "invalid magic number" });
        };
        let mut reader = Reader::copying(rest);
        match reader.byte("format version")? {
            FORMAT_VERSION | LEVEL_3_VERSION => {}
            other => return Err(CheckpointError::UnknownVersion(other)),
        }
        let since = reader.signed()?;
        let applied_index = reader.varint()?;
        let revision = reader.signed()?;
        let compact_revision = reader.signed()?;
        reader.finish()?;
        let is_possible =
            (1..=MAX_COUNT).contains(&revision) && (-1..=revision).contains(&compact_revision);
        require(is_possible, "invalid revisions in the header")?;
        require(applied_index <= MAX_COUNT as u64, "invalid applied index in the header")?;
        Ok(Self { since, revision, compact_revision, applied_index })
    }
}

/// The content of the footer block that ends each part of a checkpoint (the full state, or a later
/// increment).
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) counts: ItemCounts,
    pub(super) state_hash: StateHash,
    /// The checksum of all earlier blocks of the checkpoint part that this footer ends.
    pub(super) part_crc: u32,
}

impl Footer {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::new();
        put_varint(self.counts.0.len() as u64, &mut payload);
        for (&table, &count) in &self.counts.0 {
            payload.push(table);
            put_varint(count, &mut payload);
        }
        payload.extend_from_slice(&self.state_hash.0.to_le_bytes());
        payload.extend_from_slice(&self.part_crc.to_le_bytes());
        payload
    }

    pub(super) fn parse(payload: &[u8]) -> Result<Self, CheckpointError> {
        let mut reader = Reader::copying(payload);
        let mut counts = BTreeMap::new();
        for _ in 0..reader.varint()? {
            let table = reader.byte("table")?;
            let is_next = counts.last_key_value().is_none_or(|(&last, _)| last < table);
            require(is_next, "tables in the footer are out of order")?;
            counts.insert(table, reader.varint()?);
        }
        let state_hash = StateHash(u64::from_le_bytes(reader.array("state hash")?));
        let part_crc = u32::from_le_bytes(reader.array("checksum")?);
        reader.finish()?;
        Ok(Self { counts: ItemCounts(counts), state_hash, part_crc })
    }
}

/// The number of items that each table has in one checkpoint part, by table number. Tables without
/// items are omitted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ItemCounts(BTreeMap<u8, u64>);

impl ItemCounts {
    pub(super) fn add(&mut self, table: u8) {
        *self.0.entry(table).or_default() += 1;
    }

    pub(super) fn get(&self, table: u8) -> u64 {
        self.0.get(&table).copied().unwrap_or(0)
    }

    fn last_table(&self) -> Option<u8> {
        self.0.last_key_value().map(|(&table, _)| table)
    }
}

/// The progress of reading one part of a checkpoint (the full state, or a later increment).
///
/// Only keys and znodes are written incrementally, so several fields serve only the table of keys,
/// and one serves the tree of znodes. The other tables are small, and each part contains them
/// completely.
pub(crate) struct Progress {
    /// The revision up to which the state being restored already has all changes of keys; the
    /// reader skips these. A checkpoint part that another member wrote may begin before this
    /// revision.
    pub(crate) since: i64,
    /// Whether the state being restored already includes the whole checkpoint part, whose items are
    /// then parsed but not applied.
    pub(crate) is_known: bool,
    /// The revision of the last change of a key that was read, for checking that the revisions
    /// ascend.
    pub(crate) last_revision: Revision,
    /// The changes of keys that were read so far, and are bulk-loaded into the table of keys when
    /// the checkpoint part ends.
    pub(crate) gathered: Vec<Record>,
    /// An iterator over the changes of keys that the verifier expects to find next in the
    /// checkpoint, taken from the MVCC history of the snapshot being written. Unused when
    /// restoring.
    pub(crate) expected: Option<Run>,
    /// The zxid that the tree of znodes had before the current checkpoint part was applied.
    pub(crate) known_zxid: i64,
    pub(super) counts: ItemCounts,
    position: u64,
}

impl Progress {
    /// Returns the progress at the start of a checkpoint part that has the changes after the
    /// revision `header_since`, for a state that already has the changes up to the revision
    /// `since`.
    pub(super) fn new(header_since: i64, since: i64) -> Self {
        // The first revision that is ever written is 2: 1 is the empty store.
        let last_revision = Revision { main: header_since.max(1), sub: u32::MAX };
        let counts = ItemCounts::default();
        Self {
            since,
            is_known: false,
            last_revision,
            gathered: Vec::new(),
            expected: None,
            known_zxid: 0,
            counts,
            position: 0,
        }
    }

    /// Whether the checkpoint's first part is being read, which has the full state and is applied
    /// to an empty state.
    pub(crate) fn is_first(&self) -> bool {
        self.since == 0
    }

    /// The position of the next checkpoint item among the items of its table, from 0.
    pub(crate) fn position(&self) -> usize {
        self.position as usize
    }

    /// Notes that the next checkpoint item belongs to `table`. Fails if the tables are out of
    /// order.
    pub(super) fn enter(&mut self, table: u8) -> Result<(), CheckpointError> {
        let is_in_order = self.counts.last_table().is_none_or(|last| last <= table);
        require(is_in_order, "tables are out of order")?;
        self.position = self.counts.get(table);
        Ok(())
    }
}
