//! Why bytes are not a valid checkpoint.

use thiserror::Error;

use crate::wire::DecodeError;

/// Why bytes are not a valid checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CheckpointError {
    /// A block is damaged.
    #[error("checkpoint block {block} is damaged: {why}")]
    Damaged {
        /// The block's place in its part, from 0.
        block: u64,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The blocks are intact, but their content is contradictory.
    #[error("the checkpoint is inconsistent: {why}")]
    Invalid {
        /// What is wrong.
        why: &'static str,
    },
    /// An item of the body cannot be decoded.
    #[error("an item of the checkpoint cannot be read: {0}")]
    Item(DecodeError),
    /// The format has a later version than this program knows.
    #[error("checkpoint format version {0} is not known to this version of Tenure")]
    UnknownVersion(u8),
    /// The bytes end in the middle of a part.
    #[error("the checkpoint is truncated")]
    Truncated,
}

impl From<DecodeError> for CheckpointError {
    fn from(error: DecodeError) -> CheckpointError {
        CheckpointError::Item(error)
    }
}

pub(crate) fn require(is_so: bool, otherwise: &'static str) -> Result<(), CheckpointError> {
    if is_so { Ok(()) } else { Err(CheckpointError::Invalid { why: otherwise }) }
}
