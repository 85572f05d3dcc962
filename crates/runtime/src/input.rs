//! The inputs of the event loop, and the reasons why a member stops: the messages between its tasks and
//! threads.

use std::sync::Arc;

use tenure_net::Url;
use tenure_raft::NodeId;
use tenure_replica::bootstrap::Recognition;
use tenure_replica::{FileId, LogDone, PeerMessage};

/// How many inputs may be queued, and how many client requests.
pub(crate) const MAX_WAITING: usize = 8192;

/// Input from peers and from the event loop's workers.
pub(crate) enum Input {
    /// A handshake has shown how a peer sees this member.
    Handshake { peer: NodeId, recognition: Recognition },
    /// A peer has refused this member, because it runs another state machine.
    OtherStateMachine { peer: NodeId, detail: String },
    /// A peer has reported its address.
    Advertised { peer: NodeId, urls: Arc<[Url]> },
    /// Messages of a peer, the address that it reports, and the size of the messages on the wire.
    Peer { from: NodeId, urls: Arc<[Url]>, messages: Vec<PeerMessage>, bytes: usize },
    /// The connection to a peer broke.
    Unreachable { peer: NodeId },
    /// An outgoing message was never sent.
    NotSent { message: PeerMessage },
    /// The log's thread has done a job.
    LogDone(LogDone),
    /// The application could not read a file of the state machine.
    Damaged(FileId),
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
