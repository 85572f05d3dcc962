//! The wire protocol between members.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod decode;
mod encode;
mod frame;
mod pb;
mod relay;

pub use decode::{DecodeError, decode_frame};
pub use encode::{
    encode_frame, encode_handshake, encode_handshake_reply, encode_keepalive, encode_members,
    encode_members_request, encode_relay_frame, encode_request, encode_response,
};
pub use frame::{FrameDecoder, FrameTooLarge};
pub use relay::{
    LinkState, MAX_LINKS, MAX_PACKET_BYTES, Packet, PacketBody, RelayFrame, TUNNEL_WINDOW_BYTES,
};

use tenure_raft::NodeId;
use tenure_replica::identity::{Hello, History, Witness};
use tenure_replica::{PeerMessage, Repair};

/// The range of protocol versions that this release supports. A release that adds a version still
/// supports the newest version of the previous release, so that the members of a cluster can be
/// upgraded one at a time.
pub const VERSIONS: Versions = Versions { oldest: 5, newest: 6 };

/// Whether a connection with this protocol version may carry `message`.
pub fn is_in_version(message: &PeerMessage, version: u32) -> bool {
    version >= 6 || !matches!(message, PeerMessage::Repair(Repair::Refusal { .. }))
}

/// The maximum size of a frame, in bytes. The configured maximum size of a command must leave room
/// for the rest of its frame.
pub const MAX_FRAME_BYTES: usize = 64 << 20;

/// The maximum size of a handshake or its reply, in bytes. This bounds the frames that are buffered
/// for a connection that is not yet authenticated.
pub const MAX_HANDSHAKE_BYTES: usize = 4 << 10;

/// The maximum number of items, such as entries or commands, in one list of a message. An empty
/// entry takes two bytes on the wire but far more in memory, so the frame size limit alone is not
/// enough.
pub const MAX_ITEMS: usize = 1 << 18;

const _: () =
    assert!(MAX_HANDSHAKE_BYTES < MAX_FRAME_BYTES && MAX_FRAME_BYTES <= u32::MAX as usize);

/// A range of protocol versions (inclusive). Peers exchange their ranges in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The lowest supported version.
    pub oldest: u32,
    /// The highest supported version.
    pub newest: u32,
}

impl Versions {
    /// Returns the version to use on a connection: the highest that both ranges contain. If there
    /// is none, the connection must be rejected.
    pub fn common(self, other: Versions) -> Option<u32> {
        Some(self.newest.min(other.newest))
            .filter(|&version| version >= self.oldest.max(other.oldest))
    }
}

impl std::fmt::Display for Versions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} to {}", self.oldest, self.newest)
    }
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The first frame of a connection.
    Handshake(Handshake),
    /// The response to a handshake.
    HandshakeReply(HandshakeReply),
    /// A message between members.
    Message(PeerMessage),
    /// A request for the member list, which a server that is about to join sends instead of a
    /// handshake.
    MembersRequest {
        /// The sender's [`VERSIONS`].
        versions: Versions,
        /// Whether the sender is a running read replica that looks for a leader.
        is_read_replica: bool,
        /// The member whose data the sender has lost, if it asks for a replacement.
        lost_member: Option<NodeId>,
    },
    /// The response to a request for the member list.
    Members(Members),
    /// A sign of life, which both ends of a connection for messages send periodically.
    Keepalive,
    /// A request, which follows a handshake with [`Handshake::is_request`].
    Request(Request),
    /// The state of the member that has granted a request, or its reason for refusing.
    Response(Result<Witness, String>),
    /// A link state, or a packet of a tunnel.
    Relay(RelayFrame),
}

/// A request from a process that the receiver may be unable to connect to. By sending it, the
/// process confirms that it has accepted the receiver's hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Asks whether a claim would be granted, and changes nothing.
    Inquire = 1,
    /// Asks the receiver to record this process in place of the member's former process.
    Claim = 2,
    /// Asks the receiver to send its messages on this connection.
    Reverse = 3,
}

/// The member list of a cluster, sent to a server that is about to join it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The members of the cluster.
    pub members: Vec<MemberAddress>,
    /// The cluster's history. Until the sender knows its id, `members` is empty.
    pub history: History,
    /// Whether the sender knows a leader, or awaits one in a transfer.
    pub has_leader: bool,
}

/// The id, name and peer URLs of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// The id of the member.
    pub id: NodeId,
    /// The name of the member; empty until the member has started.
    pub name: String,
    /// The advertised peer URLs of the member.
    pub peer_urls: Vec<String>,
}

/// The first frame of a connection, which identifies the sender and the member that it wants to
/// reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handshake {
    /// The sender's [`VERSIONS`].
    pub versions: Versions,
    /// The sender's identity, and the information that it has stored about the member that it wants
    /// to reach.
    pub hello: Hello,
    /// The class of messages that the connection carries.
    pub lane: Lane,
    /// The peer URLs of the sender, in case the receiver does not know them.
    pub peer_urls: Vec<String>,
    /// Whether a [`Request`] may follow, instead of messages.
    pub is_request: bool,
}

/// The class of messages that a connection carries. Each lane has its own connection to a peer, so
/// that large messages cannot delay urgent ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Heartbeats, votes and all other messages that must not be delayed.
    Urgent,
    /// Entries, snapshots, forwarded writes.
    Bulk,
}

impl Lane {
    /// Returns the class of connection, urgent or bulk, on which `message` is sent.
    pub fn from_message(message: &PeerMessage) -> Self {
        if message.is_bulk() { Self::Bulk } else { Self::Urgent }
    }
}

/// The response to a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandshakeReply {
    /// The responding member's [`VERSIONS`].
    pub versions: Versions,
    /// The responding member's identity, and the information that it has stored about the
    /// connecting member. `None` if the two have no common protocol version, or belong to different
    /// clusters.
    pub hello: Option<Hello>,
    /// The reason for rejecting the connection, for logging. `None` if the connection is accepted.
    pub refusal: Option<String>,
}

#[cfg(test)]
mod tests;
