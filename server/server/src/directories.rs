//! Guards against two mistakes with a data directory: moving it under a running member, and
//! starting the member as root once.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_replica::data_dir::{IDENTITY_FILE, LOG_DIR, MEMBER_DIR};

use crate::config::{Config, ConfigError};

/// The interval at which a running member checks the paths of its directories.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Checks that this process may start the member in `data_dir`.
///
/// # Errors
///
/// Fails if root is about to start the member of another user. Each start rewrites the identity
/// file, which that user could then no longer read.
pub fn check_user(data_dir: &Path) -> Result<(), ConfigError> {
    let member = data_dir.join(MEMBER_DIR);
    let Ok(identity) = fs::metadata(member.join(IDENTITY_FILE)) else { return Ok(()) };
    let owner = identity.uid();
    if owner == 0 || !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    // Some file systems give root's files to another user, as NFS does with `root_squash`.
    let new_file = tempfile::tempfile_in(&member).and_then(|file| file.metadata());
    if new_file.is_ok_and(|file| file.uid() != owner) {
        return Err(ConfigError::OtherUser { data_dir: data_dir.to_owned(), owner });
    }
    Ok(())
}

/// Returns a future that resolves with the path of one of the member's directories, once that path
/// no longer names the directory that it names now. The member must have opened them.
///
/// The open log would follow a move, so the member would go on acknowledging writes that a restart
/// does not find.
pub(crate) fn moved(config: &Config) -> impl Future<Output = PathBuf> + use<> {
    let member = config.data_dir.join(MEMBER_DIR);
    let log = config.wal_dir.clone().unwrap_or_else(|| member.join(LOG_DIR));
    let paths = if config.host.is_simulated() { Vec::new() } else { vec![member, log] };
    let with_inode = |path: PathBuf| Some((inode(&path).ok()?, path));
    let opened: Vec<_> = paths.into_iter().filter_map(with_inode).collect();
    async move {
        if opened.is_empty() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let opened = opened.clone();
            // A stalled file system must not block the runtime.
            let find = move || opened.into_iter().find(|(was, path)| has_moved(path, *was));
            if let Ok(Some((_, path))) = tokio::task::spawn_blocking(find).await {
                return path;
            }
        }
    }
}

/// Whether `path` is gone, or names another inode than `was`. Any other error may be temporary.
fn has_moved(path: &Path, was: (u64, u64)) -> bool {
    inode(path).map_or_else(|error| error.kind() == ErrorKind::NotFound, |is| is != was)
}

fn inode(path: &Path) -> std::io::Result<(u64, u64)> {
    fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}
