//! Resolves a restore target to exactly one state. A target that matches several states is an
//! error.

use crate::backup::ContinuousBackup;
use crate::catalog::{Branch, Catalog, HashCache, Range};
use crate::clock::Span;
use crate::error::{Candidate, ContinuousBackupError};
use crate::names::{LogName, Name, Object};
use crate::point::{Moment, Point, Target, Timeline, Timestamp};

/// A restore point, and the range of restorable states that contains it.
type Located<'a> = (&'a Range, Point);

impl ContinuousBackup {
    /// Resolves a restore target to a position in the backed-up log, and the restorable range that
    /// contains it. Only a replay can resolve a `Target::Cursor` exactly, so for such a target the
    /// position may be later than the target.
    pub(super) async fn locate<'a>(
        &self,
        catalog: &'a Catalog,
        timeline: Option<Timeline>,
        target: Target,
    ) -> Result<Located<'a>, ContinuousBackupError> {
        let named = if let Target::Point(point) = target { Some(point.timeline) } else { timeline };
        let mut branches: Vec<&Branch> = catalog.branches().iter().collect();
        branches
            .retain(|branch| [named, timeline].iter().flatten().all(|&it| it == branch.timeline()));
        if let [only] = branches[..] {
            return self.locate_in(only, target).await;
        }

        let mut candidates = Vec::new();
        let mut located = Vec::new();
        for branch in branches {
            let found = match self.locate_in(branch, target).await {
                Err(error @ ContinuousBackupError::List(_)) => return Err(error),
                // A point that is not found is certainly not on this branch. Any other target may
                // refer to this branch even though the branch's backup does not cover it.
                Err(_) if matches!(target, Target::Point(_)) => continue,
                result => result.ok(),
            };
            let point = if matches!(target, Target::Cursor { .. }) {
                None
            } else {
                found.map(|(_, point)| point)
            };
            candidates.push(Candidate {
                cluster_id: branch.cluster_id(),
                end: branch.uploaded(),
                point,
            });
            located.push(found);
        }
        match located[..] {
            [] => Err(ContinuousBackupError::NotCovered { before: None, after: None }),
            // The branches of a timeline share the states before their fork.
            [Some(first), ..]
                if located.iter().all(|it| it.is_some_and(|(_, point)| point == first.1)) =>
            {
                Ok(first)
            }
            _ => Err(ContinuousBackupError::Ambiguous(candidates)),
        }
    }

    async fn locate_in<'a>(
        &self,
        branch: &'a Branch,
        target: Target,
    ) -> Result<Located<'a>, ContinuousBackupError> {
        let index = match target {
            Target::Latest if branch.replay_beyond_end().is_some() => None,
            Target::Latest => Some(branch.uploaded().point.index),
            Target::Point(point) => Some(point.index),
            Target::Time(time) => self.index_at(branch, time).await?,
            Target::Cursor { first, .. } => {
                let has_target = |range: &&Range| {
                    !precedes(target, &range.first) && !follows(target, &range.last)
                };
                branch.ranges.iter().find(has_target).map(|range| {
                    range
                        .log
                        .iter()
                        .find(|log| log.cursor >= first)
                        .map_or(range.last.point.index, |log| log.last)
                })
            }
        };
        let Some((index, range)) = index.and_then(|index| Some((index, branch.range_with(index)?)))
        else {
            return Err(not_covered(branch, target));
        };
        let point = self.point_at(branch, index).await?;
        match target {
            Target::Point(wanted) if wanted.contradicts(point) => {
                Err(ContinuousBackupError::OtherBranch(point))
            }
            Target::Point(wanted) if point.hash.is_none() => Ok((range, wanted)),
            _ => Ok((range, point)),
        }
    }

    /// Returns the restore point for the entry at `index` in `branch`. The point has no log hash if
    /// the object that holds the entry cannot be read.
    async fn point_at(&self, branch: &Branch, index: u64) -> Result<Point, ContinuousBackupError> {
        let timeline = branch.timeline();
        if let Some(base) =
            branch.ranges.iter().flat_map(Range::bases).find(|base| base.point.index == index)
        {
            return Ok(base.point);
        }
        let log = branch.range_with(index).map_or(&branch.log, |range| &range.log);
        let hash = self.hash_at(branch.directory, log, index, &mut HashCache::new()).await;
        let unknown = Point { timeline, index, hash: None };
        Ok(hash
            .map_err(ContinuousBackupError::List)?
            .map_or(unknown, |hash| Point::new(timeline, index, hash)))
    }

    /// Returns the index of the last entry that was written by `time`, or `None` if the time is
    /// outside the log or in a gap.
    ///
    /// Every log object is considered, because each leader has its own clock, so times need not
    /// ascend.
    async fn index_at(
        &self,
        branch: &Branch,
        time: Timestamp,
    ) -> Result<Option<u64>, ContinuousBackupError> {
        // If a clock has jumped over the target, it may have been behind by as much before.
        let jump_us = branch.log.iter().map(|log| log.jump_over_us(time)).max().unwrap_or(0);
        let min_time = Timestamp(time.0.saturating_sub(jump_us));
        let mut cut = Cut { time, min_time, certain: None, possible: None };
        let mut unreadable = Vec::new();
        for &name in &branch.log {
            if time < name.earliest || name.latest <= time {
                cut.add(
                    name.after,
                    name.last,
                    Span { earliest: name.earliest, latest: name.latest },
                );
                continue;
            }
            match self.get_log(branch.directory, name).await {
                Ok(log) => {
                    for (index, (_, span)) in (name.after..).zip(&log.entries) {
                        cut.add(index, index + 1, *span);
                    }
                    cut.add(name.last, name.last, Span::exact(name.time));
                }
                Err(why) => unreadable.push((name, why)),
            }
        }
        // A range includes the time at which it ends.
        let ending = branch.ranges.iter().filter(|range| range.last.time == time);
        let certain = ending.map(|range| range.last.point.index).chain(cut.certain).min();
        // A range begins at the time of its first base. The log objects do not show that time:
        // after a gap the log may begin later, and later objects may be dated by a clock that was
        // set back.
        let is_covered = |&index: &u64| {
            let beginning = branch.ranges.iter().find(|range| range.first.point.index == index);
            beginning.map_or(Some(index) == cut.possible, |range| range.first.time <= min_time)
        };
        let index = certain.filter(is_covered);

        // An unreadable object is harmless if the index was found within its range: another member
        // has then uploaded the same entries.
        let is_replaced =
            |name: &LogName| index.is_some_and(|index| (name.after..=name.last).contains(&index));
        if let Some((name, why)) = unreadable.into_iter().find(|(name, _)| !is_replaced(name)) {
            let predecessor = branch.log.iter().rfind(|log| log.last == name.after);
            let before = predecessor.map(|log| log.moment(branch.timeline()).into());
            let name = Name(branch.directory, Object::Log(name)).to_string();
            return Err(ContinuousBackupError::Object { name, why, before, after: None });
        }
        if let Some((certain, possible)) = certain.zip(cut.possible)
            && certain < possible
        {
            let earliest = self.point_at(branch, certain).await?;
            let latest = self.point_at(branch, possible).await?;
            return Err(ContinuousBackupError::AmbiguousTime { earliest, latest });
        }
        Ok(index)
    }
}

