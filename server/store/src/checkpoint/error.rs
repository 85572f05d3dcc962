//! The errors of reading or verifying a checkpoint.

use thiserror::Error;

use crate::wire::DecodeError;

/// An error from reading, verifying or importing a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CheckpointError {
    /// A block is corrupt: its kind, length or checksum is wrong.
    #[error("checkpoint block {block} is damaged: {why}")]
    Damaged {
        /// The index of the corrupt block within the current part of the checkpoint; 0 is the
        /// header.
        block: u64,
        /// A description of the corruption.
        why: &'static str,
    },
    /// The blocks are intact, but their content is contradictory.
    #[error("the checkpoint is inconsistent: {why}")]
    Invalid {
        /// A description of the inconsistency.
        why: &'static str,
    },
    /// An item of the body, or a field of the header or the footer, cannot be decoded.
    #[error("an item of the checkpoint cannot be read: {0}")]
    Item(DecodeError),
    /// The format has a version that this program cannot read.
    #[error("checkpoint format version {0} is not known to this version of Tenure")]
    UnknownVersion(u8),
    /// The checkpoint is incomplete: the bytes end before the footer of the part being read.
    #[error("the checkpoint is truncated")]
    Truncated,
}

impl From<DecodeError> for CheckpointError {
    fn from(error: DecodeError) -> CheckpointError {
        CheckpointError::Item(error)
    }
}

/// Returns [`CheckpointError::Invalid`] with the reason `otherwise` unless the condition holds.
pub(crate) fn require(is_so: bool, otherwise: &'static str) -> Result<(), CheckpointError> {
    if is_so { Ok(()) } else { Err(CheckpointError::Invalid { why: otherwise }) }
}
