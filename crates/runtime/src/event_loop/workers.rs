//! The threads that wait for disks: one for the log, one for the checkpoints, one for the record. Each does its jobs in
//! order.
//!
//! A failed disk, or a bug, ends its thread. The end is reported separately from the inputs of the event loop, so that queued
//! inputs cannot delay it.

use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, channel};
use std::time::{Duration, Instant};

use tenure_disk::{Disk, RealDisk, lacks_space};
use tenure_replica::{
    ApplyDone, ApplyJob, CheckpointDone, CheckpointJob, CheckpointOutcome, CheckpointWorker, Garbage,
    Identity, IdentityError, LogDone, LogJob, LogWorker, MemberRecord, StateMachine,
};
use tenure_wal::WalError;
use tokio::sync::mpsc;

use crate::input::Input;
use crate::metrics::Metrics;
use crate::observer::Dropper;

/// The thread on which all durability depends.
pub(crate) const LOG_THREAD: &str = "log";
/// How much of the next segment is prepared at a time while there is no other work.
pub(crate) const PREPARE_BYTES: u64 = 1 << 20;

/// How often a log without space checks for space: nothing notifies it.
const SPACE_RETRY: Duration = Duration::from_secs(1);

/// The queue to a worker's thread. When it is dropped, the thread finishes its jobs and ends.
pub(crate) struct Worker<J>(Box<dyn Fn(J) + Send>);

impl<J: Send + 'static> Worker<J> {
    /// `send` puts a job into the queue. It may drop the job if the worker has ended, which has then reported why this member must
    /// stop.
    pub(crate) fn new(send: impl Fn(J) + Send + 'static) -> Worker<J> {
        Worker(Box::new(send))
    }

    /// Gives the thread a job. The replica emits a bounded number of jobs, so the queue is bounded.
    pub(crate) fn give(&self, job: J) {
        self.0(job);
    }
}

/// How a thread has ended. An error is the reason why this member cannot continue.
pub(crate) struct Ended {
    pub(crate) name: &'static str,
    pub(crate) result: Result<(), String>,
}

/// The result of a job that involves the state machine.
pub(crate) enum Returned<M: StateMachine> {
    Checkpoint(CheckpointOutcome<M>),
    Apply(ApplyDone<M>),
}

/// The threads that the event loop gives its jobs to.
pub(crate) struct Workers<M: StateMachine> {
    /// There is at most one for each job that was given.
    pub(crate) returned: mpsc::UnboundedReceiver<Returned<M>>,
    pub(crate) log: Worker<LogJob>,
    pub(crate) checkpoints: Worker<CheckpointJob<M>>,
    pub(crate) apply: Worker<ApplyJob<M>>,
    pub(crate) record: Worker<RecordJob>,
    pub(crate) garbage: Dropper,
}

impl<M: StateMachine> Workers<M> {
    /// Starts them. Their results go to `inputs`, their ends to `ends`.
    pub(crate) fn start(
        log: LogWorker<RealDisk>,
        checkpoints: CheckpointWorker<RealDisk>,
        (member_disk, identity): (RealDisk, Identity),
        inputs: &mpsc::Sender<Input>,
        ends: mpsc::UnboundedSender<Ended>,
        metrics: Metrics,
    ) -> io::Result<Self> {
        let (returns, returned) = mpsc::unbounded_channel();
        Ok(Workers {
            returned,
            log: start_log(log, inputs.clone(), metrics.clone(), ends.clone())?,
            checkpoints: start_checkpoints(checkpoints, returns.clone(), metrics, ends.clone())?,
            apply: start_apply(returns, ends.clone())?,
            record: start_record(member_disk, identity, inputs.clone(), ends.clone())?,
            garbage: start_garbage(ends)?,
        })
    }
}

/// Starts the log's thread.
fn start_log(
    worker: LogWorker<RealDisk>,
    inputs: mpsc::Sender<Input>,
    metrics: Metrics,
    ends: mpsc::UnboundedSender<Ended>,
) -> io::Result<Worker<LogJob>> {
    let (jobs, queue) = channel();
    let given = VecDeque::new();
    let thread =
        LogThread { worker, queue, given, inputs, metrics, lacks_space: false, tried_at: Instant::now() };
    spawn(LOG_THREAD, ends, move || thread.run().map_err(|error| format!("the log failed: {error}")))?;
    Ok(Worker::new(move |job| drop(jobs.send(job))))
}

/// The state of the log's thread.
struct LogThread {
    worker: LogWorker<RealDisk>,
    queue: Receiver<LogJob>,
    /// Jobs that were taken from the queue, and wait behind one that waits for space.
    given: VecDeque<LogJob>,
    inputs: mpsc::Sender<Input>,
    metrics: Metrics,
    /// What was reported to the event loop.
    lacks_space: bool,
    /// When it last tried to get space.
    tried_at: Instant,
}

