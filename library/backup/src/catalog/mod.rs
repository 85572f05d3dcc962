//! The catalog of the states that can be restored from a backup.
//!
//! An backup consists of timelines. A timeline has one [`Branch`], unless two copies of a cluster
//! have written to it. A branch has one [`Range`], unless it has gaps.

mod forks;

use std::io;

pub(crate) use self::forks::HashCache;
use crate::backup::ContinuousBackup;
use crate::error::ContinuousBackupError;
use crate::listing::Listing;
use crate::names::{BaseName, Directory, Lifetime, LogName, Name, Object, ReplayRecord};
use crate::point::{Moment, Timeline, Timestamp};

/// The contents of a backup: every history of the cluster in it (a `Branch`), each with the ranges
/// of states that can be restored.
#[derive(Clone, Default, Debug)]
pub struct Catalog {
    branches: Vec<Branch>,
}

/// One linear history of a cluster in a backup. A timeline (one directory of the backup) has
/// several branches only if two diverged copies of the cluster have written to it.
#[derive(Clone, Debug)]
pub struct Branch {
    /// The ranges of restorable states, oldest first.
    pub ranges: Vec<Range>,
    /// The result of the last test restore that replayed this branch's whole timeline (backup
    /// directory), if one was recorded.
    pub last_replay: Option<ReplayRecord>,
    /// Whether this branch shares its backup directory with other branches, because two diverged
    /// copies of the cluster have written there. If so, `last_replay` may describe another branch.
    has_siblings: bool,
    pub(crate) directory: Directory,
    /// The names of the objects that hold the branch's log entries, ordered by their last index.
    /// Objects that only duplicate those entries are omitted.
    pub(crate) log: Vec<LogName>,
}

/// A contiguous range of restorable states.
#[derive(Clone, Debug)]
pub struct Range {
    /// The oldest restorable state of the range.
    pub first: Moment,
    /// The newest restorable state of the range.
    pub last: Moment,
    /// The total size of the range's objects, in bytes.
    pub size_bytes: u64,
    pub(crate) directory: Directory,
    /// The snapshots from which a restore in this range can start, oldest first. There is at least
    /// one.
    pub(crate) bases: Vec<BaseName>,
    /// The names of the objects that hold the range's log entries, ordered by their last index.
    /// Objects that different members uploaded may overlap.
    pub(crate) log: Vec<LogName>,
}

/// A period whose states cannot be restored, because objects were deleted or never uploaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The start of the period.
    pub from: Timestamp,
    /// The end of the period.
    pub to: Timestamp,
}

impl ContinuousBackup {
    /// Lists the bucket, and returns the catalog of all states that can be restored from it.
    ///
    /// Without the encryption key, the histories of two diverged copies of a cluster may appear as
    /// one branch.
    ///
    /// # Errors
    ///
    /// Returns [`ContinuousBackupError::List`] if a request to the bucket fails.
    pub async fn catalog(&self) -> Result<Catalog, ContinuousBackupError> {
        let mut branches = Vec::new();
        for listing in Listing::group(self.list(None).await.map_err(ContinuousBackupError::List)?) {
            branches.extend(
                self.branches(&listing, &mut HashCache::new())
                    .await
                    .map_err(ContinuousBackupError::List)?,
            );
        }
        branches.sort_by_key(|branch| branch.uploaded().time);
        Ok(Catalog { branches })
    }

    /// Stores in the bucket the result of verifying `branch` by replaying it in full. The cluster
    /// then reports the result in its metrics. If the replay failed, the leader uploads a new base
    /// snapshot.
    ///
    /// # Errors
    ///
    /// Fails if the upload fails.
    pub async fn record_replay(
        &self,
        branch: &Branch,
        time: Timestamp,
        is_ok: bool,
    ) -> io::Result<()> {
        let record = ReplayRecord { index: branch.uploaded().point.index, time, is_ok };
        // The name holds the whole record. The content is one byte, because some stores do not list
        // empty objects.
        self.put(&Name(branch.directory, Object::Replay(record)).to_string(), "\n".into()).await
    }
}

