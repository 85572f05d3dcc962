//! The real directories in which state machines keep their databases, and the effect of a simulated
//! crash on them.
//!
//! A database that is dropped closes cleanly, and may write what a crash would have lost. So its
//! files are read while it is still open, and put back before it is reopened.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tempfile::TempDir;

/// A temporary directory. A state machine without a database has none.
pub(crate) struct Directory(Option<TempDir>);

/// The content of a [`Directory`] at one moment: the bytes of each file by its relative path, or
/// `None` for a subdirectory, which precedes its files.
#[derive(Default, Clone, PartialEq)]
pub(crate) struct Image(Vec<(PathBuf, Option<Vec<u8>>)>);

impl Directory {
    pub(crate) fn new(has_database: bool) -> Directory {
        Directory(has_database.then(|| TempDir::new().expect("a temporary directory is available")))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.as_ref().map_or(Path::new(""), TempDir::path)
    }

    pub(crate) fn capture(&self) -> Image {
        let mut image = Image::default();
        if self.0.is_some() {
            self.add_files(Path::new(""), &mut image)
                .expect("an idle database leaves its files alone");
        }
        image
    }

    fn add_files(&self, parent: &Path, image: &mut Image) -> io::Result<()> {
        for entry in fs::read_dir(self.path().join(parent))? {
            let entry = entry?;
            let path = parent.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                image.0.push((path.clone(), None));
                self.add_files(&path, image)?;
            } else {
                image.0.push((path, Some(fs::read(entry.path())?)));
            }
        }
        Ok(())
    }

    /// Returns a new directory with the files of `image`.
    pub(crate) fn with(image: &Image) -> Directory {
        let copy = Directory::new(true);
        for (name, bytes) in &image.0 {
            let path = copy.path().join(name);
            let created =
                bytes.as_ref().map_or_else(|| fs::create_dir(&path), |it| fs::write(&path, it));
            created.expect("the temporary directory can be written");
        }
        copy
    }
}

/// The directory of one member, across its restarts.
pub(crate) struct MemberDirectory {
    directory: Directory,
    /// The files after the database's last sync; `None` while it may be syncing again.
    synced: Option<Image>,
    /// The files that the last crash has left.
    crashed: Option<Image>,
}

impl MemberDirectory {
    pub(crate) fn new(has_database: bool) -> MemberDirectory {
        MemberDirectory { directory: Directory::new(has_database), synced: None, crashed: None }
    }

    /// Returns the directory for the member's next process.
    pub(crate) fn reopen(&mut self) -> &Path {
        self.before_sync();
        if let Some(image) = self.crashed.take()
            && self.directory.0.is_some()
        {
            self.directory = Directory::with(&image);
        }
        self.directory.path()
    }

    pub(crate) fn before_sync(&mut self) {
        self.synced = None;
    }

    pub(crate) fn after_sync(&mut self) {
        self.synced = Some(self.directory.capture());
    }

    /// Handles the crash of a process whose database is still open. A power loss undoes all
    /// transactions since the last sync.
    pub(crate) fn on_crash(&mut self, is_power_loss: bool) {
        let synced = if is_power_loss { self.synced.take() } else { None };
        self.crashed = Some(synced.unwrap_or_else(|| self.directory.capture()));
    }
}
