//! A log file with rotation by size. A full file is renamed to a name with a timestamp, and a new
//! file is started. Other programs may also delete, rename or truncate the file at any time.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use crate::serve::log_outputs::Rotation;

/// The pattern of the timestamp in the name of a rotated file. `0` stands for any digit.
const TIME: &str = "0000-00-00T00-00-00.000000";

/// An open log file, which is rotated if `rotation` is set.
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    rotation: Option<Rotation>,
}

impl LogFile {
    /// Opens a file for appending, and creates it if it does not exist. Logs name keys and clients,
    /// so only the owner and the group may read a new file.
    pub(super) fn open(path: &Path, rotation: Option<Rotation>) -> io::Result<LogFile> {
        let file = OpenOptions::new().create(true).append(true).mode(0o640).open(path)?;
        Ok(LogFile { path: path.to_owned(), file, rotation })
    }

    /// Opens the path again if it no longer leads to the open file. If that fails, a renamed file
    /// remains in use. A deleted one does not: it would fill the disk, and nobody could read it.
    fn reopen_if_moved(&mut self) -> io::Result<()> {
        let open = self.file.metadata().ok();
        let named = fs::metadata(&self.path).ok();
        let id = |file: &fs::Metadata| (file.dev(), file.ino());
        if open.as_ref().zip(named.as_ref()).is_some_and(|(open, named)| id(open) == id(named)) {
            return Ok(());
        }
        match LogFile::open(&self.path, self.rotation) {
            Ok(reopened) => *self = reopened,
            Err(_) if open.is_some_and(|open| open.nlink() > 0) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Removes the last `bytes` of the file.
    pub(super) fn truncate_by(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(self.file.metadata()?.len().saturating_sub(bytes))
    }

    fn rotate(&mut self, rotation: Rotation) -> io::Result<()> {
        fs::rename(&self.path, self.old_path(&now()))?;
        *self = LogFile::open(&self.path, Some(rotation))?;
        self.remove_old(rotation)
    }

    /// Returns the path for a file that is rotated at `time`: `etcd.log` becomes
    /// `etcd-2026-12-22T18-46-21.123456.log`, nearly as in etcd.
    fn old_path(&self, time: &str) -> PathBuf {
        let (before, after) = self.name_parts();
        self.path.with_file_name(format!("{before}{time}{after}"))
    }

    /// Returns the parts of a rotated file's name before and after the timestamp.
    fn name_parts(&self) -> (String, String) {
        let text = |part: Option<&OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let extension =
            self.path.extension().map(|extension| format!(".{}", extension.to_string_lossy()));
        (format!("{}-", text(self.path.file_stem())), extension.unwrap_or_default())
    }

    fn remove_old(&self, rotation: Rotation) -> io::Result<()> {
        let (before, after) = self.name_parts();
        let is_old = |name: &str| {
            let time = name.strip_prefix(&before).and_then(|rest| rest.strip_suffix(&after));
            time.is_some_and(is_time)
        };
        let directory = self.path.parent().filter(|directory| !directory.as_os_str().is_empty());
        let mut old = Vec::new();
        for entry in fs::read_dir(directory.unwrap_or(Path::new(".")))? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(is_old) {
                old.push(entry.path());
            }
        }
        // Names sort by their timestamps, so this puts the newest file first.
        old.sort_unstable_by(|a, b| b.cmp(a));
        for (newer, path) in old.iter().enumerate() {
            let age = || fs::metadata(path).ok()?.modified().ok()?.elapsed().ok();
            let is_outdated =
                rotation.max_age.is_some_and(|max| age().is_some_and(|age| age > max));
            if is_outdated || rotation.max_backups.is_some_and(|max| newer >= max) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.reopen_if_moved()?;
        if let Some(rotation) = self.rotation
            && let length @ 1.. = self.file.metadata()?.len()
            && length + line.len() as u64 > rotation.file_bytes
        {
            // If the rotation fails, keep writing: an oversized file is better than no log.
            let _ = self.rotate(rotation);
        }
        self.file.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Returns the current time in the format of [`TIME`].
fn now() -> String {
    let mut time = String::new();
    SystemTime.format_time(&mut Writer::new(&mut time)).expect("a text takes everything");
    time.replace(':', "-").trim_end_matches('Z').to_owned()
}

fn is_time(text: &str) -> bool {
    let fits = |(found, wanted): (u8, u8)| {
        if wanted == b'0' { found.is_ascii_digit() } else { found == wanted }
    };
    text.len() == TIME.len() && text.bytes().zip(TIME.bytes()).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).expect("a directory");
        let mut names: Vec<_> = entries
            .map(|entry| entry.expect("a file").file_name().into_string().expect("text"))
            .collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn log_is_rotated_by_size_and_the_newest_files_are_kept() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.log");
        for others in ["a-b.log", "a-2026-12-22.log", "b.log"] {
            fs::write(directory.path().join(others), "").expect("a file");
        }
        let rotation = Rotation { file_bytes: 10, max_age: None, max_backups: Some(2) };
        for number in 0..9 {
            // Reopen the file each time, to check that its existing length counts.
            let mut log = LogFile::open(&path, Some(rotation)).expect("a file");
            writeln!(log, "line {number}").expect("there is space");
        }
        let names = names(directory.path());
        let old: Vec<_> = names.iter().filter(|name| name.len() > TIME.len()).collect();
        assert_eq!((names.len(), old.len()), (6, 2), "{names:?}");
        assert_eq!(fs::read_to_string(&path).expect("the file"), "line 8\n");
        let newest = old.last().expect("old files");
        assert_eq!(
            fs::read_to_string(directory.path().join(newest)).expect("an old file"),
            "line 7\n"
        );
    }

    #[test]
    fn rotated_files_expire_and_nothing_is_rotated_without_a_limit() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let rotation =
            Rotation { file_bytes: 1, max_age: Some(std::time::Duration::ZERO), max_backups: None };
        let mut log = LogFile::open(&path, Some(rotation)).expect("a file");
        for _ in 0..3 {
            log.write_all(b"line\n").expect("there is space");
        }
        assert!(names(directory.path()).len() <= 2, "the last one may be as young as now");
        let mut log = LogFile::open(&path, None).expect("a file");
        log.write_all(b"more\n").expect("there is space");
        assert_eq!(fs::read_to_string(&path).expect("the file"), "line\nmore\n");
    }

    #[test]
    fn log_continues_at_its_path_after_another_program_has_changed_the_file() {
        let changes: [fn(&Path) -> io::Result<()>; 4] = [
            |path| fs::remove_file(path),
            |path| fs::rename(path, path.with_extension("1")),
            |path| fs::rename(path, path.with_extension("1")).and_then(|()| fs::write(path, "")),
            |path| fs::write(path, ""),
        ];
        let rotation = Rotation { file_bytes: 10, max_age: None, max_backups: None };
        for rotation in [None, Some(rotation)] {
            for change in changes {
                let directory = tempfile::tempdir().expect("a directory");
                let path = directory.path().join("log");
                let mut log = LogFile::open(&path, rotation).expect("a file");
                log.write_all(b"before\n").expect("there is space");
                change(&path).expect("the file exists");
                log.write_all(b"after\n").expect("there is space");
                assert_eq!(fs::read_to_string(&path).expect("the file"), "after\n");
                let names = names(directory.path());
                assert!(!names.iter().any(|name| name.starts_with("log-")), "{names:?}");
            }
        }
    }

    #[test]
    fn lines_are_dropped_while_the_directory_is_deleted() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let mut log = LogFile::open(&path, None).expect("a file");
        fs::remove_dir_all(directory.path()).expect("it exists");
        log.write_all(b"dropped\n").expect_err("the deleted file must not grow");
        fs::create_dir(directory.path()).expect("it was deleted");
        log.write_all(b"kept\n").expect("there is space");
        assert_eq!(fs::read_to_string(&path).expect("the file"), "kept\n");
    }
}
