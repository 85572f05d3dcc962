//! The flags of the continuous backup.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tenure_backup::{ContinuousBackup, Encryption, Settings};
use tenure_server::BackupConfig;

/// The maximum of `--backup-retention` and `--backup-interval`, in days.
const MAX_DAYS: u64 = 36_500;

/// The flags of `serve` that configure the continuous backup.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Continuous backup")]
#[expect(clippy::struct_field_names, reason = "they are the names of the flags")]
pub(super) struct BackupArguments {
    /// Backup destination: s3://BUCKET/PREFIX (configured by the AWS_* variables), or a
    /// file:///DIRECTORY that all members share [default: none]
    #[arg(long, value_name = "URL", default_value = "", hide_default_value = true)]
    backup_url: String,
    /// A file with the key that encrypts the backup, as from `openssl rand -hex 32`. Further lines
    /// are older keys
    #[arg(long, value_name = "FILE", conflicts_with = "backup_unencrypted")]
    backup_key_file: Option<PathBuf>,
    /// Upload without encryption, including password hashes and the secret that signs tokens
    #[arg(long)]
    backup_unencrypted: bool,
    /// Retention period for point-in-time restores, such as 36h or 30d
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "7d",
        value_parser = |text: &str| duration(text, Duration::from_secs(10))
    )]
    backup_retention: Duration,
    /// How often new writes are uploaded
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "5s",
        value_parser = |text: &str| duration(text, Duration::from_millis(100))
    )]
    backup_interval: Duration,
    /// How much of the log is kept while the bucket is unreachable, in bytes; beyond that the
    /// backup gets a gap
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 30, value_parser = byte_count)]
    backup_max_log_bytes: u64,
}

impl BackupArguments {
    /// Returns the environment variables with which `tenure backup` reads this backup.
    pub(super) fn variables(&self) -> Vec<(&'static str, OsString)> {
        let key_file = self.backup_key_file.clone().unwrap_or_default();
        let mut variables = vec![
            ("TENURE_BACKUP_URL", OsString::from(&self.backup_url)),
            ("TENURE_BACKUP_KEY_FILE", key_file.into()),
        ];
        variables.retain(|(_, value)| !value.is_empty());
        variables
    }

    /// Returns the backup configuration, or `None` without `--backup-url`.
    ///
    /// Reads the key file but does not contact the bucket: a member with data must be able to start
    /// while the bucket is unreachable.
    pub(super) fn config(&self) -> Result<Option<BackupConfig>, String> {
        if self.backup_url.is_empty() {
            let is_meant = self.backup_key_file.is_some() || self.backup_unencrypted;
            return if is_meant {
                Err("--backup-url is missing, so nothing would be backed up".to_owned())
            } else {
                Ok(None)
            };
        }
        if self.backup_key_file.is_none() && !self.backup_unencrypted {
            return Err("--backup-url needs --backup-key-file (make one with \
                `openssl rand -hex 32`, and keep a copy elsewhere), \
                or --backup-unencrypted"
                .to_owned());
        }
        let mut settings = Settings::default();
        (settings.retention, settings.interval) = (self.backup_retention, self.backup_interval);
        let archive = open_archive(&self.backup_url, self.backup_key_file.as_deref())?;
        Ok(Some(BackupConfig { archive, settings, max_log_bytes: self.backup_max_log_bytes }))
    }
}

/// Opens the backup archive that `--backup-url` and `--backup-key-file` specify.
pub(crate) fn open_archive(url: &str, key_file: Option<&Path>) -> Result<ContinuousBackup, String> {
    let read = |path: &Path| {
        let keys = std::fs::read(path).map_err(|error| error.to_string());
        let keys = keys
            .and_then(|keys| Encryption::from_key_file(&keys).map_err(|error| error.to_string()));
        keys.map_err(|why| format!("--backup-key-file {}: {why}", path.display()))
    };
    let encryption = key_file.map_or(Ok(Encryption::none()), read)?;
    ContinuousBackup::open(url, encryption).map_err(|error| format!("--backup-url: {error}"))
}

fn byte_count(text: &str) -> Result<u64, &'static str> {
    let bytes = text.parse().ok().filter(|&bytes| bytes > 0);
    bytes
        .ok_or("it must be a positive number of bytes without a unit, such as 1073741824 for 1 GiB")
}

/// Parses a duration in Go's notation or in days (`30d`), which must be between `min` and
/// `MAX_DAYS`.
pub(super) fn duration(text: &str, min: Duration) -> Result<Duration, String> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u16>().ok());
    let other = || {
        tenure_ctl::duration::parse_ns(text)
            .and_then(|ns| u64::try_from(ns).ok())
            .map(Duration::from_nanos)
    };
    let duration = days.map(|days| Duration::from_hours(24 * u64::from(days))).or_else(other);
    duration
        .filter(|&duration| (min..=Duration::from_hours(24 * MAX_DAYS)).contains(&duration))
        .ok_or_else(|| {
            format!("it must be a duration like 5s, 36h or 30d, from {min:?} to {MAX_DAYS}d")
        })
}
