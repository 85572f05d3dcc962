//! The metrics of a continuous backup.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tenure_replica::Archived;

/// The metrics of a continuous backup. Times are in microseconds since 1970, and 0 if unknown.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct ArchiveMetrics {
    /// The time at which the backup's task was started on this member.
    pub started_us: Gauge,
    /// The time of the newest state that was uploaded.
    pub uploaded_us: Gauge,
    /// The time of the newest state whose objects were all read back, beginning with a snapshot.
    pub verified_us: Gauge,
    /// The time of the last successful replay of the whole backup.
    pub replayed_us: Gauge,
    /// The size of the objects that this member has uploaded.
    pub uploaded_bytes: Counter,
    /// The number of failed requests to the bucket.
    pub failures: Counter,
    /// The number of gaps: entries were compacted before their upload, objects have disappeared
    /// from the bucket, or the cluster was rolled back.
    pub gaps: Counter,
    /// 1 on the leader while its timeline has a gap, whichever member has caused or first seen it.
    pub has_gap: Gauge,
    /// 1 while this member cannot read the newest object, as with another key or bucket.
    pub is_unreadable: Gauge,
    /// 1 from a panic of the backup's task until the task works again.
    pub has_task_failed: Gauge,
    /// 1 on a leader that cannot list the snapshots, or upload one that is due.
    pub has_snapshot_failed: Gauge,
    /// 1 on the leader if the last replay of the whole backup has failed.
    pub has_replay_failed: Gauge,
}

/// The ages of the times in [`ArchiveMetrics`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ArchiveAges {
    /// The age of the newest state that was uploaded.
    pub uploaded: Duration,
    /// The age of the newest state that is known to be restorable.
    pub verified: Duration,
    /// The time since the last successful replay.
    pub replayed: Duration,
}

impl ArchiveMetrics {
    /// The ages at a time since 1970; `None` without a continuous backup. An unknown time counts as
    /// the member's start. A time in the future counts as old, since a clock is wrong then.
    pub fn ages(&self, unix_time: Duration) -> Option<ArchiveAges> {
        let known = |gauge: &Gauge| Some(gauge.get() as u64).filter(|&time_us| time_us != 0);
        let fallback_us = known(&self.started_us).or(known(&self.uploaded_us))?;
        let age =
            |gauge| unix_time.abs_diff(Duration::from_micros(known(gauge).unwrap_or(fallback_us)));
        Some(ArchiveAges {
            uploaded: age(&self.uploaded_us),
            verified: age(&self.verified_us),
            replayed: age(&self.replayed_us),
        })
    }

    /// The gauges of the conditions that need an operator, each with a name for a label.
    pub fn problems(&self) -> [(&'static str, &Gauge); 4] {
        [
            ("unreadable", &self.is_unreadable),
            ("task", &self.has_task_failed),
            ("snapshot", &self.has_snapshot_failed),
            ("replay", &self.has_replay_failed),
        ]
    }

    pub(crate) fn update(&self, archived: &Archived) {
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
