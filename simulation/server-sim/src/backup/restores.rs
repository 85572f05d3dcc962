//! Checks two invariants of the backup: a point restores to the same state until its retention
//! ends, and a restore either yields exactly the state at its target or fails.

use tenure_backup::{ContinuousBackupError, Moment, Point, Range, Target, Timeline, Timestamp};
use tenure_server::revision_target;
use tenure_store::Cursor;
use tenure_workload::{Environment, Rule};

use super::history::Head;
use super::view::{Restored, View};
use super::{Backup, SHORT_RETENTION};
use crate::coverage::Event;
use crate::plan::{Feature, Mistake, Step};

/// The allowed error in the timestamp of a backed-up log entry, in microseconds. The timestamp is
/// derived from two clocks, which are not read at the same instant.
const ROUNDING_US: u64 = 5000;
/// The reason why a restore may be refused although its target is listed.
const FORKED: &str = "the timeline has two branches";

/// A restore point that the checker has restored once, and that must restore to the same state
/// until its retention ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Promise {
    point: Point,
    state_hash: u64,
    head: Head,
    /// The earliest time at which the restore point's retention can end, on a clock without faults.
    until: Timestamp,
}

impl Backup {
    /// Picks a random contiguous range of restorable states in the backup, restores a few of its
    /// states, and checks the results.
    pub(super) async fn check_restores(&self) {
        let view = self.view().await;
        self.check_promise(&view).await;
        let mut random = self.cluster.split_random();
        let ranges: Vec<&Range> = view.ranges().collect();
        let Some(&newest) = ranges.last() else { return };
        let range = if random.percent(50) { newest } else { random.pick(&ranges) };
        self.check_fork(&view, range.last.point.timeline);
        let Some(end) = self.restore_listed(&view, range.last).await else {
            return self.check_verified(&view, range.last.point.timeline).await;
        };
        self.promise(&end);
        match random.below(10) {
            0 => self.check_base(&view, random.pick(&range.bases().collect::<Vec<_>>())).await,
            1..3 => self.check_latest(&view, range).await,
            3..5 => self.check_damaged(&view, &end).await,
            5..7 => self.check_revision(&view, range, &end).await,
            _ => self.check_time(&view, range, &end).await,
        }
    }

    /// Checks that the backup does not hold two diverging Raft logs under the same id, `timeline`.
    /// A cluster that was rolled back must switch to a new id. Divergence is tolerated in runs with
    /// an unreliable or misconfigured bucket, or in which two leaders can upload at once.
    fn check_fork(&self, view: &View<'_>, timeline: Timeline) {
        let may_have_two_leaders = self.cluster.has_occurred(Event::Mistake(Mistake::CopyToSpare))
            || self.cluster.has_run_both_forks.get();
        let excuse = self
            .excuse(&[Feature::BucketFlaky, Feature::BucketTearing, Feature::DifferingBucket])
            .or(may_have_two_leaders.then_some("two leaders may have uploaded at once"));
        let is_apart = !view.has_forked(timeline);
        self.cluster.report.require_unless(excuse, is_apart, Rule::TimelinesAreApart, || {
            format!("the timeline {timeline} has two branches")
        });
    }

    /// Checks that the newest state of `timeline` that the backup lists as verified (read back
    /// after its upload) can be restored. An upload may be truncated, but must then not count as
    /// verified.
    async fn check_verified(&self, view: &View<'_>, timeline: Timeline) {
        let Some(verified) = view.verified(timeline) else { return };
        let error = view.restore(None, Target::Point(verified.point)).await.err();
        let excuse = self.excuse(&[Feature::DifferingKey, Feature::DeletedObjects]);
        self.cluster.report.require_unless(excuse, error.is_none(), Rule::StatusIsHonest, || {
            format!("{verified} is verified: {error:?}")
        });
    }

