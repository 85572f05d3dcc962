//! Tests of ranges, targets and retention that need only the names of objects, not their content.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::bucket::memory::Memory;
use crate::listing::Listing;
use crate::names::{BaseName, Directory, Lifetime, LogName, Name, Object, ReplayRecord};
use crate::{
    ContinuousBackup, ContinuousBackupError, Encryption, Point, Target, Timeline, Timestamp,
};

fn lifetime(uptime_s: u64, retention_s: u32) -> Lifetime {
    Lifetime { uptime_ms: 1000 * uptime_s, retention_s }
}

/// Returns the name of a base snapshot whose time, uptime in seconds and log hash all equal
/// `index`.
fn base(index: u64) -> BaseName {
    let time = Timestamp(index);
    BaseName {
        index,
        time,
        log_hash: index,
        lifetime: lifetime(index, 0),
        parts: 1,
        ..BaseName::default()
    }
}

fn log(after: u64, last: u64) -> LogName {
    let lifetime = lifetime(last, 0);
    at(
        last,
        LogName { after, last, hash_before: after, log_hash: last, lifetime, ..LogName::default() },
    )
}

fn at(time: u64, log: LogName) -> LogName {
    LogName { time: Timestamp(time), earliest: Timestamp(time), latest: Timestamp(time), ..log }
}

fn timeline(id: u64, bases: &[BaseName], log: &[LogName]) -> Listing {
    let bases = bases.iter().flat_map(|base| [Object::Base(*base), base.part(0)]);
    let objects: BTreeMap<_, _> =
        bases.chain(log.iter().copied().map(Object::Log)).map(|it| (it, 1)).collect();
    Listing {
        directory: Directory { timeline: Timeline(id), cluster_id: 1, history_id: id },
        objects,
    }
}

fn backup(timelines: &[&Listing]) -> ContinuousBackup {
    let bucket = Memory::default();
    for Listing { directory, objects } in timelines {
        bucket.objects().extend(
            objects.keys().map(|&object| (Name(*directory, object).to_string(), Bytes::new())),
        );
    }
    bucket.objects().insert("0/README".to_owned(), Bytes::new());
    ContinuousBackup::new(Arc::new(bucket), Encryption::none())
}

async fn spans(listing: &Listing) -> Vec<(u64, u64)> {
    let catalog = backup(&[listing]).catalog().await.unwrap();
    catalog.ranges().map(|range| (range.first.point.index, range.last.point.index)).collect()
}

async fn find(
    backup: &ContinuousBackup,
    timeline: Option<u64>,
    target: Target,
) -> Result<u64, ContinuousBackupError> {
    Ok(backup.plan(&backup.catalog().await?, timeline.map(Timeline), target).await?.last.index)
}

fn time(time: u64) -> Target {
    Target::Time(Timestamp(time))
}

#[tokio::test]
async fn range_is_a_base_snapshot_and_the_contiguous_log_after_it() {
    let log = [log(5, 20), log(22, 25), log(20, 30), log(30, 30), log(40, 50), log(60, 70)];
    let mut listing = timeline(0, &[10, 30, 35, 60, 80].map(base), &log);
    assert_eq!(spans(&listing).await, [(10, 30), (35, 35), (60, 70), (80, 80)]);
    listing.objects.remove(&base(10).part(0));
    assert_eq!(spans(&listing).await[0], (30, 30), "a base needs its parts");
}

#[tokio::test]
async fn a_range_restores_from_the_time_of_its_base_although_its_log_begins_later() {
    let backup = backup(&[&timeline(0, &[base(10), base(40)], &[log(10, 20), log(40, 50)])]);
    assert_eq!(find(&backup, None, time(45)).await.unwrap(), 40);
    let in_gap = find(&backup, None, time(39)).await;
    assert!(matches!(in_gap, Err(ContinuousBackupError::NotCovered { .. })), "{in_gap:?}");
}

#[tokio::test]
async fn a_clock_that_is_set_back_does_not_extend_a_range_into_the_past() {
    let set_back = at(5, LogName { lifetime: lifetime(41, 0), ..log(40, 40) });
    let backup = backup(&[&timeline(0, &[base(40)], &[log(40, 40), set_back, log(40, 50)])]);
    let before_range = find(&backup, None, time(30)).await;
    assert!(
        matches!(before_range, Err(ContinuousBackupError::NotCovered { .. })),
        "{before_range:?}"
    );
}

