//! Restores a store from the blocks of a checkpoint, which are treated as untrusted input.

use bytes::{Buf, Bytes, BytesMut};

use super::block::{HEAD_BYTES, Head, Kind};
use super::error::{CheckpointError, require};
use super::part::{Footer, Header};
use super::restoring::Restoring;
use crate::Store;
use crate::state::State;
use crate::wire::{DecodeError, Reader as WireReader};

/// A streaming reader that restores a store from the bytes of a checkpoint.
///
/// A checkpoint is a sequence of parts: the full state, then increments. The reader accepts them in
/// chunks of any size, and allocates memory only for bytes that it has received. Each part is
/// applied to the state of the parts before it, and the resulting state hash must match the hash in
/// the part's footer. Superseded versions of keys are dropped as in a compaction. A part that
/// another member wrote may begin with changes that earlier parts already contain; these changes
/// are skipped.
#[derive(Default)]
pub struct Reader {
    /// The received bytes of a block that is still incomplete.
    incoming: BytesMut,
    /// The received bytes of an item that continues in the next block.
    items: BytesMut,
    /// The index of the next block within the current part of the checkpoint; 0 is the header.
    next_block: u64,
    /// The checksum of the blocks read so far in the current part of the checkpoint, to be compared
    /// with that part's footer.
    part_crc: u32,
    /// The state being restored; `None` until the first header has been read.
    restoring: Option<Restoring>,
    /// The existing state to which an incremental checkpoint is applied, as given to
    /// [`Reader::onto`]. Held here until the first header has been read.
    base: Option<State>,
    /// The first error, which all later calls return.
    failure: Option<CheckpointError>,
}

impl Reader {
    /// Creates a reader for a checkpoint whose first part has the complete state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a reader that applies the incremental parts of a checkpoint to `store`. The parts
    /// may repeat changes that `store` already has. If the first part has a complete state, `store`
    /// is not used.
    pub fn onto(store: Store) -> Self {
        Self { base: Some(store.into_state()), ..Self::default() }
    }

    /// Whether the checkpoint began with a complete state rather than an increment, so that the
    /// result does not depend on a store given to [`Reader::onto`].
    pub fn is_whole(&self) -> bool {
        self.restoring.as_ref().is_some_and(|restoring| restoring.is_whole)
    }

    /// Reads the next bytes of the checkpoint.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are corrupt, inconsistent or of an unknown version. After an error, every
    /// call returns the same error.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let outcome = self.take(bytes);
        self.failure = outcome.clone().err();
        outcome
    }

    /// Returns the restored store. A checkpoint that lacks whole increments (parts) at its end is
    /// still valid, so the caller must check the store's applied index.
    ///
    /// # Errors
    ///
    /// Returns [`CheckpointError::Truncated`] unless the bytes end with a complete part, or the
    /// error of an earlier [`Reader::push`].
    pub fn finish(self) -> Result<Store, CheckpointError> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        match self.restoring {
            Some(restoring) if self.next_block == 0 && self.incoming.is_empty() => {
                Ok(Store::from_state(restoring.into_state()))
            }
            Some(_) | None => Err(CheckpointError::Truncated),
        }
    }

    fn take(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        self.incoming.extend_from_slice(bytes);
        while let Some(head) = self.incoming.first_chunk::<HEAD_BYTES>() {
            let head = Head::parse(*head, self.next_block)?;
            if self.incoming.len() < HEAD_BYTES + head.length {
                return Ok(());
            }
            let block = self.incoming.split_to(HEAD_BYTES + head.length).freeze();
            head.check(self.next_block, &block[HEAD_BYTES..])?;
            self.on_block(head.kind, &block)?;
        }
        Ok(())
    }

    fn on_block(&mut self, kind: Kind, block: &Bytes) -> Result<(), CheckpointError> {
        let payload = &block[HEAD_BYTES..];
        match (kind, self.next_block) {
            (Kind::Header, 0) => self.on_header(payload)?,
            (Kind::Body, 1..) => self.on_body(payload)?,
            (Kind::Footer, 1..) => {
                self.on_footer(payload)?;
                (self.part_crc, self.next_block) = (0, 0);
                return Ok(());
            }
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

    fn on_header(&mut self, payload: &[u8]) -> Result<(), CheckpointError> {
        let header = Header::parse(payload)?;
        // A part with the complete state does not build on the base. A negative revision is
        // invalid, and is rejected below as having no first part.
        if header.since <= 0 {
            self.base = None;
        }
        let base = self.base.take();
        let restoring = match (&mut self.restoring, base) {
            (Some(restoring), _) => restoring,
            (None, Some(base)) => self.restoring.insert(Restoring::onto(base)),
            (None, None) => {
                require(header.since == 0, "the first part is missing")?;
                self.restoring = Some(Restoring::first_part(header));
                return Ok(());
            }
        };
        restoring.next_part(header)
    }

    fn on_body(&mut self, payload: &[u8]) -> Result<(), CheckpointError> {
        self.items.extend_from_slice(payload);
        let restoring = self.restoring.as_mut().expect("a header is the first block");
        let mut reader = WireReader::copying(&self.items);
        let mut taken = 0;
        loop {
            match restoring.take_item(&mut reader) {
                Ok(()) => taken = self.items.len() - reader.remaining(),
                // The rest of the item, or the next one, is in the next block.
                Err(CheckpointError::Item(DecodeError::Truncated(_))) => break,
                Err(error) => return Err(error),
            }
        }
        self.items.advance(taken);
        Ok(())
    }

    fn on_footer(&mut self, payload: &[u8]) -> Result<(), CheckpointError> {
        require(self.items.is_empty(), "an item is truncated")?;
        let restoring = self.restoring.as_mut().expect("a header is the first block");
        let Footer { counts, state_hash, part_crc } = Footer::parse(payload)?;
        require(counts == restoring.progress.counts, "items are missing")?;
        require(part_crc == self.part_crc, "part checksum mismatch")?;
        restoring.end_part()?;
        let is_as_it_says = restoring.progress.is_known || state_hash == restoring.state.hash();
        require(is_as_it_says, "state hash does not match the footer")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::part::{FORMAT_VERSION, MAGIC};
    use crate::wire::{put_signed, put_varint};

    #[test]
    fn a_part_that_starts_at_a_negative_revision_is_rejected() {
        let store = Store::default();
        let mut header = MAGIC.to_vec();
        header.push(FORMAT_VERSION);
        put_signed(-1, &mut header);
        put_varint(store.applied_index(), &mut header);
        put_signed(store.revision(), &mut header);
        put_signed(store.compact_revision(), &mut header);
        let error = CheckpointError::Invalid { why: "the first part is missing" };
        assert_eq!(Reader::onto(store).on_header(&header), Err(error));
    }
}
