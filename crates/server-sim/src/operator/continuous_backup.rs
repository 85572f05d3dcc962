//! A cluster with a continuous backup goes through faults, first with its bucket down and then with a flaky one. Then it is lost, and restored.
//!
//! A client records the keys at many revisions. A restore to one of those must give exactly these keys, or an error that has a reason.

use std::cell::{Cell, RefCell};
use std::io::Seek;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use tenure_archive::{ArchiveError, Catalog, Moment, Observer, Settings, Target, Timestamp};
use tenure_kv::Kv;
use tenure_replica::Restore;
use tenure_runtime::simulation::MemoryDisk;
use tenure_server::{BackupConfig, RestoreOptions, revision_target};
use tenure_store::{Cursor, RangeRequest, Snapshot};
use tenure_workload::Client;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::{start, wipe};
use crate::bucket::{FaultyBucket, Health};
use crate::clients::scrape;
use crate::cluster::{Cluster, LIVENESS_BOUND, RETRY, list, put};
use crate::faults;
use crate::plan::Fault;

const DIRECTORY: &str = "archived";
/// How far a server's wall clock may be ahead.
const MAX_SKEW_US: u64 = 1_000_000;

/// The keys at a revision, with their values and their revisions.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Sample {
    revision: i64,
    pairs: Vec<(Bytes, Bytes, i64)>,
}

/// The revision at which a replay begins.
struct BaseRevision(i64);

impl Observer<Kv> for BaseRevision {
    fn on_loaded(&mut self, machine: &Kv) {
        self.0 = machine.store().snapshot().revision();
    }
}

struct Checker {
    cluster: Rc<Cluster>,
    bucket: Arc<FaultyBucket>,
    samples: RefCell<Vec<Sample>>,
    /// Whether an object may be torn.
    may_be_torn: Cell<bool>,
}

pub(crate) async fn back_up_and_restore(cluster: &Rc<Cluster>) {
    let (mut random, report) = (cluster.split_random(), &cluster.report);
    let bucket = FaultyBucket::new(random.below(u64::MAX));
    let mut settings = Settings::default();
    settings.interval = Duration::from_millis(random.pick(&[300, 1000]));
    settings.retention = Duration::from_secs(random.pick(&[6, 20, 1000]));
    (settings.min_log_bytes, settings.object_bytes) =
        (random.pick(&[1, 1 << 20]), random.pick(&[700, 4000, 1 << 20]));
    let max_log_bytes = random.pick(&[2000, 1 << 30, 1 << 30]);
    for server in &cluster.servers {
        server.backup.replace(Some(BackupConfig { archive: bucket.archive(), settings, max_log_bytes }));
    }
    let this = Rc::new(Checker {
        cluster: cluster.clone(),
        bucket,
        samples: RefCell::default(),
        may_be_torn: false.into(),
    });
    start(cluster, &cluster.shuffled()).await;
    this.await_archive().await;
    let first = this.catalog().await.ranges()[0].first;
    let tasks = [spawn_local(this.clone().write()), spawn_local(this.clone().restore_at_random())];

    // Every member has the log that the bucket lacks, so no election and no restart may lose any of it.
    this.bucket.set_health(Health::Down);
    faults::inject(cluster, cluster.time_up_to(10_000)).await;
    cluster.settle().await;
    this.bucket.set_health(Health::Good);
    this.await_archive().await;
    let (ranges, may_lose) = (
        this.catalog().await.ranges().len(),
        max_log_bytes < 1 << 30 || cluster.plan.faults.contains(&Fault::FillDisk),
    );
    report.require(ranges == 1 || may_lose, "no-gap-below-the-cap", || format!("there are {ranges} ranges"));

    this.may_be_torn.set(random.percent(25));
    this.bucket.set_health(if this.may_be_torn.get() { Health::Tearing } else { Health::Flaky });
    faults::inject(cluster, cluster.time_up_to(20_000)).await;
    this.bucket.set_health(Health::Good);
    cluster.is_over.set(true);
    for task in tasks {
        // A panic was reported where it happened.
        let _ = report.within(LIVENESS_BOUND, "waiting-ends", "a client ends", task).await;
    }
    let last = this.await_archive().await;
    let (oldest, horizon) = (
        this.catalog().await.ranges()[0].first.time,
        this.now().0 + MAX_SKEW_US - settings.retention.as_micros() as u64,
    );
    report.require(oldest.0 <= horizon.max(first.time.0), "retention-keeps-window", || {
        format!("the backup begins at {oldest}")
    });

    Box::pin(this.lose_and_restore(last)).await;
}

