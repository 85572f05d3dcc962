//! The usage of each limit at which puts are refused: the quota, the memory budget and the disk.
//!
//! etcd has only the quota, so its stock alerts watch only the ratio of the state's size to
//! `etcd_server_quota_backend_bytes`. That gauge therefore reports the limit that is reached first,
//! converted to a size of the state.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_kv::Status;
use tokio::sync::Mutex;

/// The free space at which a volume counts as full. A member allocates space in large steps, for
/// log segments, value files and its reserve, and puts are refused when one of those steps fails.
const MARGIN_BYTES: u64 = 128 << 20;
/// The number of free inodes at which a volume counts as full.
const MARGIN_INODES: u64 = 64;
/// Maximum time that a scrape waits for the file system.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The usage of one limit.
pub(super) struct Space {
    pub(super) name: &'static str,
    pub(super) used_bytes: u64,
    pub(super) limit_bytes: u64,
}

/// Returns the usage of all limits that exist. `headroom_bytes` is from [`Volumes::headroom`].
pub(super) fn limits(status: &Status, headroom_bytes: Option<u64>) -> Vec<Space> {
    // The part of the state that is in memory takes disk space twice: in a checkpoint, and in the
    // reserve for the next one.
    let disk_bytes = (status.values.file_bytes + 2 * status.resident_bytes).max(1);
    let limits = [
        ("quota", status.replica.state_bytes, status.quota_bytes),
        ("memory", status.index_bytes, status.index_limit_bytes),
        ("disk", disk_bytes, headroom_bytes.map(|bytes| bytes.saturating_add(disk_bytes))),
    ];
    let space = |(name, used_bytes, limit): (_, _, Option<u64>)| {
        Some(Space { name, used_bytes, limit_bytes: limit? })
    };
    limits.into_iter().filter_map(space).collect()
}

/// Returns the size at which a state of `state_bytes` reaches the first of `limits`, if all its
/// parts grow in proportion. Returns -1, as etcd does, if there is no limit.
pub(super) fn effective_quota(state_bytes: u64, limits: &[Space]) -> i64 {
    let convert = |space: &Space| {
        u128::from(state_bytes) * u128::from(space.limit_bytes)
            / u128::from(space.used_bytes.max(1))
    };
    limits.iter().map(convert).min().map_or(-1, |bytes| bytes.try_into().unwrap_or(i64::MAX))
}

/// The directories of a member's checkpoints and of its log, which may be on different volumes.
/// They are locked while they are examined, so that a hung file system blocks only one thread.
pub(super) struct Volumes(Arc<Mutex<(PathBuf, PathBuf)>>);

impl Volumes {
    pub(super) fn new(data_dir: PathBuf, log_dir: PathBuf) -> Volumes {
        Volumes(Arc::new(Mutex::new((data_dir, log_dir))))
    }

    /// Returns the number of bytes by which the member's files can still grow, or `None` if the
    /// file system does not tell.
    pub(super) async fn headroom(&self) -> Option<u64> {
        let examine = async {
            let directories = self.0.clone().lock_owned().await;
            let examine = move || {
                let (data_dir, log_dir) = &*directories;
                // The log does not grow with the state, so its volume matters only once it is full.
                if headroom(log_dir) == Some(0) { Some(0) } else { headroom(data_dir) }
            };
            tokio::task::spawn_blocking(examine).await.ok()?
        };
        tokio::time::timeout(DISK_TIMEOUT, examine).await.ok()?
    }
}

fn headroom(directory: &Path) -> Option<u64> {
    // File systems without a fixed number of blocks or inodes report a total of zero.
    let volume = rustix::fs::statvfs(directory).ok().filter(|volume| volume.f_blocks > 0)?;
    if volume.f_files > 0 && volume.f_favail < MARGIN_INODES {
        return Some(0);
    }
    Some(volume.f_bavail.saturating_mul(volume.f_frsize).saturating_sub(MARGIN_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_has_the_ratio_of_the_fullest_limit() {
        let space = |used_bytes, limit_bytes| Space { name: "", used_bytes, limit_bytes };
        assert_eq!(effective_quota(900, &[space(900, 5000), space(1, 10)]), 5000);
        assert_eq!(effective_quota(900, &[space(900, 5000), space(9, 10)]), 1000);
        assert_eq!(effective_quota(1, &[space(0, 5000)]), 5000);
        assert_eq!(effective_quota(900, &[space(1, u64::MAX)]), i64::MAX);
        assert_eq!(effective_quota(900, &[]), -1);
    }
}
