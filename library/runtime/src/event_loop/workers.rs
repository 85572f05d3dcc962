//! The worker threads, which do the blocking work of the event loop. There is one each for the log,
//! checkpoints, the member record, slow commands, dropping large values, and measuring the
//! scheduling delay. Each thread runs its jobs in order.
//!
//! A disk failure or a panic ends the thread. That is reported on a separate channel, so that the
//! event loop's queued inputs cannot delay the report.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_disk::{AnyDisk, Disk, lacks_space};
use tenure_net::ReasonThrottle;
use tenure_replica::{
    ApplyDone, ApplyJob, CheckpointDone, CheckpointJob, CheckpointOutcome, CheckpointWorker,
    CopyDone, Garbage, Identity, IdentityError, LogDone, LogJob, LogWorker, MemberRecord,
};
use tenure_wal::WalError;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout};

use super::scheduling;
use crate::host::{Host, ThreadWork, Work};
use crate::input::Input;
use crate::metrics::Metrics;
use crate::observer::Dropper;

/// The name of the thread that writes the log, on which all durability depends.
pub(crate) const LOG_THREAD: &str = "log";
/// The number of bytes of the next log segment that the idle log thread preallocates in one step.
const PREPARE_BYTES: u64 = 1 << 20;

/// The interval at which the threads that write the log and the member's metadata retry on a full
/// disk: there is no notification when space becomes free. At the same interval, the metadata
/// thread checks that no other process uses the data directory.
const SPACE_RETRY: Duration = Duration::from_secs(1);

/// The job queue of a worker thread. When the queue is dropped, the thread finishes the remaining
/// jobs and ends.
pub(crate) struct Worker<J>(UnboundedSender<J>);

impl<J> Worker<J> {
    /// Queues a job for the thread. The queue needs no bound, because the replica limits its jobs
    /// in flight.
    pub(crate) fn submit(&self, job: J) {
        // Sending fails only if the thread has ended, and then it has already reported why the
        // member must stop.
        let _ = self.0.send(job);
    }
}

/// The report that a worker thread has ended. An error in `result` is the reason why the member
/// cannot continue.
pub(crate) struct Ended {
    pub(crate) name: &'static str,
    pub(crate) result: Result<(), String>,
}

/// The result of a worker thread's checkpoint job or apply job. If the state machine was moved to
/// the worker for the job, the result carries it back to the event loop.
pub(crate) enum Returned {
    Checkpoint(CheckpointOutcome),
    Apply(ApplyDone),
}

/// The event loop's handles to its worker threads.
pub(crate) struct Workers {
    /// The results of checkpoint and apply jobs. The channel holds at most one result for each job
    /// in flight.
    pub(crate) returned: UnboundedReceiver<Returned>,
    pub(crate) log: Worker<LogJob>,
    pub(crate) checkpoints: Worker<CheckpointJob>,
    pub(crate) apply: Worker<ApplyJob>,
    pub(crate) record: Worker<RecordJob>,
    pub(crate) scheduling: Worker<Instant>,
    pub(crate) garbage: Dropper,
}

/// The context for starting worker threads: the host that runs them, and the channels and metrics
/// to which they report.
pub(crate) struct Threads {
    pub(crate) host: Host,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) ends: UnboundedSender<Ended>,
    pub(crate) metrics: Metrics,
    /// The directory with the member's metadata. Every thread holds its lock, so that no other
    /// member can start while one of them may still write to the state machine's database.
    pub(crate) member_disk: Arc<AnyDisk>,
}

impl Threads {
    /// Starts a worker thread, and returns its job queue. The member cannot continue after the
    /// thread has ended.
    fn spawn<J>(
        &self,
        kind: Work,
        name: &'static str,
        work: impl FnOnce(UnboundedReceiver<J>) -> ThreadWork,
    ) -> io::Result<Worker<J>> {
        let (jobs, queue) = unbounded_channel();
        let ends = self.ends.clone();
        let lock = self.member_disk.clone();
        let work = work(queue);
        // A failure to send the report is ignored: the member has already stopped.
        self.host.spawn_worker(
            kind,
            name,
            Box::pin(async move {
                let _lock = lock;
                work.await
            }),
            Box::new(move |result| drop(ends.send(Ended { name, result }))),
        )?;
        Ok(Worker(jobs))
    }
}

