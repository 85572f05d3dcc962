//! The settings of the key-value store's continuous backup.

use tenure_backup::{ContinuousBackup, Settings};

/// The configuration of a cluster's continuous backup.
#[derive(Clone, Debug)]
pub struct BackupConfig {
    /// The backup's bucket and encryption keys.
    pub archive: ContinuousBackup,
    /// The upload intervals, the retention and the object sizes.
    pub settings: Settings,
    /// Maximum size of the log, in bytes, that a member retains because it is not uploaded yet.
    pub max_log_bytes: u64,
}
