//! Tests of uploads and restores, with an embedded state machine in a simulated cluster.
//! `tenure-server-sim` covers the faults of buckets in depth.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, StateMachine};
use tokio::time::sleep;

use crate::bucket::memory::Memory;
use crate::names::{LogName, Name, Object};
use crate::{ContinuousBackup, ContinuousBackupError, Encryption, Settings, Target, Timestamp};

/// A wait that is long enough for an election and several uploads.
pub(super) const SETTLED: Duration = Duration::from_secs(30);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, amount: &u64) {
        self.0 = self.0.checked_add(*amount).expect("the counter overflows");
    }

    tenure_runtime::serde_snapshots!();
}

pub(super) async fn start(
    cluster: &Cluster,
    number: u8,
    backup: &ContinuousBackup,
) -> Member<Counter> {
    start_with(cluster, number, backup, Settings::default()).await
}

async fn start_with(
    cluster: &Cluster,
    number: u8,
    backup: &ContinuousBackup,
    settings: Settings,
) -> Member<Counter> {
    let options = cluster
        .options(number)
        .snapshot_entries(8)
        .catch_up_entries(2)
        .max_backup_lag_bytes(1 << 30);
    let member = Member::start(options, Counter::default()).await.unwrap();
    let backup = backup.clone();
    let uploading = member.clone();
    tokio::spawn(async move { backup.upload(uploading, settings).await });
    member
}

