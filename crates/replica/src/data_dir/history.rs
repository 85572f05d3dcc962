//! The [id of the history](crate::Replica::history_id), stored apart from the log: a member that restarts without a quorum
//! cannot apply its log, and must still refuse the members of another history.

use std::io;

use tenure_disk::{Disk, FrameError, SmallFile, SmallFileError, replace_file};

use super::names::HISTORY_FILE;

const FORMAT: SmallFile = SmallFile { magic: b"TENUREHI", version: 1 };

/// Writes the file durably.
pub fn keep<D: Disk>(disk: &D, history_id: u64) -> io::Result<()> {
    replace_file(disk, HISTORY_FILE, &FORMAT.encode(&history_id.to_le_bytes()))
}

/// Reads the file; none if there is none.
pub fn load<D: Disk>(disk: &D) -> io::Result<Option<u64>> {
    let Some(body) = FORMAT.load(disk, HISTORY_FILE)? else { return Ok(None) };
    let id = body[..].try_into().map_err(|_| SmallFileError::from(FrameError::Damaged))?;
    Ok(Some(u64::from_le_bytes(id)))
}