impl Workers {
    pub(crate) fn start(
        log: LogWorker<AnyDisk>,
        checkpoints: CheckpointWorker<AnyDisk>,
        identity: Identity,
        threads: &Threads,
    ) -> io::Result<Self> {
        let Threads { host, inputs, metrics, member_disk, .. } = threads;
        let (returns, returned) = unbounded_channel();
        let log = threads.spawn(Work::Log, LOG_THREAD, |queue| {
            let thread = LogThread {
                worker: log,
                queue,
                given: VecDeque::new(),
                host: host.clone(),
                inputs: inputs.clone(),
                metrics: metrics.clone(),
                lacks_space: false,
                tried_at: Instant::now(),
            };
            Box::pin(async {
                thread.run().await.map_err(|error| format!("the log failed: {error}"))
            })
        })?;
        let checkpoints = threads.spawn(Work::Background, "checkpoints", |queue| {
            Box::pin(run_checkpoints(
                checkpoints,
                queue,
                returns.clone(),
                host.clone(),
                metrics.clone(),
            ))
        })?;
        let record = threads.spawn(Work::Log, "record", |queue| {
            Box::pin(run_record(member_disk.clone(), identity, queue, inputs.clone(), host.clone()))
        })?;
        let apply = threads.spawn(Work::Apply, "apply", |queue| {
            Box::pin(run_apply(queue, returns, host.clone(), metrics.clone()))
        })?;
        // Of the threads that Raft groups share, this one only hands out jobs, so it is idle.
        let scheduling = threads.spawn(Work::Apply, "scheduling", |queue| {
            Box::pin(scheduling::measure(queue, inputs.clone(), host.clone()))
        })?;
        let Worker(garbage) =
            threads.spawn(Work::Background, "garbage", |queue| Box::pin(drop_all(queue)))?;
        Ok(Workers {
            returned,
            log,
            checkpoints,
            apply,
            record,
            scheduling,
            garbage: Dropper(garbage),
        })
    }
}

/// The state of the thread that writes the log.
struct LogThread {
    worker: LogWorker<AnyDisk>,
    queue: UnboundedReceiver<LogJob>,
    /// Jobs that were taken from `queue` but have not begun. They accumulate while an earlier job
    /// waits for disk space.
    given: VecDeque<LogJob>,
    host: Host,
    inputs: mpsc::Sender<Input>,
    metrics: Metrics,
    /// Whether the log lacks disk space, as last reported to the event loop.
    lacks_space: bool,
    /// The time of the last attempt to allocate space on a full disk.
    tried_at: Instant,
}

impl LogThread {
    async fn run(mut self) -> Result<(), WalError> {
        loop {
            let started = Instant::now();
            let (begun, is_write) = match self.worker.pick(&mut self.given) {
                Some(job) => {
                    let is_write = matches!(job, LogJob::Write { .. });
                    (self.host.with_sync_latency(|| self.worker.begin(job)).await?, is_write)
                }
                None => (self.worker.retry()?, false),
            };
            if let Some(begun) = begun {
                self.host.disk_latency().await;
                let done = self.host.with_sync_latency(|| self.worker.finish(begun)).await?;
                if is_write {
                    self.metrics.on_fsync(started.elapsed());
                }
                self.report(done).await;
            } else if !self.await_jobs().await? {
                return self.worker.close();
            }
        }
    }

