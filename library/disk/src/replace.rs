//! Atomic replacement of files: write a temporary file, sync it, rename it, and sync the directory.

use std::io;

use crate::disk::{Disk, DiskFile, is_full, remove_if_exists};

/// The name suffix of temporary files, which may be incomplete.
pub const TEMPORARY_SUFFIX: &str = ".new";

/// Replaces the content of a small file atomically and durably: after a crash it has the old
/// content or the new.
///
/// # Errors
///
/// Fails if the disk is full, or a disk operation fails. The file may then have either content.
pub fn replace_file<D: Disk>(disk: &D, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = &format!("{name}{TEMPORARY_SUFFIX}");
    if let Err(error) = write(disk, temporary, bytes) {
        if is_full(&error) {
            // The incomplete file would occupy space that other files need.
            let _ = disk.remove(temporary);
        }
        return Err(error);
    }
    disk.rename(temporary, name)?;
    disk.sync_directory()
}

fn write<D: Disk>(disk: &D, temporary: &str, bytes: &[u8]) -> io::Result<()> {
    remove_if_exists(disk, temporary)?;
    let mut file = disk.create(temporary)?;
    file.write_at(0, bytes)?;
    file.sync()
}

/// Removes the temporary files that an earlier process left behind. No other process may be using
/// the directory.
///
/// # Errors
///
/// Fails if the directory cannot be listed, or a file cannot be removed.
pub fn clear_leftovers<D: Disk>(disk: &D) -> io::Result<()> {
    for name in disk.list()?.iter().filter(|name| name.ends_with(TEMPORARY_SUFFIX)) {
        disk.remove(name)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_disk::MemoryDisk;
    use crate::space::{SPACE_BYTES, SPACE_FILE, keep_space};

    fn replace(disk: &MemoryDisk, bytes: &[u8]) -> io::Result<()> {
        replace_file(disk, "file", bytes)
    }

    #[test]
    fn remaining_reserve_is_kept_for_the_next_start() {
        let disk = MemoryDisk::new();
        keep_space(&disk).expect("there is space");
        for start in 1..=10 {
            disk.set_capacity_bytes(Some(disk.used_bytes()));
            keep_space(&disk).expect("it has some");
            disk.remove(SPACE_FILE).expect("there is a reserve");
            replace(&disk, &vec![7; 100 * start]).expect("space was kept for this");
            keep_space(&disk).expect("most of it is left");
        }
    }

    #[test]
    fn reserve_allows_replacing_a_small_file_on_a_full_disk() {
        let disk = MemoryDisk::new();
        keep_space(&disk).expect("there is space");
        replace(&disk, b"old").expect("there is space");
        disk.set_capacity_bytes(Some(SPACE_BYTES + 3));
        replace(&disk, b"new").expect_err("the reserve is not used unasked");
        disk.remove(SPACE_FILE).expect("it is there");
        replace(&disk, b"new").expect("space was kept for this");
        assert_eq!(disk.content("file").as_deref(), Some(&b"new"[..]));
        disk.set_capacity_bytes(Some(3));
        keep_space(&disk).expect("it can be without");
        let error = replace(&disk, b"newer").expect_err("there is no more space");
        assert!(is_full(&error), "{error}");
        assert_eq!(disk.names(), ["file"], "nothing half written is left");
        disk.set_capacity_bytes(None);
        keep_space(&disk).expect("there is space again");
        assert_eq!(disk.names(), ["file", SPACE_FILE]);
        assert!(disk.unsynced_names().is_empty());
    }

    #[test]
    fn leftover_temporary_files_are_removed() {
        let disk = MemoryDisk::new();
        for name in ["file", "file.new", "other.new"] {
            disk.place(name, b"");
        }
        clear_leftovers(&disk).expect("nothing fails");
        assert_eq!(disk.names(), ["file"]);
    }
}
