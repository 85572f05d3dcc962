//! The locations of etcd's and Tenure's files in a data directory. Both programs use the
//! directories `member/snap` and `member/wal`, with different file names.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use tenure_replica::MemberRecord;
use tenure_replica::data_dir::{CHECKPOINT_DIR, IDENTITY_FILE, LOG_DIR, MEMBER_DIR};
use tenure_runtime::Options;

use crate::error::{MigrateError, failed};
use crate::format::wal;

/// The name of a guard file that keeps etcd from starting on Tenure's log directory.
///
/// etcd treats a directory without a `*.wal` file as empty: it replaces the log, and serves an
/// empty store under the same cluster id. If it finds such a file and cannot read it, it exits.
const WAL_GUARD: &str = "tenure.wal";
const WAL_GUARD_TEXT: &str = "This directory holds the data of Tenure, which etcd cannot read. \
    This file keeps etcd from starting here and replacing it.\nTo move to etcd, use `tenure \
    migrate export`.\n";
/// The name of a directory that is created next to `member` to keep etcd from starting. If etcd
/// finds both directories, it exits before it writes anything.
const PROXY_GUARD: &str = "proxy";
/// The name of the subdirectory to which etcd's files are moved when Tenure takes over a data
/// directory. It is inside their original directory, which may be a mount point.
const BACKUP_DIR: &str = "etcd-backup";
/// The name of the file that marks the conversion of an etcd data directory as unfinished. It is
/// next to the backup of etcd's database.
///
/// The marker exists from before the first file is moved until Tenure has written the member's
/// identity file. Without the marker the backup is never read, because the member may have voted
/// and acknowledged entries since.
const UNFINISHED: &str = "unfinished";
/// The name of a file that Gardener's etcd-backup-restore creates next to the data directory, if it
/// is missing, before each start of a member.
const GARDENER_MARKER: &str = "safe_guard";

/// The data directory and the log directory of a member.
#[derive(Clone, Debug)]
pub struct Layout {
    data_dir: PathBuf,
    log_dir: PathBuf,
}

impl Layout {
    /// Creates the layout for a data directory and an optional `--wal-dir`.
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Layout {
        let log_dir =
            wal_dir.map_or_else(|| data_dir.join(MEMBER_DIR).join(LOG_DIR), Path::to_owned);
        Layout { data_dir: data_dir.to_owned(), log_dir }
    }

    /// Creates the layout of a member with these options.
    pub fn from_options(options: &Options) -> Layout {
        Layout::new(&options.data_dir, options.log_dir.as_deref())
    }

    pub(crate) fn log_dir(&self) -> &Path {
        &self.log_dir
    }

    pub(crate) fn snap_dir(&self) -> PathBuf {
        self.data_dir.join(MEMBER_DIR).join(CHECKPOINT_DIR)
    }

    /// Returns the log directory that is used without `--wal-dir`. The file that keeps etcd from
    /// starting is always put here too, because etcd may be started without the flag.
    fn default_log_dir(&self) -> PathBuf {
        self.data_dir.join(MEMBER_DIR).join(LOG_DIR)
    }

    fn unfinished(&self) -> PathBuf {
        self.snap_dir().join(BACKUP_DIR).join(UNFINISHED)
    }

    /// Returns the paths of the two files that store a snapshot from etcd's leader. The first has
    /// the database. The second has the sender's id followed by the Raft snapshot, and exists only
    /// once the member has accepted the snapshot.
    pub(crate) fn received_snapshot(&self) -> (PathBuf, PathBuf) {
        (self.snap_dir().join("received-database"), self.snap_dir().join("received-snapshot"))
    }

    /// Checks that the directories can be listed, since an unreadable directory would look empty.
    ///
    /// # Errors
    ///
    /// Fails if the data directory is missing, if it is the subdirectory `member` of a data
    /// directory or a copy of that, or if an existing directory cannot be listed.
    pub fn check_access(&self) -> Result<(), MigrateError> {
        fs::read_dir(&self.data_dir).map_err(failed("read", &self.data_dir))?;
        let has = |name| self.data_dir.join(name).exists();
        if has(IDENTITY_FILE) && has(CHECKPOINT_DIR) && !has(MEMBER_DIR) {
            let why = "it has a member's files, which belong in the subdirectory `member` of a \
                data directory. Copy it to DIRECTORY/member, and name DIRECTORY instead";
            return Err(failed("use", &self.data_dir)(io::Error::other(why)));
        }
        for directory in [self.snap_dir(), self.log_dir.clone()] {
            if let Some(error) =
                fs::read_dir(&directory).err().filter(|it| it.kind() != io::ErrorKind::NotFound)
            {
                return Err(failed("read", &directory)(error));
            }
        }
        Ok(())
    }

