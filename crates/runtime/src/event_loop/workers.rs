//! The threads that wait for disks: one for the log, one for the checkpoints, one for the pins. Each does its jobs in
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

use tenure_disk::RealDisk;
use tenure_replica::{
    ApplyDone, ApplyJob, CheckpointDone, CheckpointJob, CheckpointOutcome, CheckpointWorker, Garbage,
    LogDone, LogJob, LogWorker, StateMachine,
};
use tenure_wal::WalError;
use tokio::sync::mpsc;

use crate::input::Input;
use crate::metrics::Metrics;
use crate::observer::Dropper;
use crate::transport::identities::IdentityWriter;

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
    pub(crate) garbage: Dropper,
}

impl<M: StateMachine> Workers<M> {
    /// Starts them, and the one that keeps the pins. Their results go to `inputs`, their ends to `ends`.
    pub(crate) fn start(
        log: LogWorker<RealDisk>,
        checkpoints: CheckpointWorker<RealDisk>,
        pins: IdentityWriter,
        inputs: &mpsc::Sender<Input>,
        ends: mpsc::UnboundedSender<Ended>,
        metrics: Metrics,
    ) -> io::Result<Self> {
        let (returns, returned) = mpsc::unbounded_channel();
        let workers = Workers {
            returned,
            log: start_log(log, inputs.clone(), metrics.clone(), ends.clone())?,
            checkpoints: start_checkpoints(checkpoints, returns.clone(), metrics, ends.clone())?,
            apply: start_apply(returns, ends.clone())?,
            garbage: start_garbage(ends.clone())?,
        };
        spawn("pins", ends, move || pins.run())?;
        Ok(workers)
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
