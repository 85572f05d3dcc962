//! What a listing says: which states can be restored, and which objects are no longer needed. There is no I/O here.
//!
//! Committed entries are the same on all members, so a deposed leader can only upload duplicates. Log objects may therefore overlap.

use std::collections::BTreeMap;

use crate::error::ArchiveError;
use crate::names::{BaseName, LogName, Name, Object};
use crate::point::{Moment, Target, Timeline, Timestamp};

/// A listing of the objects in an archive.
#[derive(Clone, Default, Debug)]
pub struct Catalog {
    /// With their sizes.
    objects: BTreeMap<Name, u64>,
    ranges: Vec<Range>,
}

/// A contiguous range of restorable states.
#[derive(Clone, Debug)]
pub struct Range {
    /// The oldest state.
    pub first: Moment,
    /// The newest state.
    pub last: Moment,
    /// Set if the log continues after a gap, up to this time, without a base snapshot: those later states cannot be restored.
    pub cut_off: Option<Timestamp>,
    /// The size of its objects.
    pub size_bytes: u64,
    /// Oldest first, and at least one.
    pub(crate) bases: Vec<BaseName>,
    /// Ordered by their last entries.
    pub(crate) log: Vec<LogName>,
}

impl Range {
    /// The states from which a replay can begin, oldest first.
    pub fn bases(&self) -> impl Iterator<Item = Moment> {
        self.bases.iter().map(|base| base.moment(self.first.point.timeline))
    }
}

impl Target {
    /// Whether a state comes after it.
    pub(crate) fn precedes(&self, moment: &Moment) -> bool {
        match *self {
            Target::Latest => false,
            Target::Time(time) => time < moment.time,
            Target::Cursor { last, .. } => last < moment.cursor,
            Target::Point(point) => point.index < moment.point.index,
        }
    }

    /// Whether a state comes before it.
    fn follows(&self, moment: &Moment) -> bool {
        match *self {
            Target::Latest => false,
            Target::Time(time) => time > moment.time,
            Target::Cursor { first, .. } => first > moment.cursor,
            Target::Point(point) => point.index > moment.point.index,
        }
    }
}

impl Catalog {
    /// Builds a catalog from object names and sizes, in any order. Unrecognized names are ignored.
    pub fn new(listing: impl IntoIterator<Item = (String, u64)>) -> Catalog {
        let objects =
            listing.into_iter().filter_map(|(name, bytes)| Some((Name::parse(&name)?, bytes))).collect();
        let mut catalog = Catalog { objects, ranges: Vec::new() };
        let mut timelines: Vec<Timeline> = catalog.objects.keys().map(|name| name.0).collect();
        timelines.dedup();
        let mut all: Vec<Vec<Range>> =
            timelines.into_iter().map(|timeline| catalog.ranges_of(timeline)).collect();
        all.sort_by_key(|ranges| ranges.first().map(|range| range.first.time));
        catalog.ranges = all.concat();
        catalog
    }

    /// What can be restored: the timelines in the order in which they begin, and the ranges of each in order. Between two ranges of one
    /// timeline there is a gap.
    pub fn ranges(&self) -> &[Range] {
        &self.ranges
    }

    fn objects_of(&self, timeline: Timeline) -> impl DoubleEndedIterator<Item = (Object, u64)> {
        self.objects.iter().filter(move |(name, _)| name.0 == timeline).map(|(name, &bytes)| (name.1, bytes))
    }

    /// The log objects of a timeline with their sizes, ordered by their last entries.
    pub(crate) fn log(&self, timeline: Timeline) -> impl DoubleEndedIterator<Item = (LogName, u64)> {
        self.objects_of(timeline).filter_map(|(object, bytes)| {
            if let Object::Log(log) = object { Some((log, bytes)) } else { None }
        })
    }

    /// The size of a base; none if a part is missing.
    pub(crate) fn base_bytes(&self, timeline: Timeline, base: &BaseName) -> Option<u64> {
        (0..base.parts).map(|number| self.objects.get(&Name(timeline, base.part(number)))).sum()
    }

