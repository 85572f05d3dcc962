//! The names of all files in a data directory.
//!
//! The log defines the names of its own files, and the disk those of the files that it uses itself (`lock`, `headroom`,
//! `*.new`).

use tenure_disk::{SPACE_FILE, TEMPORARY_SUFFIX};

/// The directory of a member in its data directory. It contains the small files.
pub const MEMBER_DIR: &str = "member";
/// The directory of the log, in the member's directory.
pub const LOG_DIR: &str = "wal";
/// The directory of the checkpoints, in the member's directory.
pub const CHECKPOINT_DIR: &str = "snap";

/// The member that the directory belongs to.
pub const IDENTITY_FILE: &str = "identity";
/// The configuration that this member began with.
pub const FIRST_CONFIGURATION_FILE: &str = "first";
/// The flags and the members that it was told of at that time.
pub const BOOTSTRAP_RECORD_FILE: &str = "beginning";
/// The data directory and latest start of each known peer.
pub const PEERS_FILE: &str = "peers";
/// The latest start had the flag `--force-new-cluster`. It contains no data.
pub const FORCED_FILE: &str = "forced";
/// The id of the history that the log belongs to, once it is known.
pub const HISTORY_FILE: &str = "history";
/// The hash of the state that the cluster was restored with, if it was.
pub const RESTORED_FILE: &str = "restored";
/// A peer knows this member with another data directory, so it must not start. It contains the message.
pub const DISOWNED_FILE: &str = "disowned";

/// In the directory of the log: the rest of the name has the directory id and the boot of the last start with this log.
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

/// Whether a file may be in the directory of a member that has no identity yet: one that is written before the identity,
/// or an unfinished file.
pub(crate) fn is_before_identity(name: &str) -> bool {
    let before = [FIRST_CONFIGURATION_FILE, BOOTSTRAP_RECORD_FILE, RESTORED_FILE];
    let unfinished = name.strip_suffix(TEMPORARY_SUFFIX);
    name == SPACE_FILE
        || before.contains(&name)
        || unfinished.is_some_and(|name| name == IDENTITY_FILE || before.contains(&name))
}
