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

use tenure_raft::NodeId;
use tenure_replica::PeerMessage;
use tenure_replica::identity::{Hello, HistoryId, InitialState};

/// The versions of this protocol that this release speaks. A release that adds one keeps the newest
/// one of the release before, so that the members of a cluster can be upgraded one at a time.
pub const VERSIONS: Versions = Versions { oldest: 2, newest: 2 };

/// The largest message. The configured maximum size of a command must leave space for its frame.
pub const MAX_FRAME_BYTES: usize = 64 << 20;

/// The largest handshake, or answer to one: before a connection is authenticated, it cannot use
/// more memory.
pub const MAX_HANDSHAKE_BYTES: usize = 4 << 10;

/// The maximum number of entries, or commands, in one message. Empty entries have two bytes on the
/// wire but far more in memory, so their number is limited in addition to the frame's size.
pub const MAX_ITEMS: usize = 1 << 18;

const _: () =
    assert!(MAX_HANDSHAKE_BYTES < MAX_FRAME_BYTES && MAX_FRAME_BYTES <= u32::MAX as usize);

/// A range of protocol versions (inclusive). Peers exchange their ranges in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The lowest version.
    pub oldest: u32,
    /// The highest version.
    pub newest: u32,
}

impl Versions {
    /// The version of a connection: the highest that both sides speak. If there is none, the
    /// connection is refused.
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
    /// The response to it.
    HandshakeReply(HandshakeReply),
    /// Everything after the handshake.
    Message(PeerMessage),
    /// Instead of a handshake: a server that is about to join requests the list of members.
    MembersRequest {
        /// The sender's [`VERSIONS`].
        versions: Versions,
    },
    /// The response to it.
    Members(Members),
}

/// The member list of a cluster, sent to a server that is about to join it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The cluster.
    pub cluster_id: u64,
    /// Its members.
    pub members: Vec<MemberAddress>,
    /// The state that the cluster was bootstrapped with.
    pub initial_state: InitialState,
    /// Its history id. Without one, no members are listed.
    pub history_id: Option<HistoryId>,
}

/// The addresses of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// Its id.
    pub id: NodeId,
    /// Its name, once it has started.
    pub name: String,
    /// Its advertised peer URLs.
    pub peer_urls: Vec<String>,
}

/// Identifies both sides of a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handshake {
    /// The sender's [`VERSIONS`].
    pub versions: Versions,
    /// The sender, and what it knows of the member that it wants to reach.
    pub hello: Hello,
    /// The purpose of the connection.
    pub lane: Lane,
    /// The addresses of the sender, in case the receiver does not know them.
    pub peer_urls: Vec<String>,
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
pub struct HandshakeReply {
    /// The responding member's [`VERSIONS`].
    pub versions: Versions,
    /// The responding member, and what it knows of the other. None if the two have no common
    /// protocol version, or different clusters.
    pub hello: Option<Hello>,
    /// Why the connection is closed after this, for the log. None if it may be used.
    pub refusal: Option<String>,
}

#[cfg(test)]
mod tests;
