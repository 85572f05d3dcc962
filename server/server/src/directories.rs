//! Detects that a directory of a running member was moved.
//!
//! The open log would follow a move, so the member would go on acknowledging writes that a restart
//! does not find.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_replica::data_dir::{LOG_DIR, MEMBER_DIR};

use crate::config::Config;
use crate::error::ServeError;

/// The interval at which a running member checks the paths of its directories.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The paths of a member's directories, each with the inode that the member has opened.
#[derive(Clone)]
pub(crate) struct Directories(Vec<((u64, u64), PathBuf)>);

impl Directories {
    /// Records the directories, which the member must have opened.
    pub(crate) fn record(config: &Config) -> Directories {
        let member = config.data_dir.join(MEMBER_DIR);
        let log = config.wal_dir.clone().unwrap_or_else(|| member.join(LOG_DIR));
        let paths = if config.host.is_simulated() { Vec::new() } else { vec![member, log] };
        let with_inode = |path: PathBuf| Some((inode(&path).ok()?, path));
        Directories(paths.into_iter().filter_map(with_inode).collect())
    }

    /// Waits until a directory has moved, and returns the error that says so.
    pub(crate) async fn moved(&self) -> ServeError {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(error) = self.check().await {
                return error;
            }
        }
    }

    /// Returns the error with which the member has stopped, unless a move explains it. Under load,
    /// a file operation usually fails before the next periodic check.
    pub(crate) async fn explain(&self, error: ServeError) -> ServeError {
        tokio::time::timeout(CHECK_INTERVAL, self.check()).await.ok().flatten().unwrap_or(error)
    }

    async fn check(&self) -> Option<ServeError> {
        if self.0.is_empty() {
            return None;
        }
        let Directories(opened) = self.clone();
        // A stalled file system must not block the runtime.
        let find = move || opened.into_iter().find(|(was, path)| has_moved(path, *was));
        let (_, path) = tokio::task::spawn_blocking(find).await.ok()??;
        Some(ServeError::Moved { path })
    }
}

/// Whether `path` is gone, or names another inode than `was`. Any other error may be temporary.
fn has_moved(path: &Path, was: (u64, u64)) -> bool {
    inode(path).map_or_else(|error| error.kind() == ErrorKind::NotFound, |is| is != was)
}

fn inode(path: &Path) -> std::io::Result<(u64, u64)> {
    fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}
