//! The leader's uploads: the log every few seconds, and beside it a base from time to time, and the deletion of what has expired.
//!
//! Nothing is fenced. A deposed leader can only upload entries that are committed, under names of its own, and only deletes what no state
//! in the window of retention needs. A new leader lists its timeline, and continues after the last object that it can read.

mod bases;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenure_raft::{Index, Term};
use tenure_replica::{Archived, Position};
use tenure_runtime::metrics::ArchiveMetrics;
use tenure_runtime::{Member, StateMachine};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::error::ObjectError;
use crate::format::{ClockSample, ENTRY_BYTES, Log};
use crate::names::{BaseName, LogName, Name, Object};
use crate::point::{Timeline, Timestamp};

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);
const MIN_READ_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_READ_TIMEOUT: Duration = Duration::from_mins(5);
/// While failures go on, one is logged so often.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Settings of the continuous backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// How often new entries are uploaded; 5 s by default. If the whole cluster is lost, so are about this interval's writes.
    pub interval: Duration,
    /// For how long every state stays restorable; 7 days by default.
    pub retention: Duration,
    /// The maximum time between two base snapshots; a day by default.
    pub base_interval: Duration,
    /// A new base snapshot is also taken when the log since the last one reaches both that snapshot's size and this minimum; 64 MiB by
    /// default. This bounds both the upload volume and the replay time.
    pub min_log_bytes: u64,
    /// The size at which an object is closed and the next one is started; 8 MiB by default.
    pub object_bytes: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            interval: Duration::from_secs(5),
            retention: Duration::from_hours(7 * 24),
            base_interval: Duration::from_hours(24),
            min_log_bytes: 64 << 20,
            object_bytes: 8 << 20,
        }
    }
}

impl Settings {
    /// An idle leader uploads an object without entries so often. Otherwise a cluster without writes would look like a broken backup.
    fn idle_interval(&self) -> Duration {
        (12 * self.interval).min(Duration::from_mins(1))
    }

    /// How often the bucket is listed, to delete what has expired and to notice what is missing.
    fn list_interval(&self) -> Duration {
        (self.base_interval.min(self.retention) / 24).min(Duration::from_mins(10)).max(self.interval)
    }
}

impl Archive {
    /// Uploads while `member` is the leader, until it stops. Call it on every member, each with
    /// [`max_unarchived_bytes`](field@tenure_runtime::Options::max_unarchived_bytes). Failures are logged, counted in the member's
    /// [metrics](ArchiveMetrics), and retried.
    pub async fn upload<M: StateMachine>(&self, member: Member<M>, settings: Settings) {
        let (archive, host) = (self.clone(), member.host().clone());
        member.metrics().archive.started_us.set(Timestamp::of(host.unix_time()).0 as i64);
        // Encrypting and signing megabytes would hold up the caller's other tasks.
        host.off_thread(async move {
            let (archive, member, declined) = (&archive, &member, &AtomicU64::new(u64::MAX));
            member
                .while_leader(|leader| {
                    Uploader::run(archive, member, settings, Term(leader.term()), declined)
                })
                .await;
        })
        .await;
    }
}

/// The applied state at one moment, as a linearizable read has found it.
#[derive(Clone, Copy)]
struct Mark {
    position: Position,
    clock: ClockSample,
}

/// What the two tasks of a leader tell each other.
#[derive(Default)]
struct Progress {
    archived: Archived,
    /// The log is archived without a hole after this index.
    run_after: u64,
    /// The newest base that can be read, and its size.
    base: Option<(BaseName, u64)>,
    /// The size of the log since then.
    log_bytes: u64,
    /// The index and the time of the last base whose parts will never get a manifest.
    abandoned: (u64, Timestamp),
    read_timeout: Duration,
    last_logged: Option<Instant>,
}

impl Progress {
    /// The base, if the log continues from it.
    fn connected_base(&self) -> Option<(BaseName, u64)> {
        self.base.filter(|(base, _)| base.index >= self.run_after)
    }
}

struct Uploader<'a, M: StateMachine> {
    archive: &'a Archive,
    member: &'a Member<M>,
    metrics: &'a ArchiveMetrics,
    settings: Settings,
    term: Term,
    progress: Mutex<Progress>,
    base_due: Notify,
}