#[tokio::test]
async fn a_base_whose_clock_was_behind_does_not_extend_its_range_into_a_gap() {
    let behind = BaseName { time: Timestamp(5), ..base(40) };
    let log = [log(10, 20), log(40, 40), log(40, 50)];
    let backup = backup(&[&timeline(0, &[base(10), behind], &log)]);
    let in_gap = find(&backup, None, time(30)).await;
    assert!(matches!(in_gap, Err(ContinuousBackupError::NotCovered { .. })), "{in_gap:?}");
    assert_eq!(find(&backup, None, time(45)).await.unwrap(), 40);
}

#[tokio::test]
async fn the_last_upload_of_a_stopping_member_does_not_move_the_end_of_a_range_back() {
    let end_time = async |log: &[LogName]| {
        let catalog = backup(&[&timeline(0, &[base(10)], log)]).catalog().await.unwrap();
        catalog.ranges().next().unwrap().last.time.0
    };
    let by_leader = at(25, log(10, 20));
    let duplicate = LogName { lifetime: lifetime(21, 0), ..log(10, 20) };
    assert_eq!(end_time(&[by_leader, duplicate]).await, 25);
    let uncertain = LogName { latest: Timestamp(26), ..log(10, 21) };
    assert_eq!(end_time(&[by_leader, uncertain]).await, 25);

    assert_eq!(
        end_time(&[at(99, log(10, 20)), log(20, 30)]).await,
        30,
        "the first clock was ahead"
    );
    let idle = at(15, LogName { lifetime: lifetime(21, 0), ..log(20, 20) });
    assert_eq!(end_time(&[by_leader, idle]).await, 15, "the clock was set back");
}

#[tokio::test]
async fn gaps_before_between_and_after_the_ranges_are_reported() {
    let orphan = LogName { has_base: true, lifetime: lifetime(5, 1000), ..log(0, 5) };
    let log = [orphan, log(5, 20), log(40, 50), log(60, 70)];
    let backup = backup(&[&timeline(0, &[10, 40].map(base), &log)]);
    let gaps = backup.catalog().await.unwrap().branches()[0].gaps();
    assert_eq!(
        gaps.iter().map(|gap| (gap.from.0, gap.to.0)).collect::<Vec<_>>(),
        [(5, 10), (20, 40), (50, 70)]
    );
    for (target, nearest) in [(time(30), [Some(20), Some(40)]), (Target::Latest, [Some(50), None])]
    {
        let Err(ContinuousBackupError::NotCovered { before, after }) =
            find(&backup, None, target).await
        else {
            panic!("{target:?} is in a gap")
        };
        assert_eq!([before, after].map(|it| it.map(|it| it.point.index)), nearest);
    }
}

#[tokio::test]
async fn a_log_that_ends_before_its_last_replay_has_a_gap_and_no_latest_state() {
    let mut listing = timeline(0, &[base(10)], &[log(5, 20), log(20, 30)]);
    let replay = ReplayRecord { index: 30, time: Timestamp(31), is_ok: true };
    listing.objects.insert(Object::Replay(replay), 1);
    assert_eq!(find(&backup(&[&listing]), None, Target::Latest).await.unwrap(), 30);

    listing.objects.remove(&Object::Log(log(20, 30)));
    let backup = backup(&[&listing]);
    let gaps = backup.catalog().await.unwrap().branches()[0].gaps();
    assert_eq!(gaps.iter().map(|gap| (gap.from.0, gap.to.0)).collect::<Vec<_>>(), [(20, 31)]);
    let latest = find(&backup, None, Target::Latest).await;
    let Err(ContinuousBackupError::NotCovered { before: Some(before), .. }) = latest else {
        panic!("{latest:?}")
    };
    assert_eq!(before.point.index, 20);
}

#[tokio::test]
async fn a_timeline_must_be_named_even_if_only_one_has_the_target() {
    let lost = timeline(0, &[base(10)], &[log(10, 20)]);
    let backup = backup(&[&lost, &timeline(1, &[base(5)], &[log(5, 15), log(15, 90)])]);
    for target in [Target::Latest, time(21)] {
        let found = find(&backup, None, target).await;
        assert!(matches!(found, Err(ContinuousBackupError::Ambiguous(all)) if all.len() == 2));
    }
    assert_eq!(find(&backup, Some(0), Target::Latest).await.unwrap(), 20);
    assert_eq!(find(&backup, Some(1), time(21)).await.unwrap(), 15);
}

