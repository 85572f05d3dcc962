//! Why a checkpoint cannot be written or read.

use std::io;
use std::path::{Path, PathBuf};

use tenure_disk::lacks_space;

use super::part::PartError;

/// Why a checkpoint cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointFault {
    /// The disk failed.
    #[error("a checkpoint failed: cannot {op} {}: {source}", path.display())]
    Io {
        /// The operation.
        op: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        r#source: io::Error,
    },
    /// [`StateMachine::save`](crate::StateMachine::save) failed. The checkpoint is discarded.
    #[error(
        "the state machine cannot save a snapshot: {why}. The previous checkpoint and the log are unchanged"
    )]
    Save {
        /// Its error.
        why: String,
    },
    /// [`StateMachine::load`](crate::StateMachine::load) failed.
    #[error(
        "the state machine cannot load the snapshot in {}: {why}. The file is intact: start this member with a version that \
         can read it", path.display()
    )]
    Load {
        /// The file.
        path: PathBuf,
        /// Its error.
        why: String,
    },
    /// The newest checkpoint is damaged.
    #[error(
        "checkpoint {} is damaged ({why}): this member cannot start from it. Remove the member from the \
         cluster, empty its data directory and add it again; the others will send it the state", path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
}

impl CheckpointFault {
    /// Whether the disk was full, so that a later attempt may succeed.
    pub(super) fn lacks_space(&self) -> bool {
        match self {
            Self::Io { source, .. } => lacks_space(source),
            Self::Save { .. } | Self::Load { .. } | Self::Damaged { .. } => false,
        }
    }
}

pub(super) fn fault(
    op: &'static str,
    path: PathBuf,
) -> impl Fn(io::Error) -> CheckpointFault + use<> {
    move |source| CheckpointFault::Io { op, path: path.clone(), source }
}

/// Why the segment in `path` was not loaded.
pub(super) fn not_loaded(error: PartError, path: &Path) -> CheckpointFault {
    let path = path.to_owned();
    match error {
        PartError::Disk(source) => CheckpointFault::Io { op: "read", path, source },
        PartError::Damaged(why) => CheckpointFault::Damaged { path, why: why.to_owned() },
        PartError::Machine(error) => CheckpointFault::Load { path, why: error.to_string() },
    }
}