    /// Returns the injected fault (a wrong encryption key or a truncated upload), if any, that
    /// explains why a state that the backup lists failed to restore with `error`.
    fn excuse_for(&self, error: &ContinuousBackupError) -> Option<&'static str> {
        if !matches!(error, ContinuousBackupError::Object { .. }) {
            return None;
        }
        self.excuse(&[Feature::DifferingKey, Feature::BucketTearing])
    }

    async fn restore_listed(&self, view: &View<'_>, listed: Moment) -> Option<Restored> {
        let result = view.restore(None, Target::Point(listed.point)).await;
        let error = result.as_ref().err();
        let excuse = error.and_then(|error| self.excuse_for(error));
        self.cluster.report.require_unless(excuse, error.is_none(), Rule::ListingIsHonest, || {
            format!("{listed}: {error:?}")
        });
        result.inspect(|restored| self.check_pairs(restored)).ok()
    }

    /// Checks that a restored state has the expected test keys and values. Each test write also
    /// reads all test keys, so the response to the state's last write shows their revisions too.
    fn check_pairs(&self, restored: &Restored) {
        let Some(head) = restored.head else { return };
        let values = restored.pairs.iter().map(|(key, value, _)| (key.clone(), value.clone()));
        let has_values = values.eq(self.history.values_after(head));
        self.cluster.report.require(has_values, Rule::RestoreEqualsHistory, || {
            format!("{} has {:?}, not the keys after write {head}", restored.moment, restored.pairs)
        });
        let Some(known) = self.history.get(head).result else { return };
        // A write can be in a deposed leader's log, and be proposed again to the next leader. If a
        // disaster loses the acknowledged entry and keeps the first, its revision differs.
        let may_move = self.cluster.plan.steps.iter().any(|step| matches!(step, Step::Disaster(_)));
        let mut expected = known.pairs.clone();
        if may_move
            && let Some(newest) = restored.pairs.iter().map(|&(.., revision)| revision).max()
        {
            for (.., revision) in expected.iter_mut().filter(|pair| pair.2 == known.revision) {
                *revision = newest;
            }
        }
        self.cluster.report.require(expected == restored.pairs, Rule::RestoreEqualsHistory, || {
            format!(
                "{} has {:?}, but the response to write {:?} at {} had {:?}",
                restored.moment, restored.pairs, restored.head, known.at, known.pairs
            )
        });
    }

    async fn check_base(&self, view: &View<'_>, base: Moment) {
        let Some(restored) = self.restore_listed(view, base).await else { return };
        let revision = restored.state.revision();
        self.cluster.report.require(revision == revision_of(base), Rule::ListingIsHonest, || {
            format!(
                "the base {base} has revision {revision}, and is listed with {}",
                revision_of(base)
            )
        });
    }

    fn promise(&self, restored: &Restored) {
        let Some(head) = restored.head else { return };
        let written_at = self.history.get(head).sent_at;
        let has_odd_member_uploaded =
            self.cluster.bucket.since_upload_by(self.odd_member).is_some_and(|since| {
                since.as_micros() as u64 <= self.cluster.now().0 - written_at.0
            });
        let is_short = has_odd_member_uploaded && self.has_any(&[Feature::DifferingRetention]);
        let retention = if is_short { SHORT_RETENTION } else { self.settings.retention };
        self.promises.borrow_mut().push(Promise {
            point: restored.moment.point,
            state_hash: restored.state_hash,
            head: restored.head,
            until: Timestamp(written_at.0 + retention.as_micros() as u64),
        });
    }

    async fn check_promise(&self, view: &View<'_>) {
        self.promises.borrow_mut().retain(|promise| promise.until > self.cluster.now());
        let Some(oldest) = self.promises.borrow().first().copied() else { return };
        let any = self.cluster.split_random().pick(&self.promises.borrow());
        let promise = if self.cluster.percent(40) { oldest } else { any };
        let mut result = view.restore(None, Target::Point(promise.point)).await;
        if result.is_err() && self.has_any(&[Feature::DeletedObjects]) {
            result = self.view_with_lost().await.restore(None, Target::Point(promise.point)).await;
        }
        let excuse = if result.is_err() { self.excuse(&[Feature::DeletedObjects]) } else { None };
        let is_stable = result.as_ref().is_ok_and(|it| it.state_hash == promise.state_hash);
        self.cluster.report.require_unless(
            excuse,
            is_stable,
            Rule::PointIsStable,
            || match &result {
                Ok(_) => format!("{} restores to another state", promise.point),
                Err(error) => format!("{} no longer restores: {error}", promise.point),
            },
        );
    }

    /// Checks that a restore of `latest`, if it succeeds, has all writes of the states that were
    /// restored earlier and are still retained. If the restore names a timeline (one history of the
    /// cluster), only that timeline's states count.
    async fn check_latest(&self, view: &View<'_>, range: &Range) {
        let timeline = self.cluster.percent(70).then_some(range.last.point.timeline);
        let Ok(latest) = view.restore(timeline, Target::Latest).await else { return };
        self.check_cluster(view, &latest);
        let excuse = self.excuse(&[Feature::DeletedObjects]);
        for promise in self.promises.borrow().iter() {
            if timeline.is_some_and(|timeline| timeline != promise.point.timeline) {
                continue;
            }
            let holds = self.history.contains(latest.head, promise.head);
            self.cluster.report.require_unless(excuse, holds, Rule::RestoreNeverGuesses, || {
                format!("latest is {}, which lacks writes of {}", latest.moment, promise.point)
            });
        }
    }

    fn check_cluster(&self, view: &View<'_>, restored: &Restored) {
        self.cluster.report.require(
            !view.is_foreign(restored.moment.point.timeline),
            Rule::RestoreNeverGuesses,
            || format!("{} belongs to another cluster", restored.moment),
        );
    }

    /// Damages a copy of the bucket, and checks that repeating the restore `end` from that copy
    /// either gives the same state or fails.
    async fn check_damaged(&self, view: &View<'_>, end: &Restored) {
        let bucket = view.bucket.frozen();
        for _ in 0..3 {
            bucket.damage();
        }
        let result = View::new(&self.cluster, bucket)
            .await
            .restore(None, Target::Point(end.moment.point))
            .await;
        let differs = result.is_ok_and(|restored| restored.state_hash != end.state_hash);
        self.cluster.report.require(!differs, Rule::RestoreNeverGuesses, || {
            format!("with damaged objects, {} restores to another state", end.moment)
        });
    }

    async fn check_revision(&self, view: &View<'_>, range: &Range, end: &Restored) {
        let listed = revision_of(range.first)..=revision_of(range.last);
        let writes = self.history.ancestors(end.head);
        let writes =
            writes.filter_map(|number| Some((number, self.history.get(number).result?.revision)));
        let writes: Vec<_> = writes.filter(|(_, revision)| listed.contains(revision)).collect();
        if writes.is_empty() {
            return;
        }
        let (number, revision) = self.cluster.split_random().pick(&writes);
        let timeline = range.last.point.timeline;
        let (excuse, what) = match view.restore(Some(timeline), revision_target(revision)).await {
            Ok(restored)
                if restored.head == Some(number) && restored.state.revision() == revision =>
            {
                return self.check_pairs(&restored);
            }
            Ok(restored) => (None, format!("restores to write {:?}, not {number}", restored.head)),
            Err(error @ ContinuousBackupError::Ambiguous(_)) => {
                (view.has_forked(timeline).then_some(FORKED), format!("is ambiguous: {error}"))
            }
            Err(error) => (self.excuse_for(&error), format!("does not restore: {error}")),
        };
        self.cluster.report.require_unless(excuse, false, Rule::RestoreEqualsHistory, || {
            format!("revision {revision} {what}")
        });
    }

    /// Restores the state as of a random recent time, and checks that it has no write that was sent
    /// after that time. Also checks that it has every write of `end`, the last state of `range`,
    /// that was acknowledged before that time.
    async fn check_time(&self, view: &View<'_>, range: &Range, end: &Restored) {
        let report = &self.cluster.report;
        let mut random = self.cluster.split_random();
        let max_age_us = random.pick(&[2_000_000, 10_000_000, 60_000_000]);
        let time = Timestamp(self.cluster.now().0 - random.below(max_age_us));
        let timeline = range.last.point.timeline;
        let is_explicit = random.percent(70);
        let restored = match view.restore(is_explicit.then_some(timeline), Target::Time(time)).await
        {
            Ok(restored) => restored,
            Err(ContinuousBackupError::AmbiguousTime { earliest, .. }) => {
                return self.check_ambiguity(view, time, earliest).await;
            }
            Err(error) if is_explicit && (range.first.time..=range.last.time).contains(&time) => {
                let excuse = (self.excuse_for(&error).or(self.excuse(&[Feature::WrongClocks])))
                    .or(view.has_forked(timeline).then_some(FORKED))
                    .or((self.skew_us() > 0).then_some("wall clocks have jumped"));
                let what = || format!("{time}: {error}");
                return report.require_unless(excuse, false, Rule::ListingIsHonest, what);
            }
            // No listing has promised that time.
            Err(_) => return,
        };
        self.check_cluster(view, &restored);
        self.check_pairs(&restored);
        let margin_us = self.skew_us() + ROUNDING_US;
        self.check_not_after(&restored, time, None);
        let is_earlier = |&number: &usize| {
            self.history.get(number).result.is_some_and(|it| it.at.0 + margin_us < time.0)
        };
        let Some(needed) = self.history.ancestors(end.head).find(is_earlier) else { return };
        let is_other = restored.moment.point.timeline != timeline;
        let excuse = is_other.then_some("the restore has chosen another timeline");
        let is_complete = self.history.contains(restored.head, Some(needed));
        report.require_unless(excuse, is_complete, Rule::RestoreNotBeforeTarget, || {
            format!("{time} restores to {}, without the earlier write {needed}", restored.moment)
        });
    }

    /// Checks a point-in-time restore that was rejected because several states could match `time`.
    /// The first candidate, `earliest`, must have no write that was sent after `time`.
    async fn check_ambiguity(&self, view: &View<'_>, time: Timestamp, earliest: Point) {
        match view.restore(None, Target::Point(earliest)).await {
            Ok(restored) => {
                self.check_not_after(&restored, time, self.excuse(&[Feature::WrongClocks]));
            }
            // The candidate is older than the retained bases, so no state can be too late.
            Err(ContinuousBackupError::NotCovered { .. }) => {}
            Err(_) => {
                let reason = "the first candidate does not restore";
                self.cluster.report.skip(Rule::RestoreNotAfterTarget, reason);
            }
        }
    }

    fn check_not_after(&self, restored: &Restored, time: Timestamp, excuse: Option<&'static str>) {
        let limit_us = time.0 + self.skew_us() + ROUNDING_US;
        let is_late = restored.head.is_some_and(|head| self.history.get(head).sent_at.0 > limit_us);
        self.cluster.report.require_unless(excuse, !is_late, Rule::RestoreNotAfterTarget, || {
            format!(
                "{time} restores to {}, with the later write {:?}",
                restored.moment, restored.head
            )
        });
    }
}

fn revision_of(moment: Moment) -> i64 {
    Cursor::from_bits(moment.cursor).revision
}
