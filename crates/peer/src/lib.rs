//! The wire protocol between members.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod decode;
mod encode;
mod frame;
mod pb;

pub use decode::{DecodeError, decode_frame};
pub use encode::{
    encode_frame, encode_handshake, encode_handshake_reply, encode_members, encode_members_request,
};
pub use frame::{FrameDecoder, FrameTooLarge};
pub use tenure_replica::data_dir::peer_identities::Incarnation;

use tenure_raft::NodeId;
use tenure_replica::PeerMessage;

/// The version of this protocol. Members with different versions refuse each other.
pub const PROTOCOL_VERSION: u32 = 1;

/// The largest message. The configured maximum size of a command must leave space for its frame.
pub const MAX_FRAME_BYTES: usize = 64 << 20;

/// The largest handshake, or answer to one: before a connection is authenticated, it cannot use more memory.
pub const MAX_HANDSHAKE_BYTES: usize = 4 << 10;

/// The maximum number of entries, or commands, in one message. Empty entries have two bytes on the wire but far more in
/// memory, so their number is limited in addition to the frame's size.
pub const MAX_ITEMS: usize = 1 << 18;

const _: () = assert!(MAX_HANDSHAKE_BYTES < MAX_FRAME_BYTES && MAX_FRAME_BYTES <= u32::MAX as usize);

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The first one on a connection.
    Handshake(Handshake),
    /// The response to it.
    HandshakeReply(HandshakeReply),
    /// Everything after the handshake.
    Message(PeerMessage),
    /// Instead of a handshake: a server that is about to join requests the list of members.
    MembersRequest {
        /// [`PROTOCOL_VERSION`] of the sender.
        protocol_version: u32,
    },
    /// The response to it.
    Members(Members),
}

/// The members of a cluster, to a server that is about to join it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The cluster.
    pub cluster_id: u64,
    /// Its members.
    pub members: Vec<MemberAddress>,
    /// As in the [`Handshake`]; the server that joins takes it over.
    pub initial_state: u64,
}

/// The addresses of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// Its id.
    pub id: NodeId,
    /// Its name, once it has started.
    pub name: String,
    /// The addresses for other members.
    pub peer_urls: Vec<String>,
}

/// Identifies both sides of a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handshake {
    /// [`PROTOCOL_VERSION`] of the sender.
    pub protocol_version: u32,
    /// The cluster that the sender belongs to.
    pub cluster_id: u64,
    /// The sender.
    pub from: NodeId,
    /// The member that the sender wants to reach.
    pub to: NodeId,
    /// The random id of the sender's data directory.
    pub directory_id: u64,
    /// The purpose of the connection.
    pub lane: Lane,
    /// The addresses of the sender, in case the receiver does not know them.
    pub peer_urls: Vec<String>,
    /// The sender's current start.
    pub incarnation: Incarnation,
    /// The data directory that the sender knows the receiver with, if any.
    pub known_directory_id: Option<u64>,
    /// See [`Introduction::initial_state`](tenure_replica::bootstrap::Introduction::initial_state).
    pub initial_state: Option<u64>,
    /// [`StateMachine::name`](tenure_replica::StateMachine::name).
    pub state_machine: String,
    /// See [`Replica::history_id`](tenure_replica::Replica::history_id).
    pub history_id: Option<u64>,
}

/// The purpose of a connection, so that large messages cannot delay the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Heartbeats, votes and everything else that must not wait.
    Urgent,
    /// Entries, snapshots, forwarded writes.
    Bulk,
}

impl Lane {
    /// The lane of a message.
    pub fn of(message: &PeerMessage) -> Self {
        if message.is_bulk() { Self::Bulk } else { Self::Urgent }
    }
}

/// The response to a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeReply {
    /// The connection may be used.
    Accepted {
        /// The random id of the answering member's data directory.
        directory_id: u64,
        /// Its current start.
        incarnation: Incarnation,
    },
    /// The connection is closed after this.
    Refused {
        /// The reason, for the program.
        reason: HandshakeRefusal,
        /// The reason, for the log of the side that was refused.
        detail: String,
    },
}

/// Why a member refuses a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HandshakeRefusal {
    /// The versions of the protocol differ.
    ProtocolVersion,
    /// The sender belongs to another cluster.
    Cluster,
    /// The sender wanted to reach another member.
    Member,
    /// The sender's data directory is not the one that is pinned for this member id.
    Directory,
    /// The sender was removed from the cluster.
    Removed,
    /// The sender's data directory was restored from an older copy.
    RolledBack,
    /// As [`Self::Directory`], but the receiver may be the one that is out of date.
    DirectoryDisputed,
    /// The two were founded with different states.
    InitialState,
    /// The two run different state machines.
    StateMachine,
}

#[cfg(test)]
mod tests;