    /// Waits for a job, and preallocates the next log segment in the meantime. On a full disk it
    /// also returns after `SPACE_RETRY`, so that the caller can retry a blocked job. Returns false
    /// once the queue is closed.
    async fn await_jobs(&mut self) -> Result<bool, WalError> {
        loop {
            match self.queue.try_recv() {
                Ok(job) => {
                    self.given.push_back(job);
                    return Ok(true);
                }
                Err(TryRecvError::Disconnected) => return Ok(false),
                Err(TryRecvError::Empty) => {}
            }
            if self.worker.lacks_space() && self.tried_at.elapsed() >= SPACE_RETRY {
                self.worker.try_again();
            }
            if !self.host.with_sync_latency(|| self.worker.prepare(PREPARE_BYTES)).await? {
                continue;
            }
            let lacks_space = self.worker.lacks_space();
            if lacks_space && self.tried_at.elapsed() >= SPACE_RETRY {
                self.tried_at = Instant::now();
            }
            if lacks_space != self.lacks_space {
                self.lacks_space = lacks_space;
                self.report(LogDone::Space { is_lacking: lacks_space }).await;
            }
            let job = if lacks_space {
                let Ok(job) = timeout(SPACE_RETRY, self.queue.recv()).await else {
                    return Ok(true);
                };
                job
            } else {
                self.queue.recv().await
            };
            return Ok(job.map(|job| self.given.push_back(job)).is_some());
        }
    }

    async fn report(&mut self, done: LogDone) {
        // Ignore a failure: after the event loop has ended, its remaining jobs still run, so that
        // the log is closed cleanly.
        let _ = self.inputs.send(Input::LogDone(done)).await;
    }
}

async fn run_checkpoints(
    mut worker: CheckpointWorker<AnyDisk>,
    mut queue: UnboundedReceiver<CheckpointJob>,
    returns: UnboundedSender<Returned>,
    host: Host,
    metrics: Metrics,
) -> Result<(), String> {
    let mut failures = ReasonThrottle::default();
    while let Some(job) = queue.recv().await {
        let started = Instant::now();
        host.disk_latency().await;
        let result;
        (result, worker) = host.run_job(move || (worker.run(job), worker)).await;
        let outcome = result.map_err(|error| error.to_string())?;
        if let CheckpointDone::Taken { .. } = outcome.done {
            metrics.snapshot_seconds.observe(started.elapsed().as_secs_f64());
        } else if let CheckpointDone::Copy(CopyDone::Written { len_bytes, .. }) = outcome.done {
            tracing::info!(bytes = len_bytes, took = ?started.elapsed(), "copied the database");
        }
        if let Some(failure) = failure_of(&outcome.done)
            && let Some(times) = failures.record(failure.clone())
        {
            tracing::warn!(times, "{failure}");
        }
        if returns.send(Returned::Checkpoint(outcome)).is_err() {
            break;
        }
    }
    Ok(())
}

/// Returns the warning for a checkpoint job that has failed in a way that does not stop the member.
fn failure_of(done: &CheckpointDone) -> Option<String> {
    match done {
        CheckpointDone::NotTaken { why, .. } => {
            Some(format!("no disk space for a checkpoint; will retry: {why}"))
        }
        CheckpointDone::NotKept { why, .. } => {
            Some(format!("no disk space for the leader's snapshot: {why}"))
        }
        CheckpointDone::Unavailable { unreadable: Some(why), .. }
        | CheckpointDone::Scrubbed { damage: Some(why), .. } => {
            Some(format!("cannot read a checkpoint; will rewrite it: {why}"))
        }
        CheckpointDone::Copy(CopyDone::NotWritten { why }) => {
            Some(format!("cannot copy the database for a follower or a backup: {why}"))
        }
        CheckpointDone::Taken { .. }
        | CheckpointDone::Copy(_)
        | CheckpointDone::Loaded { .. }
        | CheckpointDone::Unavailable { unreadable: None, .. }
        | CheckpointDone::Stored { .. }
        | CheckpointDone::Installed { .. }
        | CheckpointDone::Damaged { .. }
        | CheckpointDone::CannotFollow { .. }
        | CheckpointDone::Scrubbed { damage: None, .. }
        | CheckpointDone::RepairServed { .. }
        | CheckpointDone::Reserved { .. } => None,
    }
}

