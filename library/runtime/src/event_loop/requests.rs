//! Requests to the event loop and its responses, which are passed between threads in batches.
//!
//! Waking another thread costs a system call, and an event loop that is woken for each request
//! would send its peers a separate message for each request. So a task on the callers' runtime
//! collects the requests of one scheduler turn and forwards them together. The event loop returns
//! the responses of a batch together, and a second task distributes them.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use tenure_raft::{NodeId, TransferError};
use tenure_replica::{
    AnyCommand, AnyOutput, BackupProgress, ChangeApplied, ChangeFailure, EncodedWrite, Failure,
    Impediment, MemberChange, Replica,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinSet};

use super::backups::{ChunkRequest, EntriesRequest};
use crate::error::ProposeError;
use crate::input::MAX_WAITING;

/// The maximum number of requests that are forwarded to the event loop in one batch.
const MAX_BATCH: usize = 1024;
/// Maximum batches of requests that are queued for the event loop.
const MAX_BATCHES: usize = 8;

/// A request from a `Member` handle to the event loop. Requests have a lower priority than inputs
/// from peers and disks.
pub(crate) enum Request {
    Propose(EncodedWrite, Proposer),
    /// A linearizable read. The query runs after a ReadIndex round.
    Read(Box<dyn Query>),
    /// A command that postpones timers of the state machine, such as a lease renewal, without
    /// waiting for a disk write, and its timeout in microseconds: see `Replica::extend_timers`.
    ExtendTimers(Box<(AnyCommand, u64)>, Extender),
    /// A query of the local replica, without a ReadIndex round. The query runs after the event
    /// loop's current batch of inputs.
    Inspect(Box<dyn Query>),
    /// The same, but the query fails instead of waiting for a stalled state machine.
    ReadLocal(Box<dyn Query>),
    /// A query that runs at once, even if a worker has the state machine.
    Status(Box<dyn Query>),
    Chunk(Box<ChunkRequest>),
    Entries(Box<EntriesRequest>),
    Archived(BackupProgress),
    Transfer(Option<NodeId>, oneshot::Sender<Result<(), TransferError>>),
    Impeded(Impediment, oneshot::Sender<bool>),
    ChangeMembers(Box<ChangeRequest>),
}

pub(crate) struct ChangeRequest {
    pub(crate) change: MemberChange,
    pub(crate) force: bool,
    pub(crate) credentials: Option<Bytes>,
    pub(crate) reply: oneshot::Sender<Result<ChangeApplied, ChangeFailure>>,
}

/// The caller that waits for an extension of timers, and for the leader's promise.
pub(crate) type Extender = oneshot::Sender<Result<Option<Bytes>, Failure>>;

/// The caller that waits for a proposal.
pub(crate) struct Proposer {
    pub(crate) reply: oneshot::Sender<Result<AnyOutput, ProposeError>>,
    pub(crate) on_outcome: Option<OnOutcome>,
}

/// A function that gets the outcome of a proposal, even if the caller no longer waits.
pub(crate) type OnOutcome = Box<dyn FnOnce(&Result<AnyOutput, ProposeError>) + Send>;

/// A response that is ready to be delivered.
pub(crate) enum Response {
    /// The outcome of a proposal. This most frequent kind of response has its own variant, to avoid
    /// an allocation.
    Proposal(Proposer, Result<AnyOutput, ProposeError>),
    Other(Box<dyn Deliver>),
}

pub(crate) trait Deliver: Send {
    /// Sends the response to the caller, if the caller is still waiting.
    fn deliver(self: Box<Self>);
}

impl<T: Send> Deliver for (oneshot::Sender<T>, T) {
    fn deliver(self: Box<Self>) {
        let _ = self.0.send(self.1);
    }
}

/// A function that the event loop runs on the replica, together with the channel for its result.
pub(crate) trait Query: Deliver {
    fn run(&mut self, replica: Result<&Replica, Failure>);
}

/// The only implementation of [`Query`]: a closure, its result, and the reply channel.
pub(crate) struct Closure<F, T> {
    function: Option<F>,
    result: Result<T, Failure>,
    reply: oneshot::Sender<Result<T, Failure>>,
}

impl<F, T> Closure<F, T> {
    pub(crate) fn new(function: F, reply: oneshot::Sender<Result<T, Failure>>) -> Self {
        Closure { function: Some(function), result: Err(Failure::Stopped), reply }
    }
}

impl<F: Send, T: Send> Deliver for Closure<F, T> {
    fn deliver(self: Box<Self>) {
        let _ = self.reply.send(self.result);
    }
}

impl<F: FnOnce(&Replica) -> T + Send, T: Send> Query for Closure<F, T> {
    fn run(&mut self, replica: Result<&Replica, Failure>) {
        self.result = replica.map(self.function.take().expect("a query runs once"));
    }
}