impl Catalog {
    /// All branches (linear histories of the cluster) in the backup, ordered by the time of their
    /// last uploads.
    pub fn branches(&self) -> &[Branch] {
        &self.branches
    }

    /// All contiguous ranges of restorable states in the backup.
    pub fn ranges(&self) -> impl DoubleEndedIterator<Item = &Range> {
        self.branches.iter().flat_map(|branch| &branch.ranges)
    }
}

impl Branch {
    /// The id of the timeline (backup directory) that holds the branch's objects.
    pub fn timeline(&self) -> Timeline {
        self.directory.timeline
    }

    /// The id of the cluster that wrote the branch. Clusters that were bootstrapped with the same
    /// options have the same id.
    pub fn cluster_id(&self) -> u64 {
        self.directory.cluster_id
    }

    /// The newest state that was uploaded, even if a gap makes it unrestorable.
    pub fn uploaded(&self) -> Moment {
        let in_log = self.log.last().map(|log| log.moment(self.timeline()));
        let ends = in_log.into_iter().chain(self.ranges.last().map(|range| range.last));
        ends.max_by_key(|end| end.point.index).expect("a branch has an object")
    }

    /// The newest restorable state whose objects are known to have been verified by reading them
    /// back. A member verifies each object before it uploads the next, so this state lags one log
    /// object behind the newest upload.
    pub fn verified(&self) -> Option<Moment> {
        self.ranges.iter().rev().find_map(|range| {
            let newest = range.log.iter().rposition(|log| log.has_base)?;
            let hash = range.log[newest].hash_before;
            Some(
                range.log[..newest]
                    .iter()
                    .rfind(|log| log.log_hash == hash)?
                    .moment(self.timeline()),
            )
        })
    }

    /// The periods whose states cannot be restored: before, between and after the branch's
    /// restorable ranges.
    pub fn gaps(&self) -> Vec<Gap> {
        let end = self.uploaded();
        let Some((first, last)) = self.ranges.first().zip(self.ranges.last()) else {
            return vec![Gap { from: self.log[0].earliest, to: end.time }];
        };
        let mut gaps = Vec::new();
        let now = Lifetime {
            retention_s: 0,
            ..self.log.last().map(|log| log.lifetime).unwrap_or_default()
        };
        let has_lost_base = |log: &&LogName| {
            log.has_base && log.last < first.first.point.index && !log.lifetime.is_over(now)
        };
        if let Some(log) = self.log.iter().find(has_lost_base) {
            gaps.push(Gap { from: log.earliest, to: first.first.time });
        }
        gaps.extend(
            self.ranges
                .windows(2)
                .map(|pair| Gap { from: pair[0].last.time, to: pair[1].first.time }),
        );
        if last.last.point.index < end.point.index {
            gaps.push(Gap { from: last.last.time, to: end.time });
        }
        gaps.extend(self.replay_beyond_end().map(|replay| Gap { from: end.time, to: replay.time }));
        gaps
    }

    /// Whether this history of the cluster has ever had a complete snapshot to restore from: either
    /// the bucket still has one, or a log object was uploaded while one existed
    /// (`LogName::has_base`).
    pub(crate) fn has_had_base(&self) -> bool {
        !self.ranges.is_empty() || self.log.iter().any(|log| log.has_base)
    }

    /// Returns the stored result of the last test restore, if that restore replayed entries beyond
    /// the current end of the backup. Such a result is the only evidence that the newest objects
    /// were deleted, because no object refers to its successor.
    pub(crate) fn replay_beyond_end(&self) -> Option<ReplayRecord> {
        self.last_replay
            .filter(|replay| !self.has_siblings && replay.index > self.uploaded().point.index)
    }

