//! The jobs that a replica returns to its caller.
//!
//! Two workers have a directory each: [`LogWorker`](crate::LogWorker) and
//! [`CheckpointWorker`](crate::CheckpointWorker). Each worker runs its jobs in order, and reports
//! the result of every job. The workers may run on threads or in simulated time.

use tenure_raft::{Event, Index, NodeId};

use crate::apply::ApplyJob;
use crate::checkpoint::job::CheckpointJob;
use crate::identity::MemberRecord;
use crate::log::job::LogJob;
use crate::machine::{AnyOutput, Garbage, Notice};
use crate::message::PeerMessage;
use crate::placement::types::AutomaticTransfer;
use crate::request::{Reply, RequestId};

/// A unit of work that the replica's caller must carry out.
#[derive(Clone, Debug)]
pub enum Job {
    /// Send a message to a peer. The message may be lost, but sending must not block.
    Send {
        /// The receiving member.
        to: NodeId,
        /// The message to send.
        message: PeerMessage,
    },
    /// Run a job on the log worker, and pass the result to
    /// [`on_log_done`](crate::Replica::on_log_done).
    Log(LogJob),
    /// Run a job on the checkpoint worker, and pass the result to
    /// [`on_checkpoint_done`](crate::Replica::on_checkpoint_done).
    Checkpoint(CheckpointJob),
    /// Apply slow commands on a background thread, and pass the result to
    /// [`on_apply_done`](crate::Replica::on_apply_done). At most one such job runs at a time.
    Apply(ApplyJob),
    /// [Save](MemberRecord::update) the member's persistent metadata, and then call
    /// [`on_record_saved`](crate::Replica::on_record_saved).
    SaveRecord(Box<MemberRecord>),
    /// Drop a value on a background thread, because freeing it is slow.
    Discard(Garbage),
    /// Deliver the response to a client's request.
    Reply {
        /// The id that the replica returned for the request.
        request: RequestId,
        /// The result of the request.
        reply: Reply<AnyOutput>,
        /// The index of the proposal's entry, if the response comes from applying it; otherwise the
        /// last applied index.
        index: Index,
    },
    /// A Raft event, for logging and metrics.
    Event(Event),
    /// A leadership transfer that this member has started by itself, for logging and metrics.
    AutomaticTransfer(AutomaticTransfer),
    /// Let an otherwise idle thread sleep, and pass the time by which it wakes up late to
    /// [`on_scheduling_delay`](crate::Replica::on_scheduling_delay). At most one such job runs at a
    /// time.
    MeasureSchedulingDelay {
        /// The time to sleep, in microseconds.
        sleep_us: u64,
    },
    /// A value that the state machine has passed to [`Context::notify`](crate::Context::notify).
    Notice(Notice),
}
