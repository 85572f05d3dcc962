//! The names of all files in a data directory.
//!
//! The log defines the names of its own files, and the disk those of the files that it uses itself
//! (`lock`, `headroom`, `*.new`).

/// The directory of a member in its data directory. It contains the identity.
pub const MEMBER_DIR: &str = "member";
/// The directory of the log, in the member's directory.
pub const LOG_DIR: &str = "wal";
/// The directory of the checkpoints, in the member's directory.
pub const CHECKPOINT_DIR: &str = "snap";

/// The [record](crate::identity::MemberRecord) of the member that the directory belongs to.
pub const IDENTITY_FILE: &str = "identity";

/// In the directory of the log: the rest of the name has the directory id and the boot of the last
/// start with this log.
pub const LOG_OWNER_PREFIX: &str = "owner-";

/// The part of a checkpoint that the one before it does not have.
pub(crate) const SEGMENT_SUFFIX: &str = ".segment";
/// A file of the state machine, which checkpoints share.
pub(crate) const DATA_SUFFIX: &str = ".data";
/// Lists the files of a checkpoint.
pub(crate) const MANIFEST_SUFFIX: &str = ".manifest";
/// A segment that is being written.
pub(crate) const TEMPORARY_SEGMENT: &str = "segment.new";
/// A checkpoint that another member is sending.
pub(crate) const INCOMING_FILE: &str = "incoming.segment";
/// Reserves space for the next checkpoint, and contains no data.
pub(crate) const RESERVE_FILE: &str = "reserve";
