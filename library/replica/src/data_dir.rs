//! The names of all files in a data directory.
//!
//! The exceptions are the log's files, which `tenure-wal` names, and the files that `tenure-disk`
//! uses itself (`lock`, `headroom`, `*.new`).

/// The name of the member's directory within the data directory. It contains the identity file.
pub const MEMBER_DIR: &str = "member";
/// The name of the log's directory, within the member's directory.
pub const LOG_DIR: &str = "wal";
/// The name of the checkpoint directory, within the member's directory.
pub const CHECKPOINT_DIR: &str = "snap";

/// The name of the file with the [record](crate::identity::MemberRecord) of the member that owns
/// the data directory.
pub const IDENTITY_FILE: &str = "identity";

/// The name prefix of a marker file in the log's directory, which records the last process that
/// used the log. The rest of the name has the id of that process's data directory, and its
/// incarnation number (count of starts).
pub const LOG_OWNER_PREFIX: &str = "owner-";

/// The name prefix of the file in the member's directory that records the entry at which the state
/// machine has failed since the last start. The rest is the [entry's name](crate::skip::EntryName).
/// The file has the entry's command as text.
pub const FAILED_ENTRY_PREFIX: &str = "failed-entry-";
/// The name prefix that such a file gets once the member refuses the entry.
pub const REFUSED_ENTRY_PREFIX: &str = "refused-entry-";

/// The suffix of a segment file, which holds a checkpoint's state or the changes since an earlier
/// checkpoint.
pub(crate) const SEGMENT_SUFFIX: &str = ".segment";
/// The suffix of a data file, which the state machine writes and successive checkpoints share.
pub(crate) const DATA_SUFFIX: &str = ".data";
/// The suffix of a manifest, which lists the files of a checkpoint.
pub(crate) const MANIFEST_SUFFIX: &str = ".manifest";
/// The temporary name of a checkpoint's segment file while it is being written.
pub(crate) const TEMPORARY_SEGMENT: &str = "segment.new";
/// The temporary name of a checkpoint's segment file while it is being received from another
/// member.
pub(crate) const INCOMING_FILE: &str = "incoming.segment";
/// The name of the placeholder file that reserves disk space for the next checkpoint.
pub(crate) const RESERVE_FILE: &str = "reserve";