impl LogThread {
    fn run(mut self) -> Result<(), WalError> {
        loop {
            let started = Instant::now();
            let (begun, is_write) = match self.worker.pick(&mut self.given) {
                Some(job) => {
                    let is_write = matches!(job, LogJob::Write { .. });
                    (self.worker.begin(job)?, is_write)
                }
                None => (self.worker.retry()?, false),
            };
            if let Some(begun) = begun {
                let done = self.worker.finish(begun)?;
                if is_write {
                    self.metrics.on_fsync(started.elapsed());
                }
                self.report(done);
            } else if !self.await_jobs()? {
                return self.worker.close();
            }
        }
    }

    /// Waits for a job. In the meantime, prepares the next segment. Returns false when there will be no more jobs.
    fn await_jobs(&mut self) -> Result<bool, WalError> {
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
            if !self.worker.prepare(PREPARE_BYTES)? {
                continue;
            }
            let lacks_space = self.worker.lacks_space();
            if lacks_space && self.tried_at.elapsed() >= SPACE_RETRY {
                self.tried_at = Instant::now();
            }
            if lacks_space != self.lacks_space {
                self.lacks_space = lacks_space;
                self.report(LogDone::Space { is_lacking: lacks_space });
            }
            if !lacks_space {
                return Ok(self.queue.recv().map(|job| self.given.push_back(job)).is_ok());
            }
            return Ok(match self.queue.recv_timeout(SPACE_RETRY) {
                Ok(job) => {
                    self.given.push_back(job);
                    true
                }
                Err(RecvTimeoutError::Timeout) => true,
                Err(RecvTimeoutError::Disconnected) => false,
            });
        }
    }

    fn report(&self, done: LogDone) {
        // When the event loop is gone, its remaining jobs are still done, so that the log is closed completely.
        let _ = self.inputs.blocking_send(Input::LogDone(done));
    }
}

/// Starts the checkpoints' thread.
fn start_checkpoints<M: StateMachine>(
    mut worker: CheckpointWorker<RealDisk>,
    returns: mpsc::UnboundedSender<Returned<M>>,
    metrics: Metrics,
    ends: mpsc::UnboundedSender<Ended>,
) -> io::Result<Worker<CheckpointJob<M>>> {
    let (jobs, queue) = channel();
    let run = move || {
        for job in queue {
            let started = Instant::now();
            let outcome = worker.run(job).map_err(|error| error.to_string())?;
            if let CheckpointDone::Taken { .. } = outcome.done {
                metrics.snapshot_seconds.observe(started.elapsed().as_secs_f64());
            }
            log_failure(&outcome.done);
            if returns.send(Returned::Checkpoint(outcome)).is_err() {
                return Ok(());
            }
        }
        Ok(())
    };
    spawn("checkpoints", ends, run)?;
    Ok(Worker::new(move |job| drop(jobs.send(job))))
}

/// Failures that do not stop the member are reported to the operator.
fn log_failure(done: &CheckpointDone) {
    match done {
        CheckpointDone::NotTaken { why, .. } => {
            tracing::warn!("no disk space for a checkpoint; will retry: {why}");
        }
        CheckpointDone::NotKept { why, .. } => {
            tracing::warn!("no disk space for the leader's snapshot: {why}");
        }
        CheckpointDone::Unavailable { unreadable: Some(why), .. }
        | CheckpointDone::Scrubbed { damage: Some(why), .. } => {
            tracing::warn!("cannot read a checkpoint; will rewrite it: {why}");
        }
        CheckpointDone::Taken { .. }
        | CheckpointDone::Loaded { .. }
        | CheckpointDone::Unavailable { unreadable: None, .. }
        | CheckpointDone::Stored { .. }
        | CheckpointDone::Installed { .. }
        | CheckpointDone::Damaged { .. }
        | CheckpointDone::CannotFollow { .. }
        | CheckpointDone::Scrubbed { damage: None, .. }
        | CheckpointDone::RepairServed { .. }
        | CheckpointDone::Reserved { .. } => {}
    }
}

/// Work on the member's record.
pub(crate) enum RecordJob {
    Save(Box<MemberRecord>),
    /// Make sure now that no other process uses the directory. That is also done every second.
    Check,
}