impl Checker {
    fn now(&self) -> Timestamp {
        Timestamp(self.cluster.dialer.host.unix_time().as_micros() as u64)
    }

    async fn catalog(&self) -> Catalog {
        self.bucket.frozen().archive().catalog().await.expect("the copy is healthy")
    }

    /// The state at a target, and its term.
    async fn restore(
        &self,
        bucket: &Arc<FaultyBucket>,
        target: Target,
    ) -> Result<(Snapshot, u64), ArchiveError> {
        let (archive, mut loaded) = (bucket.archive(), BaseRevision(0));
        let mut plan = archive.plan(&archive.catalog().await?, None, target).await?;
        plan.max_unsaved_bytes = 8000;
        let (replay, _) =
            archive.replay(&plan, Restore::begin(MemoryDisk::new(), Kv::default())?, &mut loaded).await?;
        let listed = revision(plan.first());
        self.cluster.report.require(loaded.0 == listed, "listing-is-honest", || {
            format!(
                "the base snapshot {} has revision {}, and is listed with {listed}",
                plan.first(),
                loaded.0
            )
        });
        Ok((replay.state().machine().store().snapshot(), replay.last().term.0))
    }

    /// Writes, deletes and compacts, and records the keys. Each value begins with the time at which it was sent.
    async fn write(self: Rc<Self>) {
        let mut random = self.cluster.split_random();
        while !self.cluster.is_over.get() {
            let client = self.cluster.connect().await;
            for _ in 0..10 {
                let (key, width) = (format!("{DIRECTORY}/{}", random.below(12)), random.pick(&[20, 20, 900]));
                // Any of these may fail.
                if random.percent(15) {
                    let _ = client
                        .in_time(
                            client
                                .kv()
                                .delete_range(DeleteRangeRequest { key: key.into(), ..Default::default() }),
                        )
                        .await;
                } else {
                    let _ = client
                        .in_time(client.kv().put(put(&key, &format!("{:<width$}", self.now().0))))
                        .await;
                }
                let Some(sample) = read(&client).await else { break };
                if random.percent(3) {
                    let _ = client
                        .in_time(
                            client
                                .kv()
                                .compact(CompactionRequest { revision: sample.revision, physical: false }),
                        )
                        .await;
                }
                self.samples.borrow_mut().push(sample);
                self.cluster.pause(150).await;
            }
            sleep(RETRY).await;
        }
    }

    /// Restores while the faults and the retention go on.
    async fn restore_at_random(self: Rc<Self>) {
        let (mut random, report) = (self.cluster.split_random(), &self.cluster.report);
        while !self.cluster.is_over.get() {
            self.cluster.pause(2500).await;
            self.check_status().await;
            let (bucket, samples) = (self.bucket.frozen(), self.samples.borrow().clone());
            let is_damaged = random.percent(40);
            (0..3 * u64::from(is_damaged)).for_each(|_| bucket.damage());
            let catalog = bucket.archive().catalog().await.expect("the copy is healthy");
            let Some(range) =
                catalog.ranges().get(random.below(catalog.ranges().len().max(1) as u64) as usize)
            else {
                continue;
            };
            let revisions = revision(range.first)..=revision(range.last);
            let listed: Vec<&Sample> =
                samples.iter().filter(|sample| revisions.contains(&sample.revision)).collect();
            let sample =
                listed.get(random.below(listed.len().max(1) as u64) as usize).filter(|_| random.percent(70));
            let time =
                Timestamp(random.between(range.first.time.0.min(range.last.time.0), range.last.time.0));
            let target = sample.map_or(Target::Time(time), |sample| revision_target(sample.revision));
            let checker = if is_damaged { "restore-never-guesses" } else { "restore-equals-history" };
            match self.restore(&bucket, target).await {
                Ok((state, _)) => {
                    let restored = sample_of(&state);
                    let known = sample
                        .copied()
                        .or(samples.iter().find(|sample| sample.revision == restored.revision));
                    report.require(known.is_none_or(|known| *known == restored), checker, || {
                        format!("{target:?} gives {restored:?}, not {known:?}")
                    });
                    let sent =
                        |value: &Bytes| String::from_utf8_lossy(value).trim().parse().ok().map(Timestamp);
                    let is_early = sample.is_some()
                        || restored.pairs.iter().all(|(_, value, _)| sent(value) <= Some(time));
                    report.require(is_early, "restore-not-after-target", || {
                        format!("{time:?} gives {restored:?}")
                    });
                }
                Err(error) => report.require(is_damaged || self.may_be_torn.get(), checker, || {
                    format!("{target:?}: {error}")
                }),
            }
        }
    }

