//! Tests of `RealDisk` on the real file system.
#![cfg(unix)]
#![expect(clippy::disallowed_methods, reason = "these tests look at real files")]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tenure_disk::{Disk, DiskError, DiskFile, RealDisk, read_exact_at};

#[test]
fn a_second_process_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let first = RealDisk::open(directory.path()).expect("the directory is free");
    let error = RealDisk::open(directory.path()).expect_err("the directory is taken");
    assert!(matches!(&error, DiskError::InUse { path } if path == directory.path()));
    assert!(error.to_string().contains("is in use by another process"), "{error}");
    drop(first);
    RealDisk::open(directory.path()).expect("the lock ends with its holder");
}

#[test]
fn a_directory_that_has_replaced_the_locked_one_is_not_changed() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("data");
    let disk = RealDisk::open(&path).expect("the directory is free");
    std::fs::rename(&path, parent.path().join("moved")).expect("nothing fails");
    let restored = RealDisk::open(&path).expect("the new directory is free");
    restored.create("file").expect("nothing fails");
    assert!(disk.create("other").is_err());
    assert!(disk.open("file").is_err());
    assert!(disk.rename("file", "other").is_err());
    assert!(disk.remove("file").is_err());
    assert_eq!(restored.list().expect("nothing fails"), ["file"]);
}

#[test]
fn directory_has_owner_only_permissions() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    let disk = RealDisk::open(&path).expect("the directory is free");
    disk.create("file").expect("nothing fails");
    let mode = |path: &Path| std::fs::metadata(path).expect("there").permissions().mode() & 0o777;
    assert_eq!(
        (mode(&path), mode(&path.join("file")), mode(&path.join("lock"))),
        (0o700, 0o600, 0o600)
    );
    assert_eq!(disk.list().expect("nothing fails"), ["file"], "the lock is none of the files");
}

#[test]
fn failure_to_create_the_directory_names_its_path() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("file"), b"").expect("nothing fails");
    let error = RealDisk::open(directory.path().join("file").join("log"))
        .expect_err("a file is no directory");
    assert!(error.to_string().contains("file/log"), "{error}");
}

#[test]
fn appends_of_any_size_mix_with_reads_and_writes() {
    const LEN: usize = 64 << 10;
    let directory = tempfile::tempdir().expect("a directory");
    let disk = RealDisk::open_for_log(directory.path()).expect("the directory is free");
    let mut file = disk.create("log").expect("nothing fails");
    file.allocate(LEN as u64).expect("there is space");
    let mut expected = Vec::new();
    for (len, byte) in [1, 4095, 4096, 100, 8, 9000, 0, 3180, 20_000, 7].into_iter().zip(1..) {
        file.append_at(expected.len() as u64, &vec![byte; len]).expect("it is written");
        expected.resize(expected.len() + len, byte);
        // The next append rewrites this block, and must keep the changed byte.
        if byte % 4 == 0 {
            file.write_at(expected.len() as u64 - 1, &[0xff]).expect("it is written");
            *expected.last_mut().expect("a byte") = 0xff;
        }
        let mut found = vec![0; expected.len()];
        read_exact_at(&file, 0, &mut found).expect("it is read");
        assert!(found == expected, "after append {byte}");
    }
    file.sync().expect("it is synced");
    expected.resize(LEN, 0);
    assert!(std::fs::read(directory.path().join("log")).expect("a file") == expected);
}

/// Like those of SquashFS, the directories of `/proc` cannot be synced.
#[cfg(target_os = "linux")]
#[test]
#[expect(clippy::disallowed_types, reason = "the path names a real file descriptor")]
fn a_volume_may_be_mounted_in_a_tree_that_cannot_be_synced() {
    use std::os::fd::AsRawFd;

    let volume = tempfile::tempdir().expect("a directory");
    let handle = std::fs::File::open(volume.path()).expect("nothing fails");
    let mount_point = format!("/proc/self/fd/{}", handle.as_raw_fd());
    for path in [format!("{mount_point}/data"), mount_point] {
        RealDisk::open(path).expect("the volume itself can be synced");
    }
}