    pub(crate) fn range_with(&self, index: u64) -> Option<&Range> {
        self.ranges
            .iter()
            .find(|range| (range.first.point.index..=range.last.point.index).contains(&index))
    }
}

impl Range {
    /// The position and time of each snapshot in this range, oldest first. A restore can load any
    /// of them, and replay the log from there.
    pub fn bases(&self) -> impl Iterator<Item = Moment> {
        self.bases.iter().map(|base| base.moment(self.directory.timeline))
    }

    /// Groups the snapshots and log objects of one history into contiguous ranges of restorable
    /// states. `bases` and `log` must be in ascending order.
    fn from_objects(listing: &Listing, bases: &[BaseName], log: &[LogName]) -> Vec<Range> {
        assert!(bases.is_sorted_by_key(|base| base.index), "bases are ordered by index");
        let directory = listing.directory;
        let runs = contiguous_runs(log);
        let mut ranges: Vec<Range> = Vec::new();
        for base in bases {
            if ranges.last().is_none_or(|range| range.last.point.index < base.index) {
                let run = runs
                    .iter()
                    .rfind(|(after, _)| *after <= base.index)
                    .map_or(&[][..], |(_, log)| log);
                let log = run[run.partition_point(|log| log.last < base.index)..].to_vec();
                let first = start_of_run(base, &log, directory.timeline);
                let last = end_of_run(&log, directory.timeline).unwrap_or(first);
                let size_bytes = listing.log_bytes(log.iter());
                ranges.push(Range { first, last, size_bytes, directory, bases: Vec::new(), log });
            }
            let range = ranges.last_mut().expect("there is one now");
            range.bases.push(*base);
            range.size_bytes += listing.base_bytes(base).expect("a branch has only complete bases");
            // A log object that was closed at its size limit has the cursor of its predecessor.
            range.last.cursor = range.last.cursor.max(base.cursor);
        }
        ranges
    }
}

/// Returns the oldest state of a restorable range, given the range's first snapshot, `base`, and
/// its log objects.
///
/// The state has the snapshot's timestamp. If the first log object ends at the snapshot's index and
/// its `earliest` time is later, that time is used, because the snapshot may have been dated by a
/// clock that was behind.
fn start_of_run(base: &BaseName, log: &[LogName], timeline: Timeline) -> Moment {
    let time = match log.first() {
        Some(first) if first.last == base.index => base.time.max(first.earliest),
        _ => base.time,
    };
    Moment { time, ..base.moment(timeline) }
}

/// Returns the newest state in `log`, a sequence of log objects without gaps. The result has the
/// latest time that these objects are known to cover.
///
/// This time need not come from the newest object. A stopping member uploads without a quorum, and
/// so dates its object with the earliest possible time of its last entry. An older object from the
/// leader may have a later time.
fn end_of_run(log: &[LogName], timeline: Timeline) -> Option<Moment> {
    let newest = log.last()?;
    let has_entries = newest.after < newest.last;
    // An earlier state cannot have outlasted the newest entry. If it seems to, its clock was ahead.
    let is_valid =
        |log: &&LogName| log.time <= newest.latest || has_entries && log.last == newest.last;
    let time = log.iter().filter(is_valid).map(|log| log.time).fold(newest.time, Timestamp::max);
    Some(Moment { time, ..newest.moment(timeline) })
}

/// Splits log objects, ordered by their last index, into runs without gaps. Returns each run with
/// the index after which it begins.
fn contiguous_runs(mut log: &[LogName]) -> Vec<(u64, &[LogName])> {
    let mut runs = Vec::new();
    while let Some(newest) = log.last() {
        let mut after = newest.after;
        let mut start = log.len();
        while start > 0 && log[start - 1].last >= after {
            start -= 1;
            after = after.min(log[start].after);
        }
        runs.push((after, &log[start..]));
        log = &log[..start];
    }
    runs.reverse();
    runs
}