    /// Checks that Gardener's etcd-backup-restore does not manage the data directory. That tool
    /// deletes a directory in which it cannot read etcd's files.
    pub(crate) fn check_not_managed(&self) -> Result<(), MigrateError> {
        // The file is inside the data directory if the tool's path for it ends with a slash.
        let directories = self.data_dir.ancestors().take(2);
        match directories.map(|it| it.join(GARDENER_MARKER)).find(|path| path.is_file()) {
            Some(path) => Err(MigrateError::Unsupported {
                why: format!(
                    "{} shows that Gardener's etcd-backup-restore manages this member. That tool \
                     would delete Tenure's data before the next start: remove the tool, and then \
                     that file",
                    path.display()
                ),
            }),
            None => Ok(()),
        }
    }

    /// Whether the data directory belongs to Tenure, that is, has Tenure's identity file.
    pub fn belongs_to_tenure(&self) -> bool {
        self.data_dir.join(MEMBER_DIR).join(IDENTITY_FILE).exists()
    }

    /// Whether the data directory contains etcd's data and has not been converted to Tenure's
    /// format yet.
    pub fn belongs_to_etcd(&self) -> bool {
        let has = |directory: &Path, is_data: fn(&str) -> bool| {
            self.etcd_files(directory).iter().any(|(name, _)| is_data(name))
        };
        let has_log = |directory: &Path| has(directory, |name| extension(name) == "wal");
        !self.belongs_to_tenure()
            && (has_log(&self.log_dir)
                || has_log(&self.default_log_dir())
                || has(&self.snap_dir(), |name| name == "db"))
    }

    /// Returns the path of an etcd WAL segment in the log directory, if there is one. A directory
    /// that belongs to Tenure should have none.
    pub fn stray_segment(&self) -> Option<PathBuf> {
        files(&self.log_dir)
            .into_iter()
            .find(|(name, _)| is_etcds(name) && extension(name) == "wal")
            .map(|(_, path)| path)
    }

    /// Returns the names and paths of etcd's files in `directory`, sorted by name. This includes
    /// files that an interrupted conversion to Tenure's format has moved to the backup
    /// subdirectory.
    pub(crate) fn etcd_files(&self, directory: &Path) -> Vec<(String, PathBuf)> {
        let mut found = if self.unfinished().exists() {
            files(&directory.join(BACKUP_DIR))
        } else {
            Vec::new()
        };
        // A moved file takes precedence: an etcd that was started after the interruption may have
        // created an empty database before it exited.
        let in_place: Vec<_> = files(directory)
            .into_iter()
            .filter(|(name, _)| found.iter().all(|(moved, _)| moved != name))
            .collect();
        found.extend(in_place);
        found.retain(|(name, _)| is_etcds(name));
        found.sort();
        found
    }

