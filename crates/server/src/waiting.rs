//! The clients that wait for answers to requests of the replica.

use std::collections::BTreeMap;

use tenure_replica::{ChangeFailure, Changed, Failure, ReadPoint, Reply, RequestId};
use tenure_store::Snapshot;
use tokio::sync::oneshot;

use crate::batches::Answer;
use crate::input::{RenewalReply, WriteReply};

/// The pending requests of one kind.
type WaitingFor<T> = BTreeMap<RequestId, oneshot::Sender<T>>;

/// The pending requests, by kind.
#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) writes: BTreeMap<RequestId, WriteReply>,
    pub(crate) reads: WaitingFor<Result<ReadPoint, Failure>>,
    pub(crate) keep_alives: BTreeMap<RequestId, RenewalReply>,
    pub(crate) changes: WaitingFor<Result<Changed, ChangeFailure>>,
    /// Serializable reads, which wait for the end of the turn only.
    pub(crate) states: Vec<oneshot::Sender<Option<(Snapshot, u64)>>>,
}

impl Waiting {
    /// The answer to a request, for the client that waits for it.
    pub(crate) fn answer(&mut self, request: RequestId, reply: Reply) -> Option<Answer> {
        Some(match reply {
            Reply::Write(outcome) => Answer::Write(self.writes.remove(&request)?, outcome),
            Reply::Read(outcome) => Answer::Read(self.reads.remove(&request)?, outcome),
            Reply::KeepAlive(outcome) => Answer::KeepAlive(self.keep_alives.remove(&request)?, outcome),
            Reply::Change(outcome) => Answer::Change(self.changes.remove(&request)?, outcome),
        })
    }
}