    fn ranges_of(&self, timeline: Timeline) -> Vec<Range> {
        // Runs of the log without a hole: the index after which each begins, and its objects.
        let mut runs: Vec<(u64, Vec<LogName>)> = Vec::new();
        for (log, _) in self.log(timeline) {
            let mut run = (log.after, Vec::new());
            while let Some((after, mut before)) =
                runs.pop_if(|(_, before)| before.last().is_some_and(|it| it.last >= run.0))
            {
                before.append(&mut run.1);
                run = (after.min(run.0), before);
            }
            run.1.push(log);
            runs.push(run);
        }
        let mut ranges: Vec<Range> = Vec::new();
        for (object, _) in self.objects_of(timeline) {
            let Object::Base(base) = object else { continue };
            let Some(base_bytes) = self.base_bytes(timeline, &base) else { continue };
            let moment = base.moment(timeline);
            if ranges.last().is_none_or(|range| range.last.point.index < base.index) {
                let run =
                    runs.iter().rfind(|(after, _)| *after <= base.index).map_or(&[][..], |(_, log)| log);
                let log = run[run.partition_point(|log| log.last < base.index)..].to_vec();
                let size_bytes = log.iter().map(|&log| self.objects[&Name(timeline, Object::Log(log))]).sum();
                let last = log.last().map_or(moment, |log| log.moment(timeline));
                ranges.push(Range { first: moment, last, cut_off: None, size_bytes, bases: Vec::new(), log });
            }
            let range = ranges.last_mut().expect("there is one now");
            range.bases.push(base);
            range.size_bytes += base_bytes;
            // A log object that was closed at its size limit has the cursor of the one before it.
            range.last.cursor = range.last.cursor.max(base.cursor);
            if range.last.point.index == base.index {
                range.last.time = range.last.time.max(base.time);
            }
        }
        if let Some((range, (log, _))) = ranges.last_mut().zip(self.log(timeline).next_back()) {
            range.cut_off = (log.last > range.last.point.index).then_some(log.time);
        }
        ranges
    }

    /// The range that has a target. Without a timeline, it must be in only one.
    pub(crate) fn find(&self, timeline: Option<Timeline>, target: Target) -> Result<&Range, ArchiveError> {
        let timeline = if let Target::Point(point) = target { Some(point.timeline) } else { timeline };
        let ranges =
            || self.ranges.iter().filter(|range| timeline.is_none_or(|it| it == range.first.point.timeline));
        let mut found: Vec<&Range> =
            ranges().rev().filter(|it| !target.precedes(&it.first) && !target.follows(&it.last)).collect();
        // One range of each timeline: the newest, but for a cursor the one that has reached it first.
        let is_first_wanted = matches!(target, Target::Cursor { .. });
        found.dedup_by(|earlier, later| {
            let is_same = earlier.first.point.timeline == later.first.point.timeline;
            if is_same && is_first_wanted {
                *later = *earlier;
            }
            is_same
        });
        match found[..] {
            [range] if target == Target::Latest && range.cut_off.is_some() => {
                Err(ArchiveError::NotCovered { before: Some(range.last.into()), after: None })
            }
            [range] => Ok(range),
            [] => Err(ArchiveError::NotCovered {
                before: ranges()
                    .map(|it| it.last)
                    .filter(|it| target.follows(it))
                    .max_by_key(|it| it.time)
                    .map(Box::new),
                after: ranges()
                    .map(|it| it.first)
                    .filter(|it| target.precedes(it))
                    .min_by_key(|it| it.time)
                    .map(Box::new),
            }),
            _ => Err(ArchiveError::Ambiguous(found.iter().rev().map(|range| range.last).collect())),
        }
    }