/// The event loop's ends of the request and response channels, and the responses of the current
/// batch.
pub(crate) struct Callers {
    pub(super) requests: mpsc::Receiver<Vec<Request>>,
    responses: mpsc::UnboundedSender<Vec<Response>>,
    pub(super) batch: Vec<Response>,
}

impl Callers {
    /// Spawns the tasks that collect requests and distribute responses, on the current runtime.
    /// Returns the sender for requests, and the event loop's ends of the channels.
    pub(crate) fn start(tasks: &mut JoinSet<()>) -> (mpsc::Sender<Request>, Callers) {
        let (sender, single) = mpsc::channel(MAX_WAITING);
        let (batches, requests) = mpsc::channel(MAX_BATCHES);
        let (responses, ready) = mpsc::unbounded_channel();
        tasks.spawn(collect(single, batches));
        spawn_watched(distribute(ready), tasks);
        (sender, Callers { requests, responses, batch: Vec::new() })
    }

    /// Adds queued batches to `requests`, so that they share one round of replication.
    pub(super) fn take_queued(&mut self, requests: &mut Vec<Request>) {
        while requests.len() < MAX_BATCH
            && let Ok(batch) = self.requests.try_recv()
        {
            requests.extend(batch);
        }
    }

    /// Sends the responses of the current batch. The channel needs no bound, because there is at
    /// most one response for each admitted request.
    pub(super) fn flush(&mut self) {
        if !self.batch.is_empty() {
            // Sending fails only if the distributing task has ended, and then the member is
            // stopping.
            let _ = self.responses.send(std::mem::take(&mut self.batch));
        }
    }
}

/// Spawns `work` so that `tasks` reports its panic, but does not abort it. The task that
/// distributes responses ends by itself, after delivering the last batch.
fn spawn_watched(work: impl Future<Output = ()> + Send + 'static, tasks: &mut JoinSet<()>) {
    let task = tokio::spawn(work);
    tasks.spawn(async {
        if let Err(Ok(panic)) = task.await.map_err(JoinError::try_into_panic) {
            std::panic::resume_unwind(panic);
        }
    });
}

/// Forwards requests to the event loop in batches, until the event loop has ended or all senders
/// are dropped.
async fn collect<R>(mut single: mpsc::Receiver<R>, batches: mpsc::Sender<Vec<R>>) {
    loop {
        let mut batch = Vec::new();
        if single.recv_many(&mut batch, MAX_BATCH).await == 0 {
            return;
        }
        // A multi-threaded runtime runs this task right after the first caller that wakes it.
        requeue().await;
        while batch.len() < MAX_BATCH
            && let Ok(request) = single.try_recv()
        {
            batch.push(request);
        }
        if batches.send(batch).await.is_err() {
            return;
        }
    }
}

/// Moves the current task to the end of its run queue. `tokio::task::yield_now` would also poll for
/// I/O, which is a system call.
async fn requeue() {
    let mut is_requeued = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_requeued, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Delivers each response to its caller, until the event loop has ended.
async fn distribute(mut ready: mpsc::UnboundedReceiver<Vec<Response>>) {
    while let Some(batch) = ready.recv().await {
        for response in batch {
            match response {
                Response::Proposal(Proposer { reply, on_outcome }, outcome) => {
                    if let Some(on_outcome) = on_outcome {
                        on_outcome(&outcome);
                    }
                    drop(reply.send(outcome));
                }
                Response::Other(response) => response.deliver(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_watched_task_reports_its_panic_and_is_not_aborted() {
        let mut tasks = JoinSet::new();
        spawn_watched(async { panic!("a bug") }, &mut tasks);
        assert!(tasks.join_next().await.expect("a task").is_err_and(|error| error.is_panic()));
        let (sender, done) = oneshot::channel();
        spawn_watched(async { sender.send(()).expect("it is awaited") }, &mut tasks);
        drop(tasks);
        done.await.expect("the task has run");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn requests_of_one_scheduler_turn_are_batched() {
        let (sender, single) = mpsc::channel(MAX_WAITING);
        let (batches, mut requests) = mpsc::channel(MAX_BATCHES);
        let callers = sender.clone();
        // On the worker thread, so that all callers are ready before the first of them runs.
        tokio::spawn(async move {
            tokio::spawn(collect(single, batches));
            tokio::task::yield_now().await;
            for number in 0..100 {
                let sender = callers.clone();
                tokio::spawn(async move { sender.send(number).await });
            }
        });
        assert_eq!(requests.recv().await.map(|batch| batch.len()), Some(100));
        drop(requests);
        sender.send(0).await.expect("it is noticed with the next request");
        sender.closed().await;
    }
}
