//! The errors of a state machine's database.

use std::io;

use tenure_raft::Index;

/// The reason why a member cannot use its state machine's database. A database that is refused has
/// not been changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DatabaseError {
    /// A method of the state machine has failed, or has broken its contract.
    #[error(
        "the state machine's database failed in `{method}`: {why}. Remove the cause, and try again"
    )]
    Failed {
        /// The name of the method.
        method: &'static str,
        /// The state machine's error message.
        why: String,
    },
    /// The database has data, but no receipts.
    #[error(
        "the database has data that the cluster does not know. To replicate that data, create a \
         new cluster with `import`. Any other new or restored member needs an empty database"
    )]
    NotImported,
    /// A new or restored member, or an import, was given a database that has receipts.
    #[error(
        "the database belongs to a cluster, but the data directory is new. Use the data directory \
         that belongs to the database, or an empty database. If all data directories are lost, see `adopt`"
    )]
    InUse,
    /// A database that is to be adopted has no receipts, or was being replaced by a snapshot.
    #[error(
        "the database has no complete state of a cluster. Use the database of another member; or \
         `import`, if this one has never been replicated"
    )]
    NotAdoptable,
    /// The database is empty, but the log no longer has all entries.
    #[error(
        "the database is empty, but this member had stored the entries up to {checkpoint} in it. \
         Check its path, and that `sync` works. If it is lost, remove the member from the cluster, \
         empty its data directory and add it again"
    )]
    Missing {
        /// The database's last entry at the member's newest checkpoint.
        checkpoint: Index,
    },
    /// The database's last entry is neither that of the checkpoint, nor a later entry of the log.
    #[error(
        "the database (at entry {found}) does not match this member's checkpoint (at entry \
         {checkpoint}) and log: it belongs to another cluster or group, is a copy from another \
         time, or has lost data after `sync`. Use the right database, or remove the member from \
         the cluster, and add it again with an empty data directory and database"
    )]
    Mismatch {
        /// The database's last entry, according to its receipts.
        found: Index,
        /// The database's last entry at the member's newest checkpoint.
        checkpoint: Index,
    },
    /// The hash of the database's data differs from the hash in its newest receipt.
    #[error(
        "the database does not have the data that it had after entry {index}: rows were lost, or \
         changed outside a command. If a snapshot or a backup was being loaded, the fault may be \
         in its source. Replace the member, with an empty data directory and database. If the \
         program now computes its state hash in another way, raise FEATURE_LEVEL"
    )]
    Altered {
        /// The database's last entry, according to its receipts.
        index: Index,
    },
}

/// Returns a function that converts the error of a state machine's method.
pub(crate) fn failed(method: &'static str) -> impl Fn(io::Error) -> DatabaseError {
    move |error| DatabaseError::Failed { method, why: error.to_string() }
}
