//! Configures the members' continuous backup, and checks what can be restored from it.
//!
//! The checks read the bucket as an operator does, with only the encryption key that the operator
//! has saved.

mod history;
mod restores;
mod view;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use tenure_backup::{Settings, Target, Timestamp};
use tenure_server::BackupConfig;
use tenure_workload::{Environment, RETRY_DELAY, Rule};
use tokio::time::{Instant, sleep};

use self::history::History;
use self::restores::Promise;
pub(crate) use self::view::Restored;
use self::view::View;
use crate::bucket::{FaultyBucket, OTHER_KEY, SAVED_KEY};
use crate::clients::scrape;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::coverage::Event;
use crate::plan::Feature::{
    BucketFlaky, BucketTearing, DeletedObjects, DifferingBucket, DifferingKey, ShortLogHold,
    WrongClocks,
};
use crate::plan::{Bootstrap, Fault, Feature, Step};

/// The shorter backup retention that one member gets in runs with `Feature::DifferingRetention`.
const SHORT_RETENTION: Duration = Duration::from_secs(3);

/// The checker of a run's continuous backup.
pub(crate) struct Backup {
    cluster: Rc<Cluster>,
    settings: Settings,
    /// The index of the one member whose backup has a different encryption key, bucket or retention
    /// than the rest, in runs that test such a difference.
    odd_member: usize,
    history: History,
    promises: RefCell<Vec<Promise>>,
}

impl Backup {
    /// Draws the backup settings, configures all servers with them, and returns the checker.
    pub(crate) fn configure(cluster: &Rc<Cluster>) -> Rc<Backup> {
        let mut random = cluster.split_random();
        let mut settings = Settings::default();
        settings.interval = Duration::from_millis(random.pick(&[500, 1000]));
        settings.retention = Duration::from_secs(random.pick(&[8, 25, 1000]));
        settings.base_interval = Duration::from_secs(random.pick(&[5, 20, 100]));
        settings.min_log_bytes = random.pick(&[1, 1 << 20]);
        settings.object_bytes = random.pick(&[1024, 4000, 1 << 20]);
        let max_log_bytes = if cluster.uses(ShortLogHold) { 2000 } else { 1 << 30 };
        let odd_member = cluster.any_member();

        for server in cluster.servers.iter().chain([&cluster.spare, &cluster.neighbour]) {
            let differs = |feature| server.index == odd_member && cluster.uses(feature);
            let mut settings = settings;
            if differs(Feature::DifferingRetention) {
                settings.retention = SHORT_RETENTION;
            }
            let mut keys = vec![SAVED_KEY];
            if differs(DifferingKey) {
                keys.insert(0, OTHER_KEY);
                keys.truncate(random.pick(&[1, 2]));
            }
            let bucket = if differs(DifferingBucket) {
                FaultyBucket::new(random.split())
            } else {
                cluster.bucket.clone()
            };
            let archive = bucket.used_by(server.index).archive(&keys);
            server.backup.replace(Some(BackupConfig { archive, settings, max_log_bytes }));
        }
        if cluster.uses(Feature::SharedBucket) {
            cluster.neighbour.start();
        }
        Rc::new(Backup {
            cluster: cluster.clone(),
            settings,
            odd_member,
            history: History::default(),
            promises: RefCell::default(),
        })
    }

    /// Sends test writes until the run is over. Meanwhile, periodically checks the backup's status
    /// metric, and that restores from the backup give the right data.
    pub(crate) async fn run(self: Rc<Self>) {
        let check = async {
            while !self.cluster.is_over.get() {
                self.cluster.pause(8000).await;
                self.check_status().await;
                self.check_restores().await;
            }
        };
        tokio::join!(self.history.keep_writing(&self.cluster), Box::pin(check));
    }