async fn count_to_fifty(member: &Member<Counter>) {
    for _ in 0..50 {
        member.propose(1).await.unwrap();
        sleep(Duration::from_millis(100)).await;
    }
    sleep(SETTLED).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_installed_a_snapshot_leaves_no_gap() {
    let cluster = Cluster::new(1, 3);
    let bucket = Arc::new(Memory::default());
    let backup = ContinuousBackup::new(bucket.clone(), Encryption::none());
    let mut members = Vec::new();
    for number in 0..3 {
        members.push(start(&cluster, number, &backup).await);
    }
    sleep(SETTLED).await;
    cluster.crash(2);
    sleep(SETTLED).await;
    count_to_fifty(&members[0]).await;
    bucket.is_down.store(true, Ordering::Relaxed);
    count_to_fifty(&members[0]).await;

    let late = start(&cluster, 2, &backup).await;
    sleep(SETTLED).await;
    assert_eq!(late.metrics().snapshots_installed.get(), 1);
    let leader = members[..2].iter().find(|member| member.leadership().borrow().is_leader).unwrap();
    leader.transfer_leadership(Some(late.id())).await.unwrap();
    sleep(SETTLED).await;
    assert!(late.leadership().borrow().is_leader);
    bucket.is_down.store(false, Ordering::Relaxed);
    sleep(SETTLED).await;
    assert_eq!(backup.catalog().await.unwrap().ranges().count(), 1);

    let restored = Cluster::new(2, 3);
    let mut target = Target::Latest;
    for number in 0..3 {
        target = Target::Point(
            backup
                .restore(&restored.options(number), Counter::default(), None, target)
                .await
                .unwrap(),
        );
    }
    let members = restored.start_all(Counter::default).await.unwrap();
    sleep(SETTLED).await;
    assert_eq!(members[1].read(|counter| counter.0).await.unwrap(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_that_cannot_list_the_bucket_uploads_the_log_and_raises_an_alert() {
    let cluster = Cluster::new(1, 3);
    let bucket = Arc::new(Memory::default());
    let backup = ContinuousBackup::new(bucket.clone(), Encryption::none());
    let mut members = Vec::new();
    for number in 0..3 {
        members.push(start(&cluster, number, &backup).await);
    }
    sleep(SETTLED).await;
    bucket.denies_listings.store(true, Ordering::Relaxed);
    members.sort_by_key(|member| member.leadership().borrow().is_leader);
    let [successor, _, leader] = &members[..] else { unreachable!() };
    leader.transfer_leadership(Some(successor.id())).await.unwrap();
    count_to_fifty(successor).await;
    assert_eq!(successor.metrics().backup.has_snapshot_failed.get(), 1);

    bucket.denies_listings.store(false, Ordering::Relaxed);
    assert_eq!(restored_count(&backup).await, 50);
}

/// Starts a single-member cluster with a continuous backup, and increments its counter fifty times.
/// Returns the member, its bucket and its backup.
async fn single_member() -> (Member<Counter>, Arc<Memory>, ContinuousBackup) {
    let bucket = Arc::new(Memory::default());
    let backup = ContinuousBackup::new(bucket.clone(), Encryption::none());
    let member = start(&Cluster::new(1, 1), 0, &backup).await;
    sleep(SETTLED).await;
    count_to_fifty(&member).await;
    (member, bucket, backup)
}

async fn restored_count(backup: &ContinuousBackup) -> u64 {
    count_at(backup, Target::Latest).await
}

async fn count_at(backup: &ContinuousBackup, target: Target) -> u64 {
    let cluster = Cluster::new(2, 1);
    backup.restore(&cluster.options(0), Counter::default(), None, target).await.unwrap();
    let members = cluster.start_all(Counter::default).await.unwrap();
    members[0].read(|counter| counter.0).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_backup_and_a_restore_succeed_on_a_slow_link() {
    let cluster = Cluster::new(1, 1);
    let bucket = Arc::new(Memory::default());
    bucket.is_slow.store(true, Ordering::Relaxed);
    let backup = ContinuousBackup::new(bucket.clone(), Encryption::none());
    let member = start(&cluster, 0, &backup).await;
    count_to_fifty(&member).await;
    sleep(Duration::from_mins(30)).await;
    assert!(bucket.objects().values().any(|object| object.len() > 1000));
    assert_eq!(member.metrics().backup.failures.get(), 0);
    cluster.crash(0);
    assert_eq!(restored_count(&backup).await, 50);
}

#[tokio::test(start_paused = true)]
async fn a_flush_lists_the_bucket_if_the_last_reported_upload_is_older_than_the_log() {
    let (member, _, backup) = single_member().await;
    let outdated = member.inspect(|replica| replica.archived().clone()).await.unwrap();
    count_to_fifty(&member).await;
    member.report_archived(outdated).await;
    member.propose(1).await.unwrap();
    assert!(backup.flush(&member, Settings::default(), SETTLED).await);
    assert_eq!(restored_count(&backup).await, 101);
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_bucket_raises_an_alert_and_stops_neither_member_nor_backup() {
    let (member, bucket, backup) = single_member().await;
    bucket.panics.store(true, Ordering::Relaxed);
    count_to_fifty(&member).await;
    assert_eq!(member.metrics().backup.has_task_failed.get(), 1);
    assert!(!backup.flush(&member, Settings::default(), SETTLED).await);
    bucket.panics.store(false, Ordering::Relaxed);
    sleep(4 * SETTLED).await;
    assert_eq!(member.metrics().backup.has_task_failed.get(), 0);
    assert_eq!(restored_count(&backup).await, 100);
}

#[tokio::test(start_paused = true)]
async fn a_failed_replay_brings_a_new_base_and_a_restore_falls_back_from_a_damaged_one() {
    let (member, bucket, backup) = single_member().await;
    let now = Timestamp::from_unix(member.host().unix_time());
    backup.record_replay(&backup.catalog().await.unwrap().branches()[0], now, false).await.unwrap();
    sleep(Duration::from_mins(30)).await;
    assert_eq!(member.metrics().backup.has_replay_failed.get(), 1);
    assert_eq!(backup.catalog().await.unwrap().branches()[0].ranges[0].bases().count(), 2);

    bucket.objects().iter_mut().rfind(|(name, _)| name.contains("/part-")).unwrap().1.truncate(60);
    assert_eq!(restored_count(&backup).await, 50);
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_deleted_before_the_newest_base_counts_as_a_gap() {
    let (member, bucket, _) = single_member().await;
    sleep(Duration::from_mins(11)).await;
    assert_eq!(member.metrics().backup.gaps.get(), 0);
    let oldest = bucket.objects().keys().find(|name| name.contains("/log-")).unwrap().clone();
    bucket.objects().remove(&oldest);
    sleep(Duration::from_mins(11)).await;
    assert_eq!(member.metrics().backup.gaps.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_while_the_listing_is_incomplete() {
    let bucket = Arc::new(Memory::default());
    let backup = ContinuousBackup::new(bucket.clone(), Encryption::none());
    let settings = Settings { retention: SETTLED, ..Settings::default() };
    let member = start_with(&Cluster::new(1, 1), 0, &backup, settings).await;
    count_to_fifty(&member).await;
    bucket.hides_log.store(true, Ordering::Relaxed);
    let before = bucket.objects().clone();
    let count_kept = || bucket.objects().keys().filter(|name| before.contains_key(*name)).count();
    sleep(10 * SETTLED).await;
    assert_eq!(count_kept(), before.len());
    bucket.hides_log.store(false, Ordering::Relaxed);
    sleep(10 * SETTLED).await;
    assert_eq!((count_kept(), restored_count(&backup).await), (0, 50));
}

#[tokio::test(start_paused = true)]
async fn a_running_member_that_is_reverted_to_before_the_oldest_object_begins_a_timeline() {
    // Two runs with the same seed have the same timeline. The longer run represents the history
    // that the revert loses.
    let (future, future_bucket, _) = single_member().await;
    count_to_fifty(&future).await;
    count_to_fifty(&future).await;
    future_bucket.objects().clear();
    sleep(4 * SETTLED).await;
    count_to_fifty(&future).await;

    let (reverted, bucket, backup) = single_member().await;
    bucket.objects().clone_from(&future_bucket.objects());
    count_to_fifty(&reverted).await;
    sleep(4 * SETTLED).await;
    let catalog = backup.catalog().await.unwrap();
    let latest = backup.plan(&catalog, None, Target::Latest).await;
    assert!(matches!(latest, Err(ContinuousBackupError::Ambiguous(_))), "{latest:?}");
}

/// Starts a single-member cluster with a continuous backup, increments its counter fifty times, and
/// crashes the member. Returns the cluster, its bucket and its backup.
pub(super) async fn crashed_member() -> (Cluster, Arc<Memory>, ContinuousBackup) {
    let cluster = Cluster::new(1, 1);
    let bucket = Arc::new(Memory::default());
    let backup = ContinuousBackup::new(bucket.clone(), Encryption::none());
    count_to_fifty(&start(&cluster, 0, &backup).await).await;
    cluster.crash(0);
    sleep(SETTLED).await;
    (cluster, bucket, backup)
}

#[tokio::test(start_paused = true)]
async fn a_term_that_is_reused_after_a_rollback_is_not_dated_by_the_lost_leader() {
    // Two runs with the same seed have the same log. The first run represents the history that is
    // rolled back, in which a leader has uploaded only its no-op entry.
    let (future, future_bucket, future_archive) = crashed_member().await;
    start(&future, 0, &future_archive).await;
    sleep(SETTLED).await;
    future.crash(0);

    let (cluster, bucket, backup) = crashed_member().await;
    bucket.objects().clone_from(&future_bucket.objects());
    bucket.is_down.store(true, Ordering::Relaxed);
    sleep(2 * SETTLED).await;
    let member = start(&cluster, 0, &backup).await;
    sleep(SETTLED).await;
    let before_write = Timestamp::from_unix(member.host().unix_time());
    sleep(Duration::from_secs(1)).await;
    member.propose(1).await.unwrap();
    cluster.crash(0);
    sleep(SETTLED).await;

    bucket.is_down.store(false, Ordering::Relaxed);
    start(&cluster, 0, &backup).await;
    sleep(SETTLED).await;
    let catalog = backup.catalog().await.unwrap();
    let Err(ContinuousBackupError::AmbiguousTime { earliest, .. }) =
        backup.plan(&catalog, None, Target::Time(before_write)).await
    else {
        panic!("no sample dates the write");
    };
    assert_eq!(count_at(&backup, Target::Point(earliest)).await, 50);
}

#[tokio::test(start_paused = true)]
async fn writes_during_an_outage_keep_their_times_although_the_archived_log_was_compacted() {
    let (cluster, bucket, backup) = crashed_member().await;
    let member = start(&cluster, 0, &backup).await;
    sleep(SETTLED).await;
    member.propose(1).await.unwrap();
    sleep(Settings::default().interval).await;
    bucket.is_down.store(true, Ordering::Relaxed);
    count_to_fifty(&member).await;
    let between_writes = Timestamp::from_unix(member.host().unix_time());
    sleep(Duration::from_secs(1)).await;
    count_to_fifty(&member).await;
    cluster.crash(0);
    sleep(2 * SETTLED).await;

    bucket.is_down.store(false, Ordering::Relaxed);
    start(&cluster, 0, &backup).await;
    sleep(SETTLED).await;
    assert_eq!(count_at(&backup, Target::Time(between_writes)).await, 101);
}

#[tokio::test(start_paused = true)]
async fn a_time_that_the_clock_of_an_idle_leader_has_skipped_is_ambiguous() {
    const OFFSET: Duration = Duration::from_hours(1);
    let cluster = Cluster::new(1, 1);
    let backup = ContinuousBackup::new(Arc::new(Memory::default()), Encryption::none());
    cluster.machine(0).set_clock_behind(OFFSET);
    let member = start(&cluster, 0, &backup).await;
    count_to_fifty(&member).await;
    let between_writes = Timestamp::from_unix(member.host().unix_time() + OFFSET);
    sleep(Duration::from_secs(1)).await;
    count_to_fifty(&member).await;
    cluster.machine(0).set_clock_ahead(Duration::ZERO);
    sleep(10 * SETTLED).await;
    let after_correction = Timestamp::from_unix(member.host().unix_time());
    sleep(10 * SETTLED).await;

    let catalog = backup.catalog().await.unwrap();
    let plan = backup.plan(&catalog, None, Target::Time(between_writes)).await;
    let Err(ContinuousBackupError::AmbiguousTime { earliest, latest }) = plan else {
        panic!("the restore includes later writes");
    };
    assert_eq!(count_at(&backup, Target::Point(earliest)).await, 50);
    assert_eq!(count_at(&backup, Target::Point(latest)).await, 100);
    assert_eq!(count_at(&backup, Target::Time(after_correction)).await, 100);
}

/// Retention deletes all objects that were dated before the clock was set back. The correction
/// leaves no trace either, because the next write agrees with the clock of the previous one.
#[tokio::test(start_paused = true)]
async fn a_clock_that_was_behind_in_an_idle_cluster_does_not_make_expired_times_restorable() {
    let cluster = Cluster::new(1, 1);
    let backup = ContinuousBackup::new(Arc::new(Memory::default()), Encryption::none());
    let settings = Settings { retention: SETTLED, ..Settings::default() };
    let member = start_with(&cluster, 0, &backup, settings).await;
    let now = || Timestamp::from_unix(member.host().unix_time());
    count_to_fifty(&member).await;
    let between_writes = now();
    sleep(Duration::from_secs(1)).await;
    count_to_fifty(&member).await;
    cluster.machine(0).set_clock_behind(Duration::from_hours(1));
    sleep(10 * SETTLED).await;
    cluster.machine(0).set_clock_ahead(Duration::ZERO);
    let before_last_write = now();
    sleep(Duration::from_millis(10)).await;
    member.propose(1).await.unwrap();
    sleep(2 * settings.interval).await;

    let catalog = backup.catalog().await.unwrap();
    let plan = backup.plan(&catalog, None, Target::Time(between_writes)).await;
    assert!(matches!(plan, Err(ContinuousBackupError::NotCovered { .. })), "{plan:?}");
    assert_eq!(count_at(&backup, Target::Time(before_last_write)).await, 100);
}

#[tokio::test(start_paused = true)]
async fn a_time_is_found_in_a_gap_that_overlapping_uploads_have_filled() {
    let (member, bucket, backup) = single_member().await;
    let between_writes = Timestamp::from_unix(member.host().unix_time());
    sleep(Duration::from_secs(1)).await;
    count_to_fifty(&member).await;
    count_to_fifty(&member).await;

    // Replace one object by a longer one, which ends within its successor. The successor then
    // continues no object, like the first upload after a gap.
    let branch = backup.catalog().await.unwrap().branches()[0].clone();
    let directory = branch.directory;
    let next = *branch.log.iter().rfind(|log| log.last > log.after + 1).unwrap();
    let replaced = *branch.log.iter().find(|log| log.last == next.after).unwrap();
    let mut log = backup.get_log(directory, replaced).await.unwrap();
    log.entries.push(backup.get_log(directory, next).await.unwrap().entries.remove(0));
    let mut longer = LogName { last: replaced.last + 1, ..replaced };
    longer.log_hash = log.hash_at(&longer, longer.last);
    let name = Name(directory, Object::Log(longer)).to_string();
    let sealed = backup.encryption.seal(&name, member.host().random_bytes(), &log.encode());
    bucket.objects().remove(&Name(directory, Object::Log(replaced)).to_string());
    bucket.objects().insert(name, sealed);

    assert_eq!(count_at(&backup, Target::Time(between_writes)).await, 50);
}

#[tokio::test(start_paused = true)]
async fn an_object_that_ends_in_an_entry_of_uncertain_time_claims_the_earliest() {
    let (cluster, bucket, backup) = crashed_member().await;
    let old_names = bucket.objects().clone();
    bucket.is_down.store(true, Ordering::Relaxed);
    let member = start(&cluster, 0, &backup).await;
    count_to_fifty(&member).await;
    let crashed_at = Timestamp::from_unix(member.host().unix_time());
    cluster.crash(0);
    sleep(2 * SETTLED).await;

    bucket.is_down.store(false, Ordering::Relaxed);
    start_with(&cluster, 0, &backup, Settings { object_bytes: 1024, ..Settings::default() }).await;
    sleep(SETTLED).await;
    let objects = bucket.objects().clone();
    let first =
        objects.keys().find(|name| name.contains("/log-") && !old_names.contains_key(*name));
    let Some(Name(_, Object::Log(log))) = Name::parse(first.unwrap()) else { unreachable!() };
    assert!(log.time < crashed_at && crashed_at < log.latest, "{log:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_member_whose_bucket_is_mounted_late_leaves_its_timeline_alone() {
    let (future, future_bucket, future_archive) = crashed_member().await;
    count_to_fifty(&start(&future, 0, &future_archive).await).await;
    future.crash(0);
    let good = future_bucket.objects().clone();
    let timeline = future_archive.catalog().await.unwrap().branches()[0].timeline();

    let (cluster, bucket, backup) = crashed_member().await;
    bucket.objects().clear();
    let member = start(&cluster, 0, &backup).await;
    sleep(SETTLED).await;
    bucket.objects().clone_from(&good);
    count_to_fifty(&member).await;

    let mut objects = bucket.objects().clone();
    objects.retain(|name, _| name.starts_with(&timeline.to_string()));
    assert!(objects.keys().eq(good.keys()));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_reports_at_once_that_the_only_base_is_lost() {
    let (cluster, bucket, backup) = crashed_member().await;
    bucket.objects().retain(|name, _| !name.contains("/part-"));
    let member = start(&cluster, 0, &backup).await;
    sleep(SETTLED).await;
    assert_eq!(member.metrics().backup.has_gap.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_name_of_a_damaged_object_does_not_advance_the_retention() {
    const YEAR_MS: u64 = 365 * 24 * 3_600_000;
    let (cluster, bucket, backup) = crashed_member().await;

    let newest_log = || {
        let name = bucket.objects().keys().rfind(|name| name.contains("/log-")).unwrap().clone();
        let Some(Name(directory, Object::Log(log))) = Name::parse(&name) else { unreachable!() };
        (directory, log)
    };
    let (directory, mut damaged) = newest_log();
    damaged.lifetime.uptime_ms = YEAR_MS;
    bucket.objects().insert(Name(directory, Object::Log(damaged)).to_string(), "damaged".into());

    count_to_fifty(&start(&cluster, 0, &backup).await).await;
    let (_, newest) = newest_log();
    assert!(newest.last > damaged.last && newest.lifetime.uptime_ms < YEAR_MS, "{newest:?}");
    assert_eq!(restored_count(&backup).await, 100);
}

#[tokio::test(start_paused = true)]
async fn uploads_continue_after_an_object_with_a_damaged_header() {
    let version = 8;
    let key_id = 10;
    for offset in [version, key_id] {
        let (cluster, bucket, backup) = crashed_member().await;
        let name = bucket.objects().keys().rfind(|name| name.contains("/log-")).unwrap().clone();
        let mut object = bucket.objects()[&name].to_vec();
        object[offset] ^= 2;
        bucket.objects().insert(name, object.into());

        count_to_fifty(&start(&cluster, 0, &backup).await).await;
        assert_eq!(restored_count(&backup).await, 100, "byte {offset}");
    }
}

#[tokio::test(start_paused = true)]
async fn objects_that_a_restore_would_not_read_are_refused_by_the_settings_name() {
    let (member, _, backup) = single_member().await;
    let settings = Settings { object_bytes: 200 << 20, ..Settings::default() };
    assert!(
        backup.upload(member, settings).await.unwrap_err().to_string().contains("object_bytes")
    );
}

#[tokio::test(start_paused = true)]
async fn a_restore_skips_the_entry_that_the_cluster_has_skipped() {
    let cluster = Cluster::new(1, 1);
    let backup = ContinuousBackup::new(Arc::new(Memory::default()), Encryption::none());
    let member = start(&cluster, 0, &backup).await;
    sleep(SETTLED).await;
    count_to_fifty(&member).await;
    member.propose(u64::MAX).await.unwrap_err();
    let error = member.stopped().await.unwrap_err().to_string();
    let entry = error.split("TENURE_SKIP_ENTRY=").nth(1).unwrap().split(' ').next().unwrap();

    let options = cluster.options(0).max_backup_lag_bytes(1 << 30).skip_entry(entry.to_owned());
    let member = Member::start(options, Counter::default()).await.unwrap();
    let (uploader, uploading) = (backup.clone(), member.clone());
    tokio::spawn(async move { uploader.upload(uploading, Settings::default()).await });
    sleep(SETTLED).await;
    count_to_fifty(&member).await;
    assert_eq!(backup.catalog().await.unwrap().ranges().count(), 1);

    let restored = Cluster::new(2, 1);
    backup.restore(&restored.options(0), Counter::default(), None, Target::Latest).await.unwrap();
    let member = restored.start(0, Counter::default()).await.unwrap();
    sleep(SETTLED).await;
    assert_eq!(member.read(|counter| counter.0).await.unwrap(), 100);
}
