//! Verifies a part of a checkpoint while it is written, so that a member never relies on a
//! checkpoint that a reader would reject.
//!
//! A reader would build a second state, which would take twice the memory. The verifier uses the
//! existing state. It compares each item with the one at the same position in its table, and makes
//! the reader's checks, except those that the table made when it added the item. It cannot notice
//! contradictions between parts.

use bytes::{Buf, BytesMut};

use super::block::{HEAD_BYTES, Head, Kind};
use super::error::{CheckpointError, require};
use super::part::{Footer, Header, Progress};
use crate::Snapshot;
use crate::wire::{DecodeError, Reader as WireReader};

/// A checker that compares the blocks of one checkpoint part with the snapshot that they were
/// written from.
pub struct Verifier {
    snapshot: Snapshot,
    since: i64,
    next_block: u64,
    part_crc: u32,
    /// The bytes of an item that continues in the next block.
    rest: BytesMut,
    progress: Progress,
    is_done: bool,
}

impl Verifier {
    /// Creates a verifier for the checkpoint part that turns the state at the revision `since` into
    /// the state of `snapshot`. For a part with the complete state, `since` is 0.
    pub fn new(snapshot: Snapshot, since: i64) -> Self {
        Self {
            snapshot: snapshot.for_part(since),
            since,
            next_block: 0,
            part_crc: 0,
            rest: BytesMut::new(),
            progress: Progress::new(since, since),
            is_done: false,
        }
    }

    /// Checks the next block, which must be passed whole.
    ///
    /// # Errors
    ///
    /// Fails with the error that a reader would report, or if the block differs from the snapshot.
    pub fn push(&mut self, block: &[u8]) -> Result<(), CheckpointError> {
        require(!self.is_done, "data after the footer")?;
        let head = *block.first_chunk::<HEAD_BYTES>().ok_or(CheckpointError::Truncated)?;
        let head = Head::parse(head, self.next_block)?;
        let payload = &block[HEAD_BYTES..];
        require(payload.len() == head.length, "block length mismatch")?;
        head.check(self.next_block, payload)?;
        match (head.kind, self.next_block) {
            (Kind::Header, 0) => self.on_header(payload)?,
            (Kind::Body, 1..) => self.on_body(payload)?,
            (Kind::Footer, 1..) => return self.on_footer(payload),
            (Kind::Header, 1..) | (Kind::Body | Kind::Footer, 0) => {
                return Err(CheckpointError::Damaged {
                    block: self.next_block,
                    why: "unexpected block kind",
                });
            }
        }
        self.part_crc = crc32c::crc32c_append(self.part_crc, block);
        self.next_block += 1;
        Ok(())
    }

    /// Checks that the checkpoint part has been pushed completely, up to its footer.
    ///
    /// # Errors
    ///
    /// Returns [`CheckpointError::Truncated`] if no valid footer was pushed.
    pub fn finish(self) -> Result<(), CheckpointError> {
        if self.is_done { Ok(()) } else { Err(CheckpointError::Truncated) }
    }

    fn on_header(&mut self, payload: &[u8]) -> Result<(), CheckpointError> {
        let header = Header::parse(payload)?;
        let is_the_states = header.since == self.since
            && header.revision == self.snapshot.revision()
            && header.compact_revision == self.snapshot.compact_revision()
            && header.applied_index == self.snapshot.applied_index();
        require(is_the_states, "the header does not match the state")
    }

    fn on_body(&mut self, payload: &[u8]) -> Result<(), CheckpointError> {
        // An item of many blocks is assembled in one buffer, and reading from it does not copy.
        self.rest.extend_from_slice(payload);
        let items = std::mem::take(&mut self.rest).freeze();
        let mut reader = WireReader::sharing(&items);
        let mut taken = 0;
        loop {
            match self.take_item(&mut reader) {
                Ok(()) => taken = items.len() - reader.remaining(),
                // The rest of the item, or the next one, is in the next block.
                Err(CheckpointError::Item(DecodeError::Truncated(_))) => break,
                Err(error) => return Err(error),
            }
        }
        self.rest = BytesMut::from(items);
        self.rest.advance(taken);
        Ok(())
    }

    fn take_item(&mut self, reader: &mut WireReader<'_>) -> Result<(), CheckpointError> {
        let number = reader.byte("table")?;
        let tables = &self.snapshot.state().tables;
        let table = tables.table(number).ok_or(DecodeError::UnknownTag("table", number))?;
        self.progress.enter(number)?;
        table.verify(reader, &mut self.progress)?;
        self.progress.counts.add(number);
        Ok(())
    }

    fn on_footer(&mut self, payload: &[u8]) -> Result<(), CheckpointError> {
        require(self.rest.is_empty(), "an item is truncated")?;
        let Footer { counts, state_hash, part_crc } = Footer::parse(payload)?;
        let is_complete = self.snapshot.state().tables.all().into_iter().all(|(number, table)| {
            table.item_count().is_none_or(|count| count == counts.get(number))
        });
        require(counts == self.progress.counts && is_complete, "items are missing")?;
        require(part_crc == self.part_crc, "part checksum mismatch")?;
        require(state_hash == self.snapshot.state_hash(), "state hash does not match the footer")?;
        self.is_done = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
