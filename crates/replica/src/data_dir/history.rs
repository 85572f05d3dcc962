//! The [id of the history](crate::Replica::history_id), stored apart from the log: a member that restarts without a quorum
//! cannot apply its log, and must still refuse the members of another history.
//!
//! ```text
//! id = survivor:16 generation:8 origin:40      bits; the first two are zero until a new cluster is forced
//! ```

use std::io;

use tenure_disk::{Disk, FrameError, SmallFile, SmallFileError, replace_file};

use super::names::HISTORY_FILE;

const FORMAT: SmallFile = SmallFile { magic: b"TENUREHI", version: 1 };

const ORIGIN_BITS: u32 = 40;
const ORIGIN: u64 = (1 << ORIGIN_BITS) - 1;

/// The id that the first leader gives a history, from the random id of its data directory.
pub(crate) fn first(directory_id: u64) -> u64 {
    (directory_id & ORIGIN).max(1)
}

/// The id of a history that a survivor continues alone.
pub(crate) fn forced(id: u64, directory_id: u64) -> u64 {
    directory_id << (ORIGIN_BITS + 8)
        | u64::from(generation(id).saturating_add(1)) << ORIGIN_BITS
        | id & ORIGIN
}

fn generation(id: u64) -> u8 {
    (id >> ORIGIN_BITS) as u8
}

/// Whether a forced new cluster has left the members of `other` behind: including those that its survivor never knew of, and
/// those that have lost their data and bootstrapped another history.
pub fn supersedes(id: u64, other: u64) -> bool {
    generation(id) > generation(other)
}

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