/// Bounds on the index of the last log entry that was written by a given wall-clock time. The
/// bounds can differ because the times of entries are estimates.
struct Cut {
    time: Timestamp,
    /// The target `time`, minus the largest forward jump with which a leader's wall clock skipped
    /// it. Before the jump, that clock may have been behind by as much.
    min_time: Timestamp,
    /// The lower bound: the index before the first entry that may have been written after `time`.
    certain: Option<u64>,
    /// The upper bound: the index of the last entry that may have been written by `time`.
    possible: Option<u64>,
}

impl Cut {
    /// Updates the bounds for the entries in `(after, last]`, which were written within `span`.
    fn add(&mut self, after: u64, last: u64, span: Span) {
        if span.latest > self.min_time {
            self.certain = Some(self.certain.map_or(after, |certain| certain.min(after)));
        }
        if span.earliest <= self.time {
            self.possible = self.possible.max(Some(last));
        }
    }
}

fn not_covered(branch: &Branch, target: Target) -> ContinuousBackupError {
    let before = branch.ranges.iter().map(|range| range.last).rfind(|last| follows(target, last));
    let after = branch.ranges.iter().map(|range| range.first).find(|first| precedes(target, first));
    ContinuousBackupError::NotCovered { before: before.map(Box::new), after: after.map(Box::new) }
}

fn precedes(target: Target, moment: &Moment) -> bool {
    match target {
        Target::Latest => false,
        Target::Time(time) => time < moment.time,
        Target::Cursor { last, .. } => last < moment.cursor,
        Target::Point(point) => point.index < moment.point.index,
    }
}

fn follows(target: Target, moment: &Moment) -> bool {
    match target {
        Target::Latest => true,
        Target::Time(time) => time > moment.time,
        Target::Cursor { first, .. } => first > moment.cursor,
        Target::Point(point) => point.index > moment.point.index,
    }
}
