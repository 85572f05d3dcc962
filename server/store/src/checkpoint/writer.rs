//! Serializes a snapshot as the blocks of a checkpoint, one block at a time.

use bytes::Bytes;

use super::block::{self, Kind, MAX_PAYLOAD_BYTES};
use super::part::{FORMAT_VERSION, Footer, ItemCounts, LEVEL_3_VERSION, MAGIC};
use crate::table::Items;
use crate::tables::znodes::Migration;
use crate::wire::{put_signed, put_varint};
use crate::{Cursor, Snapshot};

/// An iterator over the blocks of one part of a checkpoint, which encodes them on demand.
///
/// Besides the snapshot and an iterator over the current table, it buffers at most one block and
/// one item.
pub struct Writer {
    snapshot: Snapshot,
    /// The revision and the zxid after which changes are written; both are 0 when the complete
    /// state is written.
    since: Cursor,
    stage: Stage,
    /// Encoded items, some of which were already returned in blocks.
    pending: Vec<u8>,
    /// The number of bytes at the start of `pending` that were already returned.
    sent_bytes: usize,
    next_block: u64,
    counts: ItemCounts,
    stream_crc: u32,
}

/// The section of the checkpoint part that the writer produces next.
enum Stage {
    Header,
    /// The remaining items of one table; `place` is the table's index in the list of tables.
    Table {
        place: usize,
        number: u8,
        items: Box<dyn Items>,
    },
    Footer,
    Done,
}

impl Writer {
    /// Creates a writer for the complete state of `snapshot`: a checkpoint of one part.
    pub fn new(snapshot: Snapshot) -> Self {
        Self::from_cursor(snapshot, Cursor::default())
    }

    /// Creates a writer for an increment of a checkpoint: the part that turns the state at `since`
    /// into the state of `snapshot`. The checkpoint's earlier parts must end at `since`, and at a
    /// lower applied index than `snapshot` has.
    ///
    /// # Panics
    ///
    /// Panics unless [`Snapshot::can_build_on`] holds for `since`.
    pub fn part(snapshot: Snapshot, since: impl Into<Cursor>) -> Self {
        let since = since.into();
        assert!(
            snapshot.can_build_on(since),
            "a part is written where nothing below it is missing"
        );
        Self::from_cursor(snapshot, since)
    }

    fn from_cursor(snapshot: Snapshot, since: Cursor) -> Self {
        Self {
            snapshot: snapshot.for_part(since.revision),
            since,
            stage: Stage::Header,
            pending: Vec::new(),
            sent_bytes: 0,
            next_block: 0,
            counts: ItemCounts::default(),
            stream_crc: 0,
        }
    }

    fn block(&mut self, kind: Kind, payload: &[u8]) -> Bytes {
        let bytes = block::encode(kind, self.next_block, payload);
        self.next_block += 1;
        self.stream_crc = crc32c::crc32c_append(self.stream_crc, &bytes);
        bytes.into()
    }

    fn header(&mut self) -> Bytes {
        let mut payload = Vec::new();
        payload.extend_from_slice(MAGIC);
        let tables = &self.snapshot.state().tables;
        let is_level_3 = tables.sessions.has_converted()
            || tables.leases.has_grace_periods()
            || tables.tree.migration() != Migration::NotBegun;
        payload.push(if is_level_3 { LEVEL_3_VERSION } else { FORMAT_VERSION });
        put_signed(self.since.revision, &mut payload);
        put_varint(self.snapshot.applied_index(), &mut payload);
        put_signed(self.snapshot.revision(), &mut payload);
        put_signed(self.snapshot.compact_revision(), &mut payload);
        self.block(Kind::Header, &payload)
    }

    /// Encodes items until a block is full or there are no more.
    fn fill(&mut self) {
        if self.pending_bytes() >= MAX_PAYLOAD_BYTES {
            return;
        }
        // Shift the buffer only when less than one block is left: an item can be hundreds of blocks
        // long, and would otherwise be moved once per block.
        self.pending.drain(..std::mem::take(&mut self.sent_bytes));
        while self.pending.len() < MAX_PAYLOAD_BYTES && self.put_next() {}
    }

    /// Appends the next item of the current or a later table to `pending`. Returns false if no item
    /// is left.
    fn put_next(&mut self) -> bool {
        while let Stage::Table { place, number, items } = &mut self.stage {
            let start = self.pending.len();
            self.pending.push(*number);
            if items.put_next(&mut self.pending) {
                self.counts.add(*number);
                return true;
            }
            self.pending.truncate(start);
            let next = *place + 1;
            self.stage = self.stage_of(next);
        }
        false
    }

    fn stage_of(&self, place: usize) -> Stage {
        let tables = self.snapshot.state().tables.all();
        tables.get(place).map_or(Stage::Footer, |&(number, table)| Stage::Table {
            place,
            number,
            items: table.items(self.since),
        })
    }

    fn body(&mut self) -> Bytes {
        let pending = std::mem::take(&mut self.pending);
        let payload = &pending[self.sent_bytes..];
        let payload = &payload[..payload.len().min(MAX_PAYLOAD_BYTES)];
        self.sent_bytes += payload.len();
        let block = self.block(Kind::Body, payload);
        self.pending = pending;
        block
    }

    fn pending_bytes(&self) -> usize {
        self.pending.len() - self.sent_bytes
    }

    /// The address and the length of the buffer of encoded items, for tests.
    #[cfg(test)]
    pub(super) fn pending_place(&self) -> (*const u8, usize) {
        (self.pending.as_ptr(), self.pending.len())
    }

    fn footer(&mut self) -> Bytes {
        let footer = Footer {
            counts: self.counts.clone(),
            state_hash: self.snapshot.state_hash(),
            part_crc: self.stream_crc,
        };
        self.block(Kind::Footer, &footer.encode())
    }
}

impl Iterator for Writer {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Stage::Header = self.stage {
            self.stage = self.stage_of(0);
            return Some(self.header());
        }
        self.fill();
        if self.pending_bytes() > 0 {
            return Some(self.body());
        }
        match self.stage {
            Stage::Done => None,
            Stage::Header | Stage::Table { .. } | Stage::Footer => {
                self.stage = Stage::Done;
                Some(self.footer())
            }
        }
    }
}