/// A job for the thread that saves the member's metadata (`MemberRecord`).
pub(crate) enum RecordJob {
    Save(Box<MemberRecord>),
    /// Checks immediately that no other process uses the data directory. The thread also does so
    /// every second.
    Check,
}

async fn run_record(
    disk: Arc<AnyDisk>,
    identity: Identity,
    mut queue: UnboundedReceiver<RecordJob>,
    inputs: mpsc::Sender<Input>,
    host: Host,
) -> Result<(), String> {
    let mut unsaved: Option<Box<MemberRecord>> = None;
    while let Some(job) = timeout(SPACE_RETRY, queue.recv()).await.unwrap_or(Some(RecordJob::Check))
    {
        host.disk_latency().await;
        check_sole_user(&*disk, identity)?;
        let is_awaited = matches!(job, RecordJob::Save(_));
        if let RecordJob::Save(record) = job {
            assert_eq!(record.identity, identity, "a process never changes its identity");
            unsaved = Some(record);
        }
        let save = || unsaved.as_ref().map_or(Ok(()), |record| record.update(&*disk));
        match host.with_sync_latency(save).await {
            Ok(()) => unsaved = None,
            // On a full disk, retry later but report the record as saved. Otherwise connections
            // would wait for space, and the cluster may need them to free some.
            Err(IdentityError::Io { source, .. }) if lacks_space(&source) => {}
            Err(error) => return Err(error.to_string()),
        }
        if is_awaited {
            let _ = inputs.send(Input::RecordSaved).await;
        }
    }
    Ok(())
}

/// Fails if another process has been started on this data directory.
///
/// File locks keep out a second process, unless it goes through another file system with its own
/// locks, such as a FUSE mount of the same directory. But every start increments a counter in the
/// stored `MemberRecord` before the member runs, so a changed counter reveals the second process.
fn check_sole_user(disk: &impl Disk, identity: Identity) -> Result<(), String> {
    match MemberRecord::load(disk) {
        Ok(Some(found)) if found.identity != identity => Err(format!(
            "another process has been started on {} (start number {}, this is number {}): two must \
             never write to one log, so this one stops",
            disk.path_of("").display(),
            found.identity.incarnation,
            identity.incarnation
        )),
        // A failed read is no evidence of another process.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Runs the thread that applies the commands which would block the event loop: slow commands, and
/// commands that read from disk.
async fn run_apply(
    mut queue: UnboundedReceiver<ApplyJob>,
    returns: UnboundedSender<Returned>,
    host: Host,
    metrics: Metrics,
) -> Result<(), String> {
    while let Some(job) = queue.recv().await {
        let started = Instant::now();
        host.disk_latency().await;
        host.apply_latency().await;
        let done = host.run_job(|| job.run()).await;
        metrics.apply_seconds.observe(started.elapsed().as_secs_f64());
        if returns.send(Returned::Apply(done)).is_err() {
            break;
        }
    }
    Ok(())
}

/// Runs the garbage thread, which drops large values so that the event loop does not have to.
async fn drop_all(mut queue: UnboundedReceiver<Garbage>) -> Result<(), String> {
    while queue.recv().await.is_some() {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_finds_a_later_start_in_its_directory_stops() {
        let disk = tenure_disk::MemoryDisk::new();
        let id = tenure_raft::NodeId::new(1).expect("not zero");
        let mut record = MemberRecord::new(7, id, 10, tenure_raft::Configuration::default());
        let starts = [11, 12].map(|start| {
            record.begin_incarnation(start);
            record.save(&disk).expect("a disk");
            record.identity
        });
        assert_eq!(check_sole_user(&disk, starts[1]), Ok(()));
        assert!(
            check_sole_user(&disk, starts[0])
                .is_err_and(|why| why.contains("start number 2, this is number 1"))
        );
    }
}
