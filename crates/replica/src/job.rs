//! What a member asks its environment to do, and the answers.
//!
//! There are two workers with a disk each (see [`LogWorker`](crate::LogWorker) and
//! [`CheckpointWorker`](crate::CheckpointWorker)); each does its jobs in order and answers each. This crate does not
//! know whether they run on threads or in simulated time.

use tenure_raft::{Event, NodeId};
use tenure_store::Garbage;

use crate::apply::ApplyJob;
use crate::checkpoint::job::CheckpointJob;
use crate::log::job::LogJob;
use crate::message::PeerMessage;
use crate::request::{Reply, RequestId};

/// Something to do.
#[derive(Clone, Debug)]
pub enum Job {
    /// Send a message. It may be lost; it must not block.
    Send {
        /// The receiving member.
        to: NodeId,
        /// The message.
        message: PeerMessage,
    },
    /// For the worker of the log.
    Log(LogJob),
    /// For the worker of the checkpoints.
    Checkpoint(CheckpointJob),
    /// For the worker that executes long commands. There is one such job at a time.
    Apply(ApplyJob),
    /// To be freed in the background: it takes a while.
    Discard(Garbage),
    /// A request is answered.
    Reply {
        /// The request.
        request: RequestId,
        /// The answer.
        reply: Reply,
    },
    /// Something happened that logs and metrics may show.
    Event(Event),
    /// The history was compacted. Watches may still need what was removed. And etcd computes a hash of what a compaction
    /// finds. That takes long and is not part of the state; it can be computed from this.
    Compacted {
        /// The state before.
        before: tenure_store::Snapshot,
        /// The compact revision.
        revision: i64,
        /// The entry was in the log when this member started, which may have executed it before.
        is_recovered: bool,
    },
}