    /// The objects of a timeline that no state between `horizon` and `now` needs, in the order in which they can be deleted.
    ///
    /// The last base before the horizon stays, and one more for a restore that is reading it. So there are always two, whatever a clock says.
    /// Parts without a manifest expire up to the newest base, or to the index and the time that are `abandoned`. Later ones may still be uploading.
    pub(crate) fn expired(
        &self,
        timeline: Timeline,
        (horizon, now): (Timestamp, Timestamp),
        abandoned: (u64, Timestamp),
    ) -> Vec<Name> {
        let ranges = self.ranges.iter().filter(|range| range.first.point.timeline == timeline);
        let bases: Vec<(u64, Timestamp)> =
            ranges.flat_map(|range| &range.bases).map(|base| (base.index, base.time)).collect();
        // A base from the future has the time of a clock that was wrong. It is as old as the one after it.
        let in_window =
            bases.iter().position(|&(_, time)| horizon < time && time <= now).unwrap_or(bases.len());
        let old_count =
            bases[..in_window].iter().rposition(|(_, time)| *time <= horizon).map_or(0, |last| last + 1);
        let oldest = bases.get(old_count.saturating_sub(2)).copied().unwrap_or_default();
        let newest = bases.last().map_or(abandoned, |&newest| newest.max(abandoned));
        let is_kept = |index, time| {
            (index, time) >= oldest && (bases.contains(&(index, time)) || (index, time) > newest)
        };
        let is_expired = |object: &Object| match *object {
            Object::Base(BaseName { index, time, .. }) | Object::Part { index, time, .. } => {
                !is_kept(index, time)
            }
            Object::Log(log) => (log.last, log.time) < oldest,
        };
        self.objects_of(timeline)
            .map(|(object, _)| object)
            .filter(is_expired)
            .map(|object| Name(timeline, object))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::point::Point;

    /// The indexes of the bases, and those that each log object is between.
    type Objects<'a> = (&'a [u64], &'a [(u64, u64)]);

    /// The time of each entry is its index.
    fn catalog(timelines: &[Objects<'_>]) -> Catalog {
        let mut names = Vec::new();
        for (timeline, (bases, log)) in (0..).map(Timeline).zip(timelines) {
            for &index in *bases {
                let base = BaseName { index, time: Timestamp(index), cursor: 0, parts: 1 };
                names.extend([Object::Base(base), base.part(0)].map(|object| Name(timeline, object)));
            }
            let log = log.iter().map(|&(after, last)| LogName {
                after,
                last,
                time: Timestamp(last),
                cursor: 0,
                log_hash: 0,
            });
            names.extend(log.map(|log| Name(timeline, Object::Log(log))));
        }
        Catalog::new(names.iter().rev().map(|name| (name.to_string(), 1)).chain([("0/README".to_owned(), 1)]))
    }

    fn spans(catalog: &Catalog) -> Vec<(u64, u64)> {
        catalog.ranges().iter().map(|range| (range.first.point.index, range.last.point.index)).collect()
    }

    #[test]
    fn range_is_a_base_snapshot_and_the_contiguous_log_after_it() {
        let log = [(5, 20), (22, 25), (20, 30), (30, 30), (40, 50), (60, 70)];
        assert_eq!(
            spans(&catalog(&[(&[10, 30, 35, 60, 80], &log)])),
            [(10, 30), (35, 35), (60, 70), (80, 80)]
        );
        let mut listing: Vec<_> =
            catalog(&[(&[10, 25], &log)]).objects.keys().map(|name| (name.to_string(), 1)).collect();
        listing.retain(|(name, _)| !name.contains("part-0000000000000000010"));
        assert_eq!(spans(&Catalog::new(listing)), [(25, 30)], "a base needs its parts");
    }

    #[test]
    fn a_target_outside_the_ranges_or_in_two_timelines_is_an_error() {
        let catalog = catalog(&[(&[10, 40], &[(10, 20), (40, 50)]), (&[45], &[(45, 90)])]);
        let find = |timeline: Option<u64>, target| {
            catalog.find(timeline.map(Timeline), target).map(|range| range.last.point.index)
        };
        assert_eq!(find(None, Target::Time(Timestamp(15))).ok(), Some(20));
        assert_eq!(find(Some(0), Target::Latest).ok(), Some(50));
        assert_eq!(find(None, Target::Point(Point { timeline: Timeline(1), index: 47 })).ok(), Some(90));
        for target in [Target::Latest, Target::Time(Timestamp(47))] {
            assert!(matches!(find(None, target), Err(ArchiveError::Ambiguous(ends)) if ends.len() == 2));
        }
        let Err(ArchiveError::NotCovered { before, after }) = find(None, Target::Time(Timestamp(30))) else {
            panic!("it is in a gap")
        };
        assert_eq!([before, after].map(|it| it.map(|it| it.point.index)), [Some(20), Some(40)]);
    }

    #[test]
    fn a_range_does_not_end_before_the_cursor_of_its_base() {
        let base = BaseName { index: 10, time: Timestamp(10), cursor: 7, parts: 1 };
        let log = LogName { after: 5, last: 12, time: Timestamp(12), cursor: 3, log_hash: 0 };
        let objects = [Object::Base(base), base.part(0), Object::Log(log)];
        let catalog = Catalog::new(objects.map(|object| (Name(Timeline(0), object).to_string(), 1)));
        assert!(catalog.find(None, Target::Cursor { first: 7, last: 7 }).is_ok());
    }

    #[test]
    fn restoring_latest_fails_if_the_log_has_a_gap() {
        let found = catalog(&[(&[10], &[(10, 20), (30, 40)])]).find(None, Target::Latest).map(drop);
        assert!(
            matches!(found, Err(ArchiveError::NotCovered { before: Some(before), .. }) if before.point.index == 20)
        );
    }

    #[test]
    fn parts_of_failed_uploads_expire_even_without_a_complete_base() {
        let part = |index| Name(Timeline(0), Object::Part { index, time: Timestamp(index), number: 0 });
        let catalog = Catalog::new([5, 6, 7].map(|index| (part(index).to_string(), 1)));
        assert_eq!(
            catalog.expired(Timeline(0), (Timestamp(0), Timestamp(9)), (6, Timestamp(6))),
            [part(5), part(6)]
        );
    }

    #[test]
    fn a_base_with_a_wrong_time_neither_blocks_retention_nor_shortens_it() {
        let expired_bases = |times: [u64; 5]| {
            let bases = (1..).zip(times).map(|(index, time)| BaseName {
                index,
                time: Timestamp(time),
                cursor: 0,
                parts: 1,
            });
            let objects = bases.flat_map(|base| [Object::Base(base), base.part(0)]);
            let catalog = Catalog::new(objects.map(|object| (Name(Timeline(0), object).to_string(), 1)));
            catalog.expired(Timeline(0), (Timestamp(50), Timestamp(100)), (0, Timestamp(0))).len() / 2
        };
        assert_eq!(expired_bases([10, 9999, 30, 40, 60]), 2);
        assert_eq!(expired_bases([10, 20, 9999, 60, 70]), 0);
        assert_eq!(expired_bases([60, 70, 80, 1, 90]), 0);
    }

    #[test]
    fn retention_keeps_every_state_after_the_horizon_and_other_timelines() {
        let log: Vec<_> = (1..10).map(|at| (10 * at, 10 * at + 10)).collect();
        let all = catalog(&[(&[10, 30, 50, 70], &log), (&[1], &[(1, 2)])]);
        for (horizon, first) in [(0, 10), (49, 10), (50, 30), (75, 50), (u64::MAX, 50)] {
            let mut left = all.objects.clone();
            // It may be interrupted at any object.
            for name in all.expired(Timeline(0), (Timestamp(horizon), Timestamp(u64::MAX)), (0, Timestamp(0)))
            {
                left.remove(&name);
                let spans = spans(&Catalog::new(left.keys().map(|name| (name.to_string(), 1))));
                assert!(matches!(spans[..], [(1, 2), (from, 100)] if from <= first), "{spans:?}");
            }
            assert_eq!(
                spans(&Catalog::new(left.keys().map(|name| (name.to_string(), 1)))),
                [(1, 2), (first, 100)]
            );
        }
    }
}
