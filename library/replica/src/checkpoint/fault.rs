//! The errors of writing and reading checkpoints.

use std::io;
use std::path::{Path, PathBuf};

use tenure_disk::lacks_space;

use super::part::PartError;
use crate::database::DatabaseError;

/// An error in writing or reading a checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointFault {
    /// A disk operation failed.
    #[error("a checkpoint failed: cannot {op} {}: {source}", path.display())]
    Io {
        /// The name of the operation that failed.
        op: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        r#source: io::Error,
    },
    /// [`StateMachine::save`](crate::StateMachine::save) failed. The checkpoint is discarded.
    #[error(
        "the state machine cannot save a snapshot: {why}. The previous checkpoint and the log are \
         unchanged"
    )]
    Save {
        /// The state machine's error message.
        why: String,
    },
    /// [`StateMachine::load`](crate::StateMachine::load) failed.
    #[error(
        "the state machine cannot load the snapshot in {}: {why}. The file is intact: start this \
         member with a version that can read it",
        path.display()
    )]
    Load {
        /// The path of the checkpoint's file or directory.
        path: PathBuf,
        /// The state machine's error message.
        why: String,
    },
    /// The state machine's database has failed.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// The newest checkpoint is corrupt.
    #[error(
        "checkpoint {} is damaged ({why}): this member cannot start from it. Remove the member \
         from the cluster, empty its data directory and add it again; the others will send it the \
         state",
        path.display()
    )]
    Damaged {
        /// The path of the corrupt file.
        path: PathBuf,
        /// A description of the corruption.
        why: String,
    },
}

impl CheckpointFault {
    /// Whether the cause is a full disk or another exhausted resource, so that a retry may succeed.
    pub(super) fn lacks_space(&self) -> bool {
        match self {
            Self::Io { source, .. } => lacks_space(source),
            Self::Save { .. } | Self::Load { .. } | Self::Damaged { .. } | Self::Database(_) => {
                false
            }
        }
    }
}

pub(super) fn fault(
    op: &'static str,
    path: PathBuf,
) -> impl Fn(io::Error) -> CheckpointFault + use<> {
    move |source| CheckpointFault::Io { op, path: path.clone(), source }
}

/// Converts an error in loading the segment at `path` to a [`CheckpointFault`].
pub(super) fn not_loaded(error: PartError, path: &Path) -> CheckpointFault {
    let path = path.to_owned();
    match error {
        PartError::Disk(source) => CheckpointFault::Io { op: "read", path, source },
        PartError::Damaged(why) => CheckpointFault::Damaged { path, why: why.to_owned() },
        PartError::Machine(error) => CheckpointFault::Load { path, why: error.to_string() },
    }
}
