//! Lists and restores a copy of the bucket, as an operator would.

use tenure_backup::{
    Catalog, ContinuousBackup, ContinuousBackupError, Moment, Range, Target, Timeline,
};
use tenure_kv::Kv;
use tenure_replica::{Restore, SavedKeys};
use tenure_runtime::simulation::MemoryDisk;
use tenure_store::Snapshot;
use tenure_workload::Rule;

use super::history::{Head, Pairs, head_of, pairs_of};
use crate::bucket::{FaultyBucket, SAVED_KEY};
use crate::cluster::Cluster;

/// A fault-free copy of the backup bucket at one moment, with the catalog of the states that can be
/// restored from it.
pub(super) struct View<'a> {
    cluster: &'a Cluster,
    pub(super) bucket: FaultyBucket,
    archive: ContinuousBackup,
    catalog: Catalog,
}

/// The result of a restore.
pub(crate) struct Restored {
    pub(crate) state: Snapshot,
    pub(crate) keys: SavedKeys,
    pub(crate) term: u64,
    pub(super) moment: Moment,
    pub(super) state_hash: u64,
    pub(super) pairs: Pairs,
    pub(super) head: Head,
}

impl View<'_> {
    pub(super) async fn new(cluster: &Cluster, bucket: FaultyBucket) -> View<'_> {
        let archive = bucket.archive(&[SAVED_KEY]);
        let catalog = archive.catalog().await.expect("the copy is healthy");
        View { cluster, bucket, archive, catalog }
    }

    /// The contiguous ranges of restorable states of the cluster under test. Omits those of any
    /// other cluster that shares the bucket.
    pub(super) fn ranges(&self) -> impl DoubleEndedIterator<Item = &Range> {
        self.catalog.ranges().filter(|range| !self.is_foreign(range.first.point.timeline))
    }

    /// The newest state of `timeline` that `backup list` shows as verified, which means that its
    /// objects were read back after their upload.
    pub(super) fn verified(&self, timeline: Timeline) -> Option<Moment> {
        self.catalog.branches().iter().find(|branch| branch.timeline() == timeline)?.verified()
    }

    pub(super) fn has_forked(&self, timeline: Timeline) -> bool {
        self.catalog.branches().iter().filter(|branch| branch.timeline() == timeline).count() > 1
    }

    pub(super) fn has_gap(&self, timeline: Timeline) -> bool {
        self.catalog.branches().iter().any(|it| it.timeline() == timeline && !it.gaps().is_empty())
    }

    pub(super) fn has_any_gap(&self) -> bool {
        self.catalog.branches().iter().any(|branch| !branch.gaps().is_empty())
    }

    /// Whether the history `timeline` was uploaded not by the cluster under test, but by a second
    /// cluster that shares the bucket.
    pub(super) fn is_foreign(&self, timeline: Timeline) -> bool {
        self.bucket.first_uploader(&timeline.to_string()) == Some(self.cluster.neighbour.index)
    }

    pub(super) async fn restore(
        &self,
        timeline: Option<Timeline>,
        target: Target,
    ) -> Result<Restored, ContinuousBackupError> {
        let mut plan = self.archive.plan(&self.catalog, timeline, target).await?;
        plan.max_unsaved_bytes = 50_000;
        let restore =
            Restore::begin(MemoryDisk::new(), Kv::default().into())?.imitating_next_release(true);
        let (replay, moment) =
            Box::pin(self.archive.replay::<Kv, _>(&plan, restore, &mut ())).await?;
        let store = replay.state().machine::<Kv>().store();
        let state = store.snapshot();
        let unreadable = state.records().find(|(_, event)| event.kv.value.read().is_err());
        self.cluster.report.require(unreadable.is_none(), Rule::RestoreIsComplete, || {
            format!("the state at {moment} lacks a value")
        });
        let pairs = pairs_of(&state);
        let head = head_of(&pairs);
        Ok(Restored {
            state,
            keys: replay.state().saved_keys(),
            term: replay.last().term.0,
            moment,
            state_hash: store.state_hash().0,
            pairs,
            head,
        })
    }
}