    async fn view(&self) -> View<'_> {
        View::new(&self.cluster, self.cluster.bucket.frozen()).await
    }

    /// Returns a view that also has the objects that the bucket has lost. What it lacks is the
    /// members' fault.
    async fn view_with_lost(&self) -> View<'_> {
        View::new(&self.cluster, self.cluster.bucket.frozen_with_lost()).await
    }

    fn has_any(&self, features: &[Feature]) -> bool {
        features.iter().any(|&feature| self.cluster.has_occurred(Event::Feature(feature)))
    }

    /// Whether one member uploads to a different bucket or with a different key, so that the
    /// operator cannot find or read its objects.
    fn is_misconfigured(&self) -> bool {
        self.has_any(&[DifferingKey, DifferingBucket])
    }

    /// Returns the first of `features` that has taken effect, as the reason for a skipped check.
    fn excuse(&self, features: &[Feature]) -> Option<&'static str> {
        let feature = features.iter().find(|&&feature| self.has_any(&[feature]))?;
        Some(match feature {
            WrongClocks => "wall clocks were wrong",
            DeletedObjects => "objects were deleted",
            DifferingKey => "a member has another key",
            DifferingBucket => "a member has another bucket",
            ShortLogHold => "the log may have exceeded its limit",
            _ => "the bucket was unreliable",
        })
    }

    /// Checks that a random member's metric `tenure_backup_restorable_timestamp_seconds` is not
    /// later than the newest restorable state in the bucket.
    async fn check_status(&self) {
        let metrics = scrape(&self.cluster, self.cluster.any_member()).await.unwrap_or_default();
        let claim = metrics.get("tenure_backup_restorable_timestamp_seconds");
        let Some(&claimed_s) = claim.filter(|&&seconds| seconds > 0.0) else { return };
        let newest_us =
            self.view().await.ranges().map(|range| range.last.time.0).max().unwrap_or(0);
        let claimed = Timestamp((claimed_s as u64 * 1_000_000).saturating_sub(self.skew_us()));
        // Where the members' clocks disagree, the catalog lists the earliest time at which the
        // backup may end, which can be too early by the length of an election.
        let is_honest =
            claimed.0 <= newest_us || self.skew_us() > 0 && self.has_writes_until(claimed).await;
        let excuse = self.excuse(&[DifferingKey, DifferingBucket, WrongClocks, DeletedObjects]);
        self.cluster.report.require_unless(excuse, is_honest, Rule::StatusIsHonest, || {
            format!("a server reports {claimed_s} s, and the backup ends at {newest_us} µs")
        });
    }

    /// Whether the last write that was acknowledged before `time` can be restored.
    async fn has_writes_until(&self, time: Timestamp) -> bool {
        match self.history.last_acknowledged_before(time) {
            Some(write) => self.find(write).await.is_some(),
            None => true,
        }
    }

    /// The maximum error of the wall clocks in this run, in microseconds, not counting
    /// `Feature::WrongClocks`.
    fn skew_us(&self) -> u64 {
        if self.cluster.has_occurred(Event::Fault(Fault::JumpClock)) { 1_000_000 } else { 0 }
    }

    /// Makes a write, and waits until it can be restored from the backup. Returns whether it can.
    /// If one member was deliberately given the wrong bucket or key, stops waiting once the metric
    /// `tenure_backup_problem` is raised. The cluster and the bucket must be free of faults.
    pub(crate) async fn catch_up(&self) -> bool {
        let write = self.history.write_once(&self.cluster).await;
        let deadline = Instant::now() + 2 * LIVENESS_BOUND;
        while Instant::now() < deadline {
            sleep(10 * RETRY_DELAY).await;
            let is_restorable = self.find(write).await.is_some();
            if is_restorable
                || self.is_misconfigured() && self.is_raised("tenure_backup_problem").await
            {
                self.cluster.report.pass(Rule::RestorableOrAlert);
                return is_restorable;
            }
        }
        let what = format!("write {write} cannot be restored with the saved key");
        self.cluster.report.fail(Rule::RestorableOrAlert, what);
        false
    }

    /// Whether any member has a metric above zero whose name begins with `metric`.
    async fn is_raised(&self, metric: &str) -> bool {
        for server in &self.cluster.servers {
            let metrics = scrape(&self.cluster, server.index).await.unwrap_or_default();
            if metrics.iter().any(|(name, &value)| name.starts_with(metric) && value > 0.0) {
                return true;
            }
        }
        false
    }

    /// Searches the backup for a state that contains the write with the given number. Tries the
    /// last state of each contiguous range of restorable states, newest range first.
    async fn find(&self, write: usize) -> Option<Restored> {
        let view = self.view().await;
        for range in view.ranges().rev() {
            if let Ok(restored) = view.restore(None, Target::Point(range.last.point)).await
                && self.history.contains(restored.head, Some(write))
            {
                return Some(restored);
            }
        }
        None
    }

    /// Restores the last state that the backup's catalog lists for this cluster. That state may
    /// lack any number of acknowledged writes.
    pub(crate) async fn any_state(&self) -> Option<Restored> {
        let view = self.view().await;
        view.restore(None, Target::Point(view.ranges().next_back()?.last.point)).await.ok()
    }

    /// Stops all members with SIGTERM right after a write, and checks that the backup has the
    /// write. Returns the restored state that contains it.
    pub(crate) async fn stop_cleanly(&self) -> Option<Restored> {
        let cluster = &self.cluster;
        let _turn = cluster.bucket_turn.lock().await;
        self.catch_up().await;
        let write = self.history.write_once(cluster).await;
        for server in cluster.shuffled() {
            server.terminate().await;
        }
        let restored = self.find(write).await;
        let excuse = self.excuse(&[DifferingKey, DifferingBucket, ShortLogHold]);
        cluster.report.require_unless(excuse, restored.is_some(), Rule::CleanStopUploads, || {
            format!("write {write} was acknowledged before SIGTERM, and cannot be restored")
        });
        restored
    }

    /// Checks that the metric `tenure_backup_has_gap` is raised if log entries are missing from the
    /// running cluster's backup, even entries of an earlier term. The bucket may also hold backups
    /// from before a recovery, so a new write is used to identify the current one.
    async fn check_gap_is_reported(&self) {
        let write = self.history.write_once(&self.cluster).await;
        let reported = async {
            loop {
                sleep(10 * RETRY_DELAY).await;
                let Some(restored) = self.find(write).await else { continue };
                let has_gap = self.view().await.has_gap(restored.moment.point.timeline);
                if !has_gap || self.is_raised("tenure_backup_has_gap").await {
                    return;
                }
            }
        };
        self.cluster
            .report
            .within(LIVENESS_BOUND, Rule::StatusIsHonest, "a gap is reported", reported)
            .await;
    }

    /// Runs the final checks, after all faults have ended.
    pub(crate) async fn finish(&self) {
        let is_restorable = self.catch_up().await;
        if self.view().await.has_any_gap() {
            match self.excuse(&[DifferingKey, DifferingBucket]) {
                Some(reason) => self.cluster.report.skip(Rule::StatusIsHonest, reason),
                None if is_restorable => self.check_gap_is_reported().await,
                // `catch_up` has reported the violation.
                None => {}
            }
        }
        self.check_restores().await;
        // That feature sets the limit below the log of a single upload.
        if !self.has_any(&[ShortLogHold]) {
            self.check_no_gap().await;
        }
    }

    /// Checks that the backup has no gap. Every member retains the log that the bucket lacks, so
    /// neither an election nor a restart can leave one.
    async fn check_no_gap(&self) {
        let cluster = &self.cluster;
        let plan = &cluster.plan;
        let keeps_disks = |step: &Step| matches!(step, Step::Upgrade | Step::BadLinks(_));
        let may_lose_log =
            plan.bootstrap != Bootstrap::Together || !plan.steps.iter().all(keeps_disks);
        let is_whole = |view: &View<'_>| {
            let timelines: BTreeSet<_> = view.ranges().map(|it| it.first.point.timeline).collect();
            // A recovery begins a new timeline, which is no gap.
            view.ranges().count() == if may_lose_log { timelines.len().max(1) } else { 1 }
        };
        let view = self.view().await;
        let holds = is_whole(&view) || is_whole(&self.view_with_lost().await);
        let excuse = self
            .excuse(&[DeletedObjects, DifferingKey, DifferingBucket, BucketFlaky, BucketTearing])
            .or(may_lose_log.then_some("the operator may have removed the log"))
            .or(cluster.has_occurred(Event::Fault(Fault::FillDisk)).then_some("a disk was full"));
        cluster.report.require_unless(excuse, holds, Rule::NoGapBelowTheCap, || {
            format!("there are {} ranges", view.ranges().count())
        });
    }
}
