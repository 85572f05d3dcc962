//! The inputs of the core, and the reasons why a member stops: the messages between its tasks and
//! threads.

use std::sync::Arc;

use tenure_net::Url;
use tenure_raft::{NodeId, TransferError};
use tenure_replica::bootstrap::Recognition;
use tenure_replica::{
    ApplyDone, ChangeFailure, Changed, CheckpointDone, Failure, KeptAlive, LogDone, MemberChange,
    PeerMessage, ReadPoint, ReplicaStatus, Written,
};
use tenure_store::{Caller, Command, Snapshot};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::writes::UnderWay;

/// How many inputs may be queued, and how many client requests.
pub(crate) const MAX_WAITING: usize = 8192;

/// A client's request to the core. Any waiting [`Input`] is handled first.
pub(crate) enum Asked {
    /// A write.
    Write { command: Command, reply: WriteReply },
    /// A linearizable read.
    Read { reply: oneshot::Sender<Result<ReadPoint, Failure>> },
    /// A serializable read: the state, and this member's term; none if it has not caught up.
    State { reply: oneshot::Sender<Option<(Snapshot, u64)>> },
    /// The member's status.
    Status { reply: oneshot::Sender<ReplicaStatus> },
    /// Transfer leadership.
    Transfer { target: Option<NodeId>, reply: oneshot::Sender<Result<(), TransferError>> },
    /// A change of the members.
    ChangeMembers {
        change: MemberChange,
        force: bool,
        caller: Option<Caller>,
        reply: oneshot::Sender<Result<Changed, ChangeFailure>>,
    },
}

/// A client's request to renew a lease. Unlike the others it does not always wake the core.
pub(crate) struct Renewal {
    pub(crate) lease: i64,
    pub(crate) reply: RenewalReply,
}

/// The sender that waits for the answer to a request, and the request's place among those that are under way. It keeps the place
/// until it is answered: also if its client is gone, and no longer if its client does not read.
pub(crate) struct PlacedReply<T, Place> {
    pub(crate) reply: oneshot::Sender<Result<T, Failure>>,
    pub(crate) under_way: Place,
}

pub(crate) type WriteReply = PlacedReply<Written, UnderWay>;
/// The only renewal of a stream needs no place.
pub(crate) type RenewalReply = PlacedReply<KeptAlive, Option<OwnedSemaphorePermit>>;

impl<T, Place> PlacedReply<T, Place> {
    /// Delivers the answer, if somebody still waits for it.
    pub(crate) fn give(self, outcome: Result<T, Failure>) {
        let PlacedReply { reply, under_way } = self;
        let _ = reply.send(outcome);
        drop(under_way);
    }
}

/// Input from peers and from the core's workers.
pub(crate) enum Input {
    /// A handshake has shown how a peer sees this member.
    Handshake { peer: NodeId, recognition: Recognition },
    /// A peer has reported its address.
    Heard { peer: NodeId, urls: Arc<[Url]> },
    /// Messages of a peer, the address that it reports, and the size of the messages on the wire.
    Peer { from: NodeId, urls: Arc<[Url]>, messages: Vec<PeerMessage>, bytes: usize },
    /// The connection to a peer broke.
    Unreachable { peer: NodeId },
    /// An outgoing message was never sent.
    NotSent { message: PeerMessage },
    /// The log's thread has done a job.
    LogDone(LogDone),
    /// The checkpoints' thread has done a job.
    CheckpointDone(CheckpointDone),
    /// Entries that a worker executed.
    ApplyDone(ApplyDone),
    /// An essential part has failed.
    Fatal(Stop),
    /// The last input: the member stops.
    Stop,
}

/// Why a member cannot go on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    /// The cluster continues without it.
    Removed,
    /// A peer knows it with another data directory.
    Disowned(String),
    /// An essential part has failed.
    Failed(String),
}