    /// The moment that a server reports as restorable is.
    async fn check_status(&self) {
        let asked = self.now();
        let metrics = scrape(&self.cluster, self.cluster.any_member()).await.unwrap_or_default();
        let newest = self.catalog().await.ranges().iter().map(|range| range.last.time.0).max().unwrap_or(0);
        if let Some(&claimed_s) = metrics.get("tenure_backup_restorable_timestamp_seconds") {
            let what = || {
                format!(
                    "at {asked} a server reports {claimed_s}, and the backup ends at {}",
                    Timestamp(newest)
                )
            };
            // The leader after one whose clock was ahead can append an object with an earlier time (ADR 49).
            let skew_us = if self.cluster.plan.faults.contains(&Fault::JumpClock) { MAX_SKEW_US } else { 0 };
            self.cluster.report.require(
                claimed_s as u64 * 1_000_000 <= newest + skew_us,
                "status-is-honest",
                what,
            );
        }
    }

    /// Waits until the present can be restored, and returns it. There must be no faults.
    async fn await_archive(&self) -> Sample {
        self.cluster.settle().await;
        let present = self.cluster.insist(async |client: Client| read(&client).await).await;
        let caught_up = async {
            loop {
                let catalog = self.catalog().await;
                if let Some(range) =
                    catalog.ranges().last().filter(|range| revision(range.last) >= present.revision)
                    && self
                        .restore(&self.bucket.frozen(), Target::Point(range.last.point))
                        .await
                        .is_ok_and(|(state, _)| state.revision() >= present.revision)
                {
                    return;
                }
                sleep(5 * RETRY).await;
            }
        };
        self.cluster
            .report
            .within(LIVENESS_BOUND, "archive-catches-up", "the present can be restored", caught_up)
            .await;
        present
    }

    async fn lose_and_restore(&self, last: Sample) {
        let (cluster, report) = (&*self.cluster, &self.cluster.report);
        wipe(&cluster.servers).await;
        let (names, end) = (
            self.bucket.frozen().names(),
            self.catalog().await.ranges().last().expect("it has caught up").last,
        );
        let (state, term) = match self.restore(&self.bucket.frozen(), Target::Point(end.point)).await {
            Ok(restored) => restored,
            Err(error) => {
                return report.require(self.may_be_torn.get(), "restore-equals-history", || {
                    format!("the latest state: {error}")
                });
            }
        };
        let mut file = tempfile::tempfile().expect("a temporary file");
        tenure_etcd::write_snapshot(&state, term, &mut file).expect("it can be written");
        for server in &cluster.servers {
            file.rewind().expect("a file");
            let restored = tenure_server::restore(
                &server.config(),
                file.try_clone().expect("a descriptor"),
                RestoreOptions::default(),
            )
            .await;
            restored.expect("an empty directory");
            server.is_healthy.set(true);
        }
        start(cluster, &cluster.shuffled()).await;
        let present = self.await_archive().await;
        report.require(present.pairs == sample_of(&state).pairs, "restore-equals-history", || {
            format!("the restored cluster has {present:?}")
        });
        report.require(present.revision > last.revision, "numbers-never-repeat", || {
            format!("the revision is {}", present.revision)
        });
        sleep(Duration::from_secs(15)).await;
        let (left, catalog) = (self.bucket.names(), self.catalog().await);
        let is_apart = names.iter().all(|name| left.contains(name))
            && catalog.ranges().last().is_some_and(|it| it.last.point.timeline != end.point.timeline);
        report.require(is_apart, "timelines-are-apart", || {
            "the restored cluster has changed the lost one's timeline".to_owned()
        });
    }
}

fn revision(moment: Moment) -> i64 {
    Cursor::from_bits(moment.cursor).revision
}

async fn read(client: &Client) -> Option<Sample> {
    let response = client.in_time(client.kv().range(list(DIRECTORY))).await.ok()?;
    let pairs = response.kvs.into_iter().map(|pair| (pair.key, pair.value, pair.mod_revision)).collect();
    Some(Sample { revision: response.header?.revision, pairs })
}

fn sample_of(state: &Snapshot) -> Sample {
    let request = RangeRequest {
        key: list(DIRECTORY).key,
        range_end: list(DIRECTORY).range_end,
        ..RangeRequest::default()
    };
    let pairs = state.range(&request).expect("the latest revision").kvs.into_iter();
    let pairs = pairs
        .map(|pair| (pair.key, pair.value.read().expect("a restored value can be read"), pair.mod_revision));
    Sample { revision: state.revision(), pairs: pairs.collect() }
}