#[tokio::test]
async fn a_point_names_one_branch_of_a_timeline_that_has_forked() {
    let copy = LogName { log_hash: 99, ..log(20, 30) };
    let backup =
        backup(&[&timeline(0, &[base(10)], &[log(10, 20), log(20, 30), copy, log(30, 40)])]);
    let point = |index, hash| Target::Point(Point { timeline: Timeline(0), index, hash });
    for target in [point(20, None), point(30, Some(30)), point(30, Some(99)), time(25)] {
        assert!(find(&backup, None, target).await.is_ok(), "{target:?}");
    }
    for target in [point(30, None), Target::Latest, time(35)] {
        assert!(
            matches!(
                find(&backup, Some(0), target).await,
                Err(ContinuousBackupError::Ambiguous(_))
            ),
            "{target:?}"
        );
    }
}

#[tokio::test]
async fn a_time_that_two_clocks_have_shown_names_both_candidates() {
    let log = [log(10, 20), log(20, 30), at(1, log(30, 40)), log(40, 50), log(50, 60)];
    let backup = backup(&[&timeline(0, &[base(10)], &log)]);
    let Err(ContinuousBackupError::AmbiguousTime { earliest, latest }) =
        find(&backup, None, time(25)).await
    else {
        panic!("the third leader's clock was behind")
    };
    assert_eq!([earliest.index, latest.index], [20, 40]);
    assert_eq!(find(&backup, None, time(55)).await.unwrap(), 50);
    assert_eq!(find(&backup, None, time(60)).await.unwrap(), 60);
}

#[tokio::test]
async fn a_range_does_not_end_before_the_cursor_of_its_base() {
    let listing =
        timeline(0, &[BaseName { cursor: 7, ..base(10) }], &[LogName { cursor: 3, ..log(5, 12) }]);
    assert!(find(&backup(&[&listing]), None, Target::Cursor { first: 7, last: 7 }).await.is_ok());
}

#[tokio::test]
async fn retention_keeps_every_state_in_the_window_even_if_it_is_interrupted() {
    let log: Vec<_> = (1..10).map(|at| log(10 * at, 10 * at + 10)).collect();
    let all = timeline(0, &[10, 30, 50, 70].map(base), &log);
    for (retention_s, first) in [(100, 10), (51, 10), (50, 30), (25, 50), (0, 50)] {
        let mut left = all.clone();
        for object in all.expired(lifetime(100, retention_s), None) {
            left.objects.remove(&object);
            assert!(matches!(spans(&left).await[..], [(from, 100)] if from <= first));
        }
        assert_eq!(spans(&left).await, [(first, 100)]);
    }
}

#[test]
fn the_oldest_log_is_deleted_before_a_later_base_that_may_still_be_locked() {
    let listing = timeline(0, &[10, 30, 50, 70].map(base), &[log(10, 20), log(20, 100)]);
    let order = [
        Object::Base(base(10)),
        base(10).part(0),
        Object::Log(log(10, 20)),
        Object::Base(base(30)),
    ];
    assert_eq!(listing.expired(lifetime(100, 0), None)[..4], order);
}

#[test]
fn no_leader_shortens_the_retention_of_earlier_uploads() {
    let promised = LogName { lifetime: lifetime(20, 1000), ..log(10, 20) };
    let listing = timeline(0, &[10, 30, 50, 70].map(base), &[promised, log(20, 100)]);
    assert_eq!(listing.expired(lifetime(1019, 1), None), []);
    assert_ne!(listing.expired(lifetime(1020, 1), None), []);
}

#[test]
fn parts_of_failed_uploads_expire_even_without_a_complete_base() {
    let mut listing = timeline(0, &[], &[]);
    listing.objects.extend([5, 990, 995].map(|index| (base(index).part(0), 1)));
    assert_eq!(
        listing.expired(lifetime(87_000, 999_999), Some(base(995).id())),
        [base(5).part(0), base(995).part(0)]
    );
}

#[test]
fn a_snapshot_is_not_deleted_because_a_listing_lacks_its_parts() {
    let mut listing = timeline(0, &[base(10), BaseName { parts: 2, ..base(30) }], &[log(10, 40)]);
    listing.objects.remove(&base(10).part(0));
    assert_eq!(listing.expired(lifetime(87_000, 999_999), None), []);
}