impl<M: StateMachine> Uploader<'_, M> {
    async fn run(
        archive: &Archive,
        member: &Member<M>,
        settings: Settings,
        term: Term,
        declined: &AtomicU64,
    ) {
        let (metrics, progress, base_due) = (&member.metrics().archive, Mutex::default(), Notify::new());
        let this = Uploader { archive, member, metrics, settings, term, progress, base_due };
        let timeline = Timeline(this.mark().await.position.history_id.0.get());
        let (catalog, (tail, clock)) = loop {
            let resumed = async {
                let catalog = this.read(archive.list(Some(timeline))).await?;
                this.resume(timeline, &catalog).await.map(|tail| (catalog, tail))
            };
            match resumed.await {
                Ok(resumed) => break resumed,
                Err(error) => this.failed("read the backup", &error).await,
            }
        };
        this.decline_without_entries(Index(tail.last), declined).await;
        tracing::info!(%timeline, after = tail.last, "continuous backup is running");
        tokio::join!(this.upload_log(timeline, tail, clock), this.maintain_bases(timeline, catalog));
    }

    /// Transfers leadership if this member lacks the entries after `archived`, as after it has installed a snapshot: the others have kept
    /// them. All may lack them, so a member tries that once for each index, which it notes in `declined`.
    async fn decline_without_entries(&self, archived: Index, declined: &AtomicU64) {
        let has_more = archived < self.mark().await.position.index;
        let lacks_entries =
            has_more && matches!(self.member.read_log(archived.next(), archived.next()).await, Ok(None));
        if lacks_entries
            && self.member.members().iter().any(|other| other.id != self.member.id() && !other.is_learner)
            && declined.swap(archived.0, Ordering::Relaxed) != archived.0
            && self.member.transfer_leadership(None).await.is_ok()
        {
            tracing::info!(
                after = archived.0,
                "transferring leadership: this member lacks entries that the backup needs"
            );
            // This task is dropped when the transfer succeeds.
            sleep(5 * RETRY).await;
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Timestamp {
        Timestamp::of(self.member.host().unix_time())
    }

    /// Reports a failure, and pauses.
    async fn failed(&self, action: &str, error: &io::Error) {
        self.metrics.failures.inc();
        if self.progress().last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.progress().last_logged = Some(Instant::now());
            tracing::warn!(%error, "continuous backup cannot {action}; retrying");
        }
        sleep(RETRY).await;
    }

    /// Gives up on a listing or a download that hangs. How long one takes depends on the archive, so the limit doubles until it is enough.
    async fn read<T, E: From<io::Error>>(&self, request: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let limit = self.progress().read_timeout.max(MIN_READ_TIMEOUT);
        if let Ok(result) = timeout(limit, request).await {
            return result;
        }
        self.progress().read_timeout = (2 * limit).min(MAX_READ_TIMEOUT);
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:?}")).into())
    }

    async fn mark(&self) -> Mark {
        loop {
            // The read contains every write that was acknowledged before it was asked for, so that is the time which it can vouch for.
            let (asked, host) = (self.now(), self.member.host().clone());
            let read =
                self.member.read_replica(move |replica| Some((replica.position()?, host.unix_time()))).await;
            if let Ok(Some(((position, cluster_time), now))) = read {
                let behind_us = Timestamp::of(now).0.saturating_sub(asked.0);
                let cluster_time = tenure_raft::ClusterTime(cluster_time.0.saturating_sub(behind_us));
                return Mark { position, clock: ClockSample { term: self.term, cluster_time, time: asked } };
            }
            sleep(RETRY).await;
        }
    }

    /// Where the log continues: after the last object that can be read, or else at the present.
    async fn resume(&self, timeline: Timeline, catalog: &Catalog) -> io::Result<(LogName, ClockSample)> {
        // An upload that was cut off may be listed. A leader has only one in flight.
        const MAX_UNREADABLE: usize = 4;
        let (range, mark) = (catalog.ranges().last(), self.mark().await);
        let mut tail = None;
        for (name, _) in catalog.log(timeline).rev().take(MAX_UNREADABLE) {
            match self.read(self.archive.get_log(timeline, name)).await {
                Ok(log) => tail = Some((name, log.clock)),
                // The operator has changed the key. The log goes on, and a base follows.
                Err(ObjectError::WrongKey(_) | ObjectError::NotEncrypted) => {
                    tail = Some((name, ClockSample::default()));
                }
                Err(ObjectError::Bucket(error)) => return Err(error),
                Err(_) => continue,
            }
            break;
        }
        let (tail, clock) = tail.unwrap_or_else(|| (begin_at(&mark), mark.clock));
        let range = range.filter(|range| range.first.point.index <= tail.last);
        let is_connected = range.is_some_and(|range| range.last.point.index >= tail.last);
        if let Some(range) = range.filter(|_| !is_connected) {
            self.on_gap(range.last.point.index, tail.last, "objects are missing from the bucket, or damaged");
        }
        let restorable = range.map_or(Timestamp(0), |range| range.last.time.min(tail.time));
        let mut progress = self.progress();
        progress.run_after =
            range.filter(|_| is_connected).map_or(tail.last, |range| range.first.point.index);
        progress.archived = Archived { index: Index(tail.last), restorable_us: restorable.0 };
        Ok((tail, clock))
    }

    // ---- The log ------------------------------------------------------------------------------------

    async fn upload_log(&self, timeline: Timeline, mut tail: LogName, mut clock: ClockSample) {
        let mut ticks = interval(self.settings.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut uploaded_at: Option<Instant> = None;
        loop {
            self.report().await;
            ticks.tick().await;
            let mark = self.mark().await;
            let is_idle = tail.last == mark.position.index.0 && tail.log_hash == mark.position.log_hash;
            if is_idle && uploaded_at.is_some_and(|at| at.elapsed() < self.settings.idle_interval()) {
                continue;
            }
            loop {
                let (name, log) = match self.next_object(&tail, clock, &mark).await {
                    Ok(next) => next,
                    Err(why) => {
                        self.on_gap(tail.last, mark.position.index.0, why);
                        tail = begin_at(&mark);
                        continue;
                    }
                };
                let bytes =
                    self.put(Name(timeline, Object::Log(name)), &log.encode(), u32::MAX).await.unwrap_or(0);
                (tail, clock) = (name, log.clock);
                self.on_uploaded(&tail, bytes);
                if tail.last == mark.position.index.0 {
                    break;
                }
                self.report().await;
            }
            uploaded_at = Some(Instant::now());
        }
    }

    /// The entries after `tail`, up to the mark or the size of an object. An error is the reason why the log cannot be continued.
    async fn next_object(
        &self,
        tail: &LogName,
        clock: ClockSample,
        mark: &Mark,
    ) -> Result<(LogName, Log), &'static str> {
        let mut log = Log { hash_before: tail.log_hash, clock, ..Log::default() };
        let (mut last, mut bytes) = (Index(tail.last), 0);
        while last < mark.position.index && bytes < self.settings.object_bytes {
            let Ok(entries) = self.member.read_log(last.next(), mark.position.index).await else {
                return std::future::pending().await;
            };
            let entries = entries.ok_or("this member's log no longer has the entries")?;
            if entries.is_empty() {
                sleep(RETRY / 100).await;
            }
            for entry in entries {
                // For a term without a sample, a later one gives a time that is too late, if anything. So a restore to some time never
                // includes a write that came after it.
                let time =
                    if entry.id.term == clock.term && clock.term != self.term { clock } else { mark.clock }
                        .time_of(entry.time);
                (last, bytes) = (entry.id.index, bytes + ENTRY_BYTES + entry.size_bytes());
                log.entries.push((entry, time));
                if bytes >= self.settings.object_bytes {
                    break;
                }
            }
        }
        let log_hash = log.hash_after(log.entries.len());
        if last < mark.position.index {
            let time = log.entries.last().map_or(tail.time, |(_, time)| *time);
            return Ok((
                LogName { after: tail.last, last: last.0, time, cursor: tail.cursor, log_hash },
                log,
            ));
        }
        if (last, log_hash) != (mark.position.index, mark.position.log_hash) {
            return Err("another cluster writes to the same timeline (was a machine cloned?)");
        }
        (log.state_hash, log.clock) = (mark.position.state_hash, mark.clock);
        let time = log.entries.last().map_or(mark.clock.time, |(_, time)| mark.clock.time.max(*time));
        Ok((LogName { after: tail.last, time, ..begin_at(mark) }, log))
    }

    fn on_uploaded(&self, tail: &LogName, bytes: u64) {
        let mut progress = self.progress();
        progress.archived.index = Index(tail.last);
        progress.log_bytes += bytes;
        if let Some((_, base_bytes)) = progress.connected_base() {
            progress.archived.restorable_us = tail.time.0;
            if progress.log_bytes >= base_bytes.max(self.settings.min_log_bytes) {
                self.base_due.notify_one();
            }
        }
    }

    async fn report(&self) {
        let archived = self.progress().archived;
        self.member.report_archived(archived).await;
    }

    /// Uploads an object, and returns its size; none after so many failures.
    async fn put(&self, name: Name, content: &[u8], attempts: u32) -> Option<u64> {
        let name = name.to_string();
        let object = self.archive.encryption.seal(&name, self.member.host().random_bytes(), content);
        for _ in 0..attempts {
            match self.archive.put(&name, object.clone()).await {
                Ok(()) => {
                    self.metrics.uploaded_bytes.inc_by(object.len() as u64);
                    return Some(object.len() as u64);
                }
                Err(error) => self.failed("upload", &error).await,
            }
        }
        None
    }

    /// The log is archived without a hole only after `until`, so it needs a base from there on.
    fn on_gap(&self, after: u64, until: u64, why: &str) {
        self.metrics.gaps.inc();
        tracing::error!(after, until, "continuous backup has a gap: {why}");
        let mut progress = self.progress();
        progress.run_after = progress.run_after.max(until);
        self.base_due.notify_one();
    }
}

/// An object without entries, at a mark.
fn begin_at(mark: &Mark) -> LogName {
    let Position { index: Index(last), log_hash, cursor, .. } = mark.position;
    LogName { after: last, last, time: mark.clock.time, cursor, log_hash }
}

#[cfg(test)]
mod tests;
