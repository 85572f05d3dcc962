//! Checkpoints: serialization of the state to a stream of bytes, and its restoration.
//!
//! A [`Writer`] turns a snapshot into blocks; a [`Reader`] validates every byte of the blocks and
//! builds a store. The caller decides where the bytes are stored, under which name, and when they
//! are synced. `docs/internals/checkpoint-format.md` describes the format.
//!
//! A checkpoint is a sequence of **parts**. The first holds the complete state at some revision;
//! each further part holds the changes since the part before it, so that a large state that changes
//! slowly is not written repeatedly. A part contains the tables one after another, each with its
//! items in its own order. The caller decides which parts are combined and which are written again;
//! the reader restores the same state in any case.
//!
//! A checkpoint is useful only if a reader accepts it: a [`Verifier`] checks a part while it is
//! being written.

mod block;
pub(crate) mod error;
mod import;
pub(crate) mod part;
mod reader;
mod restoring;
mod verifier;
mod writer;

pub use block::MAX_PAYLOAD_BYTES;
pub use error::CheckpointError;
pub use import::{Imported, import};
pub use reader::Reader;
pub use verifier::Verifier;
pub use writer::Writer;

#[cfg(test)]
mod tests {
    use super::CheckpointError;
    use super::part::{LEVEL_3_VERSION, Progress};
    use crate::tables::Tables;
    use crate::wire::{self, DecodeError};

    /// The sample of a whole checkpoint shows a new kind of item only if its state has one.
    #[test]
    fn the_kinds_of_items_change_only_with_the_version() {
        let tables = Tables::default();
        let kinds = tables.all().map(|(number, table)| {
            let is_known = |&kind: &u8| {
                let item = bytes::Bytes::from(vec![kind]);
                let result =
                    table.verify(&mut wire::Reader::sharing(&item), &mut Progress::new(0, 0));
                !matches!(result, Err(CheckpointError::Item(DecodeError::UnknownTag(..))))
            };
            [number].into_iter().chain((0..=u8::MAX).filter(is_known)).collect::<Vec<u8>>()
        });
        tenure_format_samples::assert_unchanged("store-checkpoint-items", LEVEL_3_VERSION, kinds);
    }
}
