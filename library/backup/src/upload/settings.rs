//! The settings of the uploads.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::point::SettingError;

/// The valid range of `Settings::object_bytes`. An object can exceed that setting by its last entry
/// or chunk, and must still be below the maximum size that a restore reads.
const OBJECT_BYTES: RangeInclusive<usize> = 1 << 10..=32 << 20;
const MAX_DURATION: Duration = Duration::from_hours(100 * 365 * 24);

/// Settings of the continuous backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The interval between uploads of new entries; 5 s by default. If the whole cluster is lost,
    /// the writes of about the last interval are lost too.
    pub interval: Duration,
    /// The time for which every state stays restorable; 7 days by default.
    pub retention: Duration,
    /// The maximum time between two base snapshots; a day by default.
    pub base_interval: Duration,
    /// The minimum amount of log, in bytes, that triggers a base snapshot before `base_interval`
    /// has passed; 64 MiB by default.
    ///
    /// A new base snapshot is taken when the log since the last one reaches both that snapshot's
    /// size and this minimum. This bounds both the upload volume and the replay time.
    pub min_log_bytes: u64,
    /// The size at which an object is closed and the next one is started; 8 MiB by default.
    pub object_bytes: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            interval: Duration::from_secs(5),
            retention: Duration::from_hours(7 * 24),
            base_interval: Duration::from_hours(24),
            min_log_bytes: 64 << 20,
            object_bytes: 8 << 20,
        }
    }
}

impl Settings {
    /// Checks that each duration is between a millisecond and 100 years, and that `object_bytes` is
    /// between 1 KiB and 32 MiB.
    ///
    /// # Errors
    ///
    /// Returns an error that names the first setting that is out of range.
    pub fn check(&self) -> Result<(), SettingError> {
        let durations = [
            ("interval", self.interval),
            ("retention", self.retention),
            ("base_interval", self.base_interval),
        ];
        for (name, duration) in durations {
            if !(Duration::from_millis(1)..=MAX_DURATION).contains(&duration) {
                return Err(SettingError::new(format!(
                    "Settings::{name} must be between 1 ms and 100 years"
                )));
            }
        }
        if !OBJECT_BYTES.contains(&self.object_bytes) {
            return Err(SettingError::new(
                "Settings::object_bytes must be between 1 KiB and 32 MiB",
            ));
        }
        Ok(())
    }

    /// The interval at which an idle leader uploads an object without entries. Otherwise a cluster
    /// without writes would look like a broken backup.
    pub(super) fn idle_interval(&self) -> Duration {
        (12 * self.interval).min(Duration::from_mins(1))
    }

    /// The interval at which the leader lists the bucket, to find expired and missing objects.
    pub(super) fn list_interval(&self) -> Duration {
        let usual = (self.base_interval.min(self.retention) / 24).min(10 * self.idle_interval());
        usual.max(self.interval)
    }
}