    /// Whether the data directory is empty. The directory `proxy`, which Tenure creates to keep
    /// etcd from starting, is ignored: it remains when an operator removes only `member`.
    pub fn is_empty(&self) -> bool {
        let mut entries = self.data_dir.read_dir().into_iter().flatten();
        entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == PROXY_GUARD))
    }

    /// Durably creates guards, which make etcd refuse to start on the data directory: a directory
    /// `proxy`, and a `*.wal` file that etcd cannot read.
    ///
    /// # Errors
    ///
    /// Fails if a guard cannot be written.
    pub fn keep_etcd_out(&self) -> Result<(), MigrateError> {
        create_directory(&self.data_dir.join(PROXY_GUARD))?;
        for directory in [&self.log_dir, &self.default_log_dir()] {
            create_directory(directory)?;
            if !directory.join(WAL_GUARD).exists() {
                write_durably(&directory.join(WAL_GUARD), WAL_GUARD_TEXT.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Makes etcd refuse to start on the data directory, and moves its files into backup
    /// subdirectories. [`Layout::etcd_files`] still finds the files until [`Layout::finish`] is
    /// called.
    pub(crate) fn move_aside(&self) -> Result<(), MigrateError> {
        self.keep_etcd_out()?;
        let directories = [self.snap_dir(), self.log_dir.clone()];
        directories
            .iter()
            .try_for_each(|directory| create_directory(&directory.join(BACKUP_DIR)))?;
        write_durably(
            &self.unfinished(),
            b"Tenure was interrupted while it took over this directory. Start it again.\n",
        )?;
        for directory in directories {
            let backup = directory.join(BACKUP_DIR);
            for (name, path) in self.etcd_files(&directory) {
                fs::rename(&path, backup.join(name)).map_err(failed("move", &path))?;
            }
            sync(&backup)?;
            sync(&directory)?;
        }
        Ok(())
    }

    /// Marks the conversion of etcd's data directory as finished. Call this once Tenure has written
    /// the member's identity file.
    pub(crate) fn finish(&self) -> Result<(), MigrateError> {
        remove_durably(&self.unfinished())
    }

    /// Returns the backup directories to which etcd's files were moved when the data directory was
    /// converted to Tenure's format.
    pub fn backups(&self) -> Vec<PathBuf> {
        [self.snap_dir(), self.log_dir.clone()]
            .map(|it| it.join(BACKUP_DIR))
            .into_iter()
            .filter(|it| it.exists())
            .collect()
    }

    /// Removes the backups of etcd's files, and returns their size in bytes. The member may be
    /// running.
    ///
    /// # Errors
    ///
    /// Returns [`MigrateError::Refused`], and removes nothing, if Tenure has not taken over the
    /// directory, or if the backup of the WAL is missing or belongs to another member. Also fails
    /// if a file cannot be read or removed.
    pub fn remove_backups(&self) -> Result<u64, MigrateError> {
        if !self.belongs_to_tenure() {
            return Err(MigrateError::Refused(format!(
                "Tenure has not taken over {}: nothing is removed",
                self.data_dir.display()
            )));
        }
        if self.backups() == [self.snap_dir().join(BACKUP_DIR)] {
            return Err(MigrateError::Refused(format!(
                "{} has no backup of etcd's WAL: pass the member's --wal-dir. Nothing is removed",
                self.log_dir.display()
            )));
        }
        self.check_owner_of_backup()?;
        let mut bytes = 0;
        for backup in self.backups() {
            bytes += files(&backup)
                .iter()
                .filter_map(|(_, path)| path.metadata().ok())
                .map(|it| it.len())
                .sum::<u64>();
            fs::remove_dir_all(&backup).map_err(failed("remove", &backup))?;
        }
        Ok(bytes)
    }

    /// Fails if the backup of etcd's WAL belongs to another member.
    fn check_owner_of_backup(&self) -> Result<(), MigrateError> {
        let path = self.data_dir.join(MEMBER_DIR).join(IDENTITY_FILE);
        let own = MemberRecord::parse(&fs::read(&path).map_err(failed("read", &path))?)
            .map(|it| it.identity)
            .ok_or_else(|| {
                MigrateError::Refused(format!("{} is damaged: nothing is removed", path.display()))
            })?;
        let segments = files(&self.log_dir.join(BACKUP_DIR))
            .into_iter()
            .filter(|(name, _)| wal::sequence_of(name).is_some());
        let mut owners = segments.filter_map(|(_, path)| wal::owner_of(File::open(path).ok()?));
        match owners
            .find(|it| (it.cluster_id, it.member_id) != (own.cluster_id, own.member_id.as_u64()))
        {
            Some(other) => Err(MigrateError::Refused(format!(
                "{} has the WAL of member {:x} of cluster {:x}, and the data directory is that of \
                 member {:x} of cluster {:x}: check --wal-dir. Nothing is removed",
                self.log_dir.display(),
                other.member_id,
                other.cluster_id,
                own.member_id.as_u64(),
                own.cluster_id
            ))),
            None => Ok(()),
        }
    }
}

fn extension(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(_, extension)| extension)
}

/// Whether a file with this name belongs to etcd.
fn is_etcds(name: &str) -> bool {
    // etcd defragments into `db.tmp.<number>`, and receives a snapshot into `tmp<number>`.
    let is_temporary = ["db.tmp.", "tmp"]
        .into_iter()
        .filter_map(|it| name.strip_prefix(it))
        .any(|it| it.parse::<u64>().is_ok());
    name == "db"
        || is_temporary
        || name != WAL_GUARD && ["wal", "snap", "db", "tmp", "broken"].contains(&extension(name))
}

/// Returns the names and paths of the entries of a directory. An unreadable directory yields no
/// entries: the error is reported when the directory is next opened.
fn files(directory: &Path) -> Vec<(String, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
        .collect()
}

fn sync(directory: &Path) -> Result<(), MigrateError> {
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    File::open(directory).and_then(|file| file.sync_all()).map_err(failed("sync", directory))
}

fn sync_parent(path: &Path) -> Result<(), MigrateError> {
    sync(path.parent().expect("it is in a directory"))
}

pub(crate) fn create_directory(path: &Path) -> Result<(), MigrateError> {
    if path.is_dir() {
        return Ok(());
    }
    DirBuilder::new().mode(0o700).create(path).map_err(failed("create", path))?;
    sync_parent(path)
}

pub(crate) fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), MigrateError> {
    let write = |mut file: File| file.write_all(bytes).and_then(|()| file.sync_all());
    File::create(path).and_then(write).map_err(failed("write", path))?;
    sync_parent(path)
}

/// Removes a file if it exists, and syncs its directory.
pub(crate) fn remove_durably(path: &Path) -> Result<(), MigrateError> {
    match fs::remove_file(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(failed("remove", path)(error)),
    }
}