/// Starts the record's thread.
fn start_record(
    disk: RealDisk,
    identity: Identity,
    inputs: mpsc::Sender<Input>,
    ends: mpsc::UnboundedSender<Ended>,
) -> io::Result<Worker<RecordJob>> {
    let (jobs, queue) = channel();
    let run = move || {
        let mut unsaved: Option<Box<MemberRecord>> = None;
        loop {
            let job = match queue.recv_timeout(SPACE_RETRY) {
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                job => job.unwrap_or(RecordJob::Check),
            };
            check_sole_user(&disk, identity)?;
            let is_awaited = matches!(job, RecordJob::Save(_));
            if let RecordJob::Save(record) = job {
                unsaved = Some(record);
            }
            match unsaved.as_ref().map_or(Ok(()), |record| record.save(&disk)) {
                Ok(()) => unsaved = None,
                // Connections do not wait for space: the cluster may need them to free some.
                Err(IdentityError::Io { source, .. }) if lacks_space(&source) => {}
                Err(error) => return Err(error.to_string()),
            }
            if is_awaited {
                let _ = inputs.blocking_send(Input::RecordSaved);
            }
        }
    };
    spawn("record", ends, run)?;
    Ok(Worker::new(move |job| drop(jobs.send(job))))
}

/// Locks keep out a second process, except one that uses another file system with locks of its own, such as a FUSE mount of the same
/// directory. But each start counts itself in the record before it does anything else.
fn check_sole_user(disk: &impl Disk, identity: Identity) -> Result<(), String> {
    match MemberRecord::load(disk) {
        Ok(Some(found)) if found.identity != identity => Err(format!(
            "another process has been started on {} (start number {}, this is number {}): two must never write to one log, so this \
             one stops",
            disk.path_of("").display(),
            found.identity.boot,
            identity.boot
        )),
        // A failed read does not prove another process.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Starts the thread that executes long-running entries.
fn start_apply<M: StateMachine>(
    returns: mpsc::UnboundedSender<Returned<M>>,
    ends: mpsc::UnboundedSender<Ended>,
) -> io::Result<Worker<ApplyJob<M>>> {
    let (jobs, queue) = channel::<ApplyJob<M>>();
    let run = move || {
        for job in queue {
            if returns.send(Returned::Apply(job.run())).is_err() {
                return Ok(());
            }
        }
        Ok(())
    };
    spawn("apply", ends, run)?;
    Ok(Worker::new(move |job| drop(jobs.send(job))))
}

/// Starts the thread that frees large data.
fn start_garbage(ends: mpsc::UnboundedSender<Ended>) -> io::Result<Dropper> {
    let (jobs, queue) = channel::<Garbage>();
    let run = move || {
        queue.into_iter().for_each(drop);
        Ok(())
    };
    spawn("garbage", ends, run)?;
    Ok(Dropper(jobs))
}

/// Runs `work` on its own thread, and reports how it ended. A member cannot continue after a panic.
fn spawn(
    name: &'static str,
    ends: mpsc::UnboundedSender<Ended>,
    work: impl FnOnce() -> Result<(), String> + Send + 'static,
) -> io::Result<()> {
    std::thread::Builder::new().name(name.into()).spawn(move || {
        let result =
            catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(panicked(name, &*panic)));
        // A member that has stopped no longer receives reports.
        let _ = ends.send(Ended { name, result });
    })?;
    Ok(())
}

/// Why a member stops after a panic.
pub(crate) fn panicked(thread: &str, panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    format!("a bug in this program: the {thread} thread panicked: {}", text.unwrap_or("?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_finds_a_later_start_in_its_directory_stops() {
        let (disk, id) = (tenure_disk::MemoryDisk::new(), tenure_raft::NodeId::new(1).expect("not zero"));
        let mut record = MemberRecord::new(7, id, 10, tenure_raft::Configuration::default());
        let starts = [11, 12].map(|start| {
            record.count_start(start);
            record.save(&disk).expect("a disk");
            record.identity
        });
        assert_eq!(check_sole_user(&disk, starts[1]), Ok(()));
        assert!(
            check_sole_user(&disk, starts[0])
                .is_err_and(|why| why.contains("start number 2, this is number 1"))
        );
    }

    #[tokio::test]
    async fn a_thread_reports_how_it_ended_and_a_panic_is_an_end() {
        let (ends, mut ended) = mpsc::unbounded_channel();
        spawn("good", ends.clone(), || Ok(())).expect("a thread");
        let end = ended.recv().await.expect("a report");
        assert_eq!((end.name, end.result), ("good", Ok(())));
        spawn("bad", ends.clone(), || Err("the disk is full".into())).expect("a thread");
        let end = ended.recv().await.expect("a report");
        assert_eq!((end.name, end.result), ("bad", Err("the disk is full".into())));
        spawn("broken", ends, || panic!("as the test wants it")).expect("a thread");
        let end = ended.recv().await.expect("a report");
        assert_eq!(
            end.result,
            Err("a bug in this program: the broken thread panicked: as the test wants it".into())
        );
    }
}
