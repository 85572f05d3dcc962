//! The inputs of the event loop, and the reasons why a member stops: the messages between its tasks
//! and threads.

use std::sync::Arc;

use tenure_net::Url;
use tenure_peer::HandshakeReply;
use tenure_raft::NodeId;
use tenure_replica::identity::{Hello, IdentityFault};
use tenure_replica::{FileId, LogDone, PeerMessage};
use tokio::sync::oneshot;

/// How many inputs may be queued, and how many client requests.
pub(crate) const MAX_WAITING: usize = 8192;

/// Input from peers and from the event loop's workers.
pub(crate) enum Input {
    /// A handshake needs the replica.
    Handshake(Box<HandshakeStep>),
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
    /// The member's record is saved.
    RecordSaved,
    /// The application could not read a file of the state machine.
    Damaged(FileId),
    /// An essential part has failed.
    Fatal(Stop),
    /// The last input: the member stops.
    Stop,
}

/// A step of a handshake, and where its result goes.
pub(crate) enum HandshakeStep {
    /// This member has connected to the address of a peer, and needs its hello.
    Greet { to: NodeId, done: oneshot::Sender<Hello> },
    /// A peer has connected to this member.
    Greeted { hello: Hello, done: oneshot::Sender<HandshakeReply> },
    /// The process at the address of `peer` has replied. The result is why the connection must not
    /// be used.
    Replied { peer: NodeId, reply: HandshakeReply, done: oneshot::Sender<Result<(), String>> },
}

/// Why a member cannot go on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    /// The cluster continues without it.
    Removed,
    /// Its data directory must not act as this member.
    Refused(IdentityFault),
    /// An essential part has failed.
    Failed(String),
}
