//! The metrics of a continuous backup.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tenure_replica::BackupProgress;

/// The metrics of a continuous backup. Times are in microseconds since 1970, and 0 if unknown.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct BackupMetrics {
    /// The time at which the backup task was started on this member.
    pub started_us: Gauge,
    /// The timestamp of the newest state that was uploaded.
    pub uploaded_us: Gauge,
    /// The timestamp of the newest state that is known to be restorable: its snapshot and all later
    /// objects were read back from the bucket.
    pub verified_us: Gauge,
    /// The time at which the backup was last verified successfully by replaying all of it.
    pub replayed_us: Gauge,
    /// The total size of the objects that this member has uploaded.
    pub uploaded_bytes: Counter,
    /// The number of failed requests to the bucket.
    pub failures: Counter,
    /// The number of gaps in the backup. A gap occurs when entries are compacted before they are
    /// uploaded, objects disappear from the bucket, or the cluster is rolled back.
    pub gaps: Counter,
    /// Whether the backup directory in use has a gap, a period whose states cannot be restored (0
    /// or 1). Set only on the leader, regardless of which member caused or first detected the gap.
    pub has_gap: Gauge,
    /// Whether this member cannot read the backup's newest object (0 or 1), for example because it
    /// is configured with a different key or bucket.
    pub is_unreadable: Gauge,
    /// Whether the backup task has panicked, and has not recovered yet (0 or 1).
    pub has_task_failed: Gauge,
    /// Whether listing the snapshots, or uploading a snapshot that is due, has failed (0 or 1). Set
    /// only on the leader.
    pub has_snapshot_failed: Gauge,
    /// Whether the last verification that replayed the whole backup has failed (0 or 1). Set only
    /// on the leader.
    pub has_replay_failed: Gauge,
}

/// The time that has passed since each timestamp in [`BackupMetrics`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackupAges {
    /// The age of the newest state that was uploaded.
    pub uploaded: Duration,
    /// The age of the newest state that is known to be restorable.
    pub verified: Duration,
    /// The time since the backup was last verified successfully by replaying all of it.
    pub replayed: Duration,
}

impl BackupMetrics {
    /// Returns the ages of `uploaded_us`, `verified_us` and `replayed_us` at `unix_time`, or `None`
    /// if there is no continuous backup.
    ///
    /// An unknown timestamp is replaced by the start time of the backup task. Ages are absolute
    /// differences, so that a future timestamp from a wrong clock does not look fresh.
    pub fn ages(&self, unix_time: Duration) -> Option<BackupAges> {
        let known = |gauge: &Gauge| Some(gauge.get() as u64).filter(|&time_us| time_us != 0);
        let fallback_us = known(&self.started_us).or(known(&self.uploaded_us))?;
        let age =
            |gauge| unix_time.abs_diff(Duration::from_micros(known(gauge).unwrap_or(fallback_us)));
        Some(BackupAges {
            uploaded: age(&self.uploaded_us),
            verified: age(&self.verified_us),
            replayed: age(&self.replayed_us),
        })
    }

    /// Returns the gauges of the failures that need an operator's attention, each with a name to
    /// use as a label value.
    pub fn problems(&self) -> [(&'static str, &Gauge); 4] {
        [
            ("unreadable", &self.is_unreadable),
            ("task", &self.has_task_failed),
            ("snapshot", &self.has_snapshot_failed),
            ("replay", &self.has_replay_failed),
        ]
    }

    pub(crate) fn update(&self, archived: &BackupProgress) {
        self.uploaded_us.set(archived.uploaded_us as i64);
        self.verified_us.set(archived.verified_us as i64);
        self.replayed_us.set(archived.replayed_us as i64);
    }

    pub(super) fn register(self, registry: &mut Registry) {
        registry.register(
            "uploaded_microseconds",
            "Time of the newest uploaded state",
            self.uploaded_us,
        );
        registry.register(
            "verified_microseconds",
            "Time of the newest restorable state",
            self.verified_us,
        );
        registry.register(
            "replayed_microseconds",
            "Time of the last successful replay",
            self.replayed_us,
        );
        registry.register(
            "uploaded_bytes",
            "Bytes uploaded to the continuous backup",
            self.uploaded_bytes,
        );
        registry.register("failures", "Failed requests to the backup bucket", self.failures);
        registry.register("gaps", "Gaps in the continuous backup", self.gaps);
        registry.register("has_gap", "Whether the current timeline has a gap", self.has_gap);
        registry.register(
            "unreadable",
            "Whether the newest object cannot be read",
            self.is_unreadable,
        );
        registry.register(
            "task_failed",
            "Whether the backup's task has panicked",
            self.has_task_failed,
        );
        registry.register(
            "snapshot_failed",
            "Whether a snapshot cannot be uploaded",
            self.has_snapshot_failed,
        );
        registry.register(
            "replay_failed",
            "Whether the last replay has failed",
            self.has_replay_failed,
        );
    }
}
