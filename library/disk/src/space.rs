//! Reserves a little space for small files: a member must be able to start, and to pin a peer, on a
//! disk that others have filled.

use std::io;

use crate::disk::{Disk, DiskFile, exists, is_full, remove_if_there};

/// The file that reserves space, and contains no data.
pub const SPACE_FILE: &str = "headroom";
/// More than a new file and its name take on any file system.
pub(crate) const SPACE_BYTES: u64 = 1 << 20;

/// Reserves space for small files: 1 MiB, or as little as 128 KiB if the disk is nearly full.
pub fn keep_space<D: Disk>(disk: &D) -> io::Result<()> {
    let is_there = exists(disk, SPACE_FILE)?;
    let opened = if is_there { disk.open(SPACE_FILE) } else { disk.create(SPACE_FILE) };
    let kept = opened.and_then(|mut file| {
        // A start on a full disk uses a little of the reserve. The rest is kept for the next start,
        // before others take it.
        let mut bytes = SPACE_BYTES;
        while let Err(error) = reserve(&mut file, bytes) {
            bytes -= bytes / 8;
            if !is_full(&error) || bytes < SPACE_BYTES / 8 {
                return Err(error);
            }
        }
        // Without a sync others may have the space after a power failure.
        file.sync()
    });
    match kept {
        Ok(()) if is_there => Ok(()),
        Ok(()) => disk.sync_directory(),
        Err(error) if is_full(&error) => remove_if_there(disk, SPACE_FILE).map(drop),
        Err(error) => Err(error),
    }
}

/// Reserves space for a file.
pub fn reserve<F: DiskFile>(file: &mut F, bytes: u64) -> io::Result<()> {
    // If nothing can be reserved, the file is filled with zeros.
    if file.reserve(bytes)? { Ok(()) } else { file.allocate(bytes) }
}
