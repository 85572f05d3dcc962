//! The messages that a member's tasks and threads send to its event loop, and the reasons why a
//! member stops.

use std::sync::Arc;
use std::time::Duration;

use tenure_net::Url;
use tenure_peer::{HandshakeReply, Lane, Request, Versions};
use tenure_raft::NodeId;
use tenure_replica::identity::{GrantedClaim, Hello, IdentityFault, Pin, Witness};
use tenure_replica::{FileId, LogDone, PeerMessage};
use tokio::sync::oneshot;

use crate::connections::{Offer, PeerConnection, Role};

/// The capacity of the event loop's input queue, and also of its queue of client requests.
pub(crate) const MAX_WAITING: usize = 8192;

/// An input to the event loop from the peer transport, a worker thread or a `Member` handle.
pub(crate) enum Input {
    /// A step of a peer handshake, which needs access to the replica.
    Handshake(Box<HandshakeStep>),
    /// A peer has reported its URLs in a handshake.
    Advertised { peer: NodeId, urls: Arc<[Url]> },
    /// A peer's member list has a member, or URLs of a member, that this member does not know.
    Discovered { peer: NodeId, urls: Vec<Url> },
    /// A peer has opened a connection for this member's messages.
    Offer(Box<Offer>),
    /// Messages from a peer, with the URLs that the peer reported and the encoded size of the
    /// messages.
    Peer {
        connection: Arc<PeerConnection>,
        urls: Arc<[Url]>,
        messages: Vec<PeerMessage>,
        bytes: usize,
    },
    /// More bytes of a bulk message have arrived from a peer, but it is still incomplete.
    Receiving { peer: NodeId },
    /// A connection to or from a peer has broken.
    Unreachable { peer: NodeId },
    /// The messages to a peer have moved to or from a relay, and some may be lost.
    Rerouted { peer: NodeId },
    /// An outgoing message was discarded without being sent.
    NotSent { message: PeerMessage },
    /// The log thread has completed a job.
    LogDone(LogDone),
    /// A worker thread has completed a request to save the member's metadata (`MemberRecord`).
    RecordSaved,
    /// A worker thread has measured the scheduling delay.
    SchedulingDelay(Duration),
    /// The application could not read one of the state machine's files.
    Damaged(FileId),
    /// A new value for the option `max_unsaved_bytes`.
    MaxUnsavedBytes(u64),
    /// The start of a graceful shutdown.
    BeginShutdown,
    /// The member must stop, for the given reason.
    Fatal(Stop),
    /// A request to stop the member without an error.
    Stop,
}

/// A step of a peer handshake that the event loop executes, with the channel for its result.
pub(crate) enum HandshakeStep {
    /// This member has connected to the address of the peer `to`, and needs the `Hello` message
    /// that begins the handshake.
    Greet { to: NodeId, done: oneshot::Sender<Hello> },
    /// A peer has connected to this member and sent its hello, which needs a reply.
    Greeted {
        hello: Hello,
        versions: Versions,
        lane: Lane,
        role: Role,
        done: oneshot::Sender<(HandshakeReply, Option<Arc<PeerConnection>>)>,
    },
    /// The server at the address of `peer` has replied to a hello that had the pin `shown`. The
    /// result is `Ok` once the connection may be used, or else the reason why it must be closed.
    Replied {
        peer: NodeId,
        shown: Option<Pin>,
        reply: HandshakeReply,
        lane: Lane,
        role: Role,
        done: oneshot::Sender<Result<Arc<PeerConnection>, String>>,
    },
    /// A peer has sent a request after its handshake.
    Requested {
        connection: Arc<PeerConnection>,
        request: Request,
        done: oneshot::Sender<Result<Witness, String>>,
    },
    /// This process is claiming the member's id, and needs that id and its own state.
    Claiming { done: oneshot::Sender<(NodeId, Witness)> },
    /// All other voters have granted this process's claim.
    Claimed { claim: GrantedClaim, done: oneshot::Sender<()> },
}

/// The reason why a member must stop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    /// The member was removed from the cluster.
    Removed,
    /// The data directory is no longer valid for this member, for example because a peer has shown
    /// that it was wiped or rolled back.
    Refused(IdentityFault),
    /// An essential component, such as the disk or the state machine, has failed.
    Failed(String),
}
