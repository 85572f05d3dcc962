//! How requests and answers are passed in batches between the threads that serve clients and the core's thread.
//!
//! Waking another thread costs a system call, and a core that is woken for each request sends its peers one message
//! for each. So a task on the clients' side gathers all requests of one turn of their runtime and passes them on
//! together; the core returns all answers of one of its own turns together, and a second task on the clients' side
//! distributes them.

use tenure_raft::TransferError;
use tenure_replica::{ChangeFailure, Changed, Failure, KeptAlive, ReadPoint, ReplicaStatus, Written};
use tenure_store::Snapshot;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::input::{Asked, MAX_WAITING, RenewalReply, WriteReply};

/// How many requests one batch has at most.
const MAX_BATCH: usize = 1024;
/// How many batches may wait for the core.
const MAX_BATCHES: usize = 8;

/// An answer, and the request's sender that waits for it.
pub(crate) enum Answer {
    /// To a write.
    Write(WriteReply, Result<Written, Failure>),
    /// To a linearizable read.
    Read(oneshot::Sender<Result<ReadPoint, Failure>>, Result<ReadPoint, Failure>),
    /// To the renewal of a lease.
    KeepAlive(RenewalReply, Result<KeptAlive, Failure>),
    /// To a change of the members.
    Change(oneshot::Sender<Result<Changed, ChangeFailure>>, Result<Changed, ChangeFailure>),
    /// To a serializable read.
    State(oneshot::Sender<Option<(Snapshot, u64)>>, Option<(Snapshot, u64)>),
    /// To a request for the member's status.
    Status(oneshot::Sender<ReplicaStatus>, Box<ReplicaStatus>),
    /// To a transfer of leadership.
    Transfer(oneshot::Sender<Result<(), TransferError>>, Result<(), TransferError>),
}

impl Answer {
    /// Whether a request certainly failed, or its outcome is unknown.
    pub(crate) fn is_failure(&self) -> bool {
        match self {
            Answer::Write(_, outcome) => outcome.is_err(),
            Answer::Read(_, outcome) => outcome.is_err(),
            Answer::KeepAlive(_, outcome) => outcome.is_err(),
            Answer::Change(_, outcome) => matches!(outcome, Err(ChangeFailure::Failed(_))),
            Answer::State(..) | Answer::Status(..) | Answer::Transfer(..) => false,
        }
    }

    /// Delivers the answer. If the receiver is gone, the answer is dropped.
    fn give(self) {
        match self {
            Answer::Write(waiting, outcome) => waiting.give(outcome),
            Answer::Read(waiting, outcome) => drop(waiting.send(outcome)),
            Answer::KeepAlive(waiting, outcome) => waiting.give(outcome),
            Answer::Change(waiting, outcome) => drop(waiting.send(outcome)),
            Answer::State(waiting, state) => drop(waiting.send(state)),
            Answer::Status(waiting, status) => drop(waiting.send(*status)),
            Answer::Transfer(waiting, result) => drop(waiting.send(result)),
        }
    }
}

/// The core's ends of both directions.
pub(crate) struct CoreSide {
    requests: mpsc::Receiver<Vec<Asked>>,
    answers: mpsc::UnboundedSender<Vec<Answer>>,
    /// The answers of the turn so far.
    batch: Vec<Answer>,
}

impl CoreSide {
    /// The next batch of requests; the channel is closed when no sender is left.
    pub(crate) async fn next_requests(&mut self) -> Option<Vec<Asked>> {
        self.requests.recv().await
    }

    /// Adds an answer to the batch.
    pub(crate) fn answer(&mut self, answer: Answer) {
        self.batch.push(answer);
    }

    /// Sends the batch. There are never more answers in flight than requests were admitted.
    pub(crate) fn flush(&mut self) {
        if !self.batch.is_empty() {
            // The task that distributes them has ended: the member stops.
            let _ = self.answers.send(std::mem::take(&mut self.batch));
        }
    }
}

/// Starts the two tasks on the clients' runtime, and returns both ends: the one for requests, and the core's.
pub(crate) fn start(tasks: &mut JoinSet<()>) -> (mpsc::Sender<Asked>, CoreSide) {
    let (asking, asked) = mpsc::channel(MAX_WAITING);
    let (batches, requests) = mpsc::channel(MAX_BATCHES);
    let (answers, answered) = mpsc::unbounded_channel();
    tasks.spawn(gather(asked, batches));
    tasks.spawn(give_out(answered));
    (asking, CoreSide { requests, answers, batch: Vec::new() })
}

/// Passes requests on, until the core or all senders are gone.
async fn gather(mut asked: mpsc::Receiver<Asked>, batches: mpsc::Sender<Vec<Asked>>) {
    loop {
        let mut batch = Vec::new();
        if asked.recv_many(&mut batch, MAX_BATCH).await == 0 || batches.send(batch).await.is_err() {
            return;
        }
    }
}

/// Distributes the answers, until the core is gone.
async fn give_out(mut answered: mpsc::UnboundedReceiver<Vec<Answer>>) {
    while let Some(batch) = answered.recv().await {
        batch.into_iter().for_each(Answer::give);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    const ASKING: usize = 100;

    /// A client that asks for a transfer, and waits for the answer.
    async fn ask(asking: mpsc::Sender<Asked>) -> Option<Result<(), TransferError>> {
        let (reply, answer) = oneshot::channel();
        asking.send(Asked::Transfer { target: None, reply }).await.ok()?;
        answer.await.ok()
    }

    fn answer(core: &mut CoreSide, request: Asked) {
        let Asked::Transfer { reply, .. } = request else { panic!("nothing else was asked") };
        core.answer(Answer::Transfer(reply, Ok(())));
    }

    #[tokio::test]
    async fn what_is_asked_in_one_turn_crosses_together_and_so_do_the_answers() {
        let (mut tasks, mut clients) = (JoinSet::new(), JoinSet::new());
        let (asking, mut core) = start(&mut tasks);
        for _ in 0..ASKING {
            clients.spawn(ask(asking.clone()));
        }
        let batch = core.next_requests().await.expect("requests");
        assert_eq!(batch.len(), ASKING, "nobody ran between");
        for request in batch {
            answer(&mut core, request);
        }
        let is_waiting = poll_fn(|cx| Poll::Ready(clients.poll_join_next(cx).is_pending())).await;
        assert!(is_waiting, "the turn is not over");
        core.flush();
        assert_eq!(clients.len(), ASKING);
        while let Some(answered) = clients.join_next().await {
            assert_eq!(answered.expect("it ran"), Some(Ok(())));
        }
    }

    #[tokio::test]
    async fn who_waits_for_a_core_that_is_gone_hears_of_it() {
        let mut tasks = JoinSet::new();
        let (asking, mut core) = start(&mut tasks);
        let early = tokio::spawn(ask(asking.clone()));
        let batch = core.next_requests().await.expect("a request");
        drop((batch, core));
        assert_eq!(early.await.expect("it ran"), None);
        // This one is in flight when it is noticed, or arrives later.
        assert_eq!(ask(asking.clone()).await, None);
        asking.closed().await;
        assert_eq!(ask(asking).await, None);
        while tasks.join_next().await.is_some() {}
    }
}
