//! Reserves a little disk space for small files. A member must be able to start, and to store a
//! peer's directory id, on a disk that other programs have filled.

use std::io;

use crate::disk::{Disk, DiskFile, exists, is_full, remove_if_exists};

/// The name of a file that reserves a little disk space, so that small files can still be written
/// on a full disk. It contains no data, and is removed to release the space.
pub const SPACE_FILE: &str = "headroom";
/// The disk space that is reserved for writing small files on a full disk: more than a new file and
/// its directory entry take on any file system.
pub(crate) const SPACE_BYTES: u64 = 1 << 20;

/// Reserves space for small files in [`SPACE_FILE`]: 1 MiB, or as little as 128 KiB if the disk is
/// nearly full. If even that is not available, removes the file and returns `Ok`.
///
/// # Errors
///
/// Fails if a disk operation fails for another reason than a full disk.
pub fn keep_space<D: Disk>(disk: &D) -> io::Result<()> {
    let is_there = exists(disk, SPACE_FILE)?;
    let opened = if is_there { disk.open(SPACE_FILE) } else { disk.create(SPACE_FILE) };
    let kept = opened.and_then(|mut file| {
        // A start on a full disk uses a little of the reserve. Reserve the rest again for the next
        // start, before other programs take it.
        let mut bytes = SPACE_BYTES;
        while let Err(error) = reserve(&mut file, bytes) {
            bytes -= bytes / 8;
            if !is_full(&error) || bytes < SPACE_BYTES / 8 {
                return Err(error);
            }
        }
        // Without a sync, a power failure may undo the reservation.
        file.sync()
    });
    match kept {
        Ok(()) if is_there => Ok(()),
        Ok(()) => disk.sync_directory(),
        Err(error) if is_full(&error) => remove_if_exists(disk, SPACE_FILE).map(drop),
        Err(error) => Err(error),
    }
}

/// Ensures that `file` has `bytes` of disk space: by a reservation if the file system supports
/// that, and otherwise by extending the file.
///
/// # Errors
///
/// Fails if the disk is full, or a disk operation fails.
pub fn reserve<F: DiskFile>(file: &mut F, bytes: u64) -> io::Result<()> {
    // Without support for reservations, only writing zeros allocates the space.
    if file.reserve(bytes)? { Ok(()) } else { file.allocate(bytes) }
}
