//! What a member asks its environment to do, and the responses.
//!
//! There are two workers with a disk each (see [`LogWorker`](crate::LogWorker) and
//! [`CheckpointWorker`](crate::CheckpointWorker)); each does its jobs in order and answers each.
//! This crate does not know whether they run on threads or in simulated time.

use tenure_raft::{Event, Index, NodeId};

use crate::apply::ApplyJob;
use crate::checkpoint::job::CheckpointJob;
use crate::identity::MemberRecord;
use crate::log::job::LogJob;
use crate::machine::{Garbage, Notice, StateMachine};
use crate::message::PeerMessage;
use crate::request::{Reply, RequestId};

/// Work that the replica asks its caller to do.
#[derive(Clone, Debug)]
pub enum Job<M: StateMachine> {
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
    Checkpoint(CheckpointJob<M>),
    /// For the worker that executes long commands. There is one such job at a time.
    Apply(ApplyJob<M>),
    /// [Save](MemberRecord::update) the record, and then call
    /// [`on_record_saved`](crate::Replica::on_record_saved).
    SaveRecord(Box<MemberRecord>),
    /// A value to drop on a background thread, because that is slow.
    Discard(Garbage),
    /// A request is answered.
    Reply {
        /// The request.
        request: RequestId,
        /// The response.
        reply: Reply<M::Output>,
        /// The entry of a successful proposal; otherwise the last one that was applied.
        index: Index,
    },
    /// Something happened that logs and metrics may show.
    Event(Event),
    /// A value that the state machine has passed to [`Context::notify`](crate::Context::notify).
    Notice(Notice),
}
