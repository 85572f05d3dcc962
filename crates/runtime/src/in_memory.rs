//! A cluster of one member without files, sockets or threads, for the tests of a service.

use tenure_disk::MemoryDisk;
use tenure_net::tls::Tls;
use tenure_raft::Time;
use tenure_replica::{
    ApplyJob, CheckpointWorker, LogJob, LogWorker, MemberRecord, Start, Started, StateMachine, prepare_log,
    start,
};
use tenure_wal::WalError;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use crate::error::StartError;
use crate::event_loop::workers::{Ended, LOG_THREAD, PREPARE_BYTES, Returned, Worker, Workers};
use crate::input::Input;
use crate::member::Member;
use crate::observer::{Dropper, Observer};
use crate::options::Options;
use crate::start::{Hooks, OwnRuntime, Parts};

impl<M: StateMachine> Member<M> {
    /// Starts the only member of a cluster on a disk in memory, to test a service. Everything runs as tasks of the caller's runtime,
    /// so tokio's paused clock controls timers and timeouts. Pass `()` if there is no observer.
    ///
    /// # Panics
    ///
    /// Outside a [`LocalSet`](tokio::task::LocalSet).
    pub fn in_memory(machine: M, observer: impl Observer<M>) -> Result<Member<M>, StartError> {
        let options = Options::new("memory", "", "memory=http://localhost:2380");
        let (founders, log_options) = (options.founders()?, tenure_wal::Options::default());
        let [log_disk, checkpoint_disk] = std::array::from_fn(|_| MemoryDisk::new());
        prepare_log(false, log_disk.clone(), log_options)?;
        let mut record =
            MemberRecord::new(founders.cluster_id(), founders.own_id(), 1, founders.configuration());
        record.count_start(1);
        let how = Start { record, options: options.for_replica(founders.own_id()), log_options, seed: 0 };
        let Started { replica, log, checkpoints, .. } =
            start(how, machine, log_disk, checkpoint_disk, Time(0))?;
        let (observer, runtime) = (Box::new(observer), OwnRuntime::default());
        let tls = Tls::for_urls(&options.tls, &options.tls_protocol, &[])?;
        let parts =
            Parts { options, replica, listeners: Vec::new(), tls, hooks: Hooks::NONE, observer, runtime };
        let member =
            parts.launch(|inputs, ends, _| Ok(start_workers(log, checkpoints, inputs.clone(), &ends)));
        Ok(member.expect("no thread is started"))
    }
}

fn start_workers<M: StateMachine>(
    mut log: LogWorker<MemoryDisk>,
    mut checkpoints: CheckpointWorker<MemoryDisk>,
    inputs: mpsc::Sender<Input>,
    ends: &mpsc::UnboundedSender<Ended>,
) -> Workers<M> {
    let (returns, returned) = mpsc::unbounded_channel();
    let applied = returns.clone();
    Workers {
        returned,
        log: task(LOG_THREAD, ends, async move |job| {
            run_log(&mut log, job, &inputs).await.map_err(|error| error.to_string())
        }),
        checkpoints: task("checkpoints", ends, async move |job| {
            let outcome = checkpoints.run(job).map_err(|error| error.to_string())?;
            // The event loop may have ended.
            let _ = returns.send(Returned::Checkpoint(outcome));
            Ok(())
        }),
        apply: Worker::new(move |job: ApplyJob<M>| drop(applied.send(Returned::Apply(job.run())))),
        record: Worker::new(drop),
        // Without a receiver, values are dropped at once.
        garbage: Dropper(std::sync::mpsc::channel().0),
    }
}

/// A worker that is a task of this thread.
fn task<J: Send + 'static>(
    name: &'static str,
    ends: &mpsc::UnboundedSender<Ended>,
    mut work: impl AsyncFnMut(J) -> Result<(), String> + 'static,
) -> Worker<J> {
    let ((jobs, mut queue), ends) = (mpsc::unbounded_channel(), ends.clone());
    spawn_local(async move {
        let mut result = Ok(());
        while result.is_ok()
            && let Some(job) = queue.recv().await
        {
            result = work(job).await;
        }
        let _ = ends.send(Ended { name, result });
    });
    Worker::new(move |job| drop(jobs.send(job)))
}

async fn run_log(
    log: &mut LogWorker<MemoryDisk>,
    job: LogJob,
    inputs: &mpsc::Sender<Input>,
) -> Result<(), WalError> {
    let done = log.run(job)?.expect("the disk is never full");
    let _ = inputs.send(Input::LogDone(done)).await;
    while !log.prepare(PREPARE_BYTES)? {}
    Ok(())
}
