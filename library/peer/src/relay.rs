//! The frames with which a member relays between two peers that cannot reach each other.
//!
//! The two peers run an ordinary connection, with its own TLS and handshake, inside a *tunnel*: a
//! byte stream whose packets travel on their connections with the relay.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_raft::NodeId;

/// The maximum number of peers in a [`LinkState`].
pub const MAX_LINKS: usize = 256;
/// The maximum size of the data in one [`Packet`], in bytes.
pub const MAX_PACKET_BYTES: usize = 64 << 10;
/// The maximum number of bytes that an end of a tunnel may send beyond the last
/// [`PacketBody::Consumed`] that it has received.
pub const TUNNEL_WINDOW_BYTES: usize = 2 << 20;

/// A frame for the transport itself, which travels between the messages of a direct connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RelayFrame {
    /// The sender's working links. It is sent on a new connection, and after each change.
    LinkState(LinkState),
    /// A packet on its way to or from a relay.
    Packet(Packet),
}

/// The direct links that work for a member, on one lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkState {
    /// Whether the receiver's frames arrive at the sender.
    pub hears_receiver: bool,
    /// The peers with which the sender has a link that works in both directions.
    pub linked: BTreeSet<NodeId>,
}

/// A packet of a tunnel. The relay forwards it unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The end of the tunnel that has sent the packet.
    pub from: NodeId,
    /// The other end.
    pub to: NodeId,
    /// The random id of the tunnel.
    pub tunnel: u64,
    /// The content.
    pub body: PacketBody,
}

/// The content of a [`Packet`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PacketBody {
    /// Opens the tunnel. The first byte of the receiver's data is 1 if it expects TLS, or else 0.
    Open,
    /// The next part of the sender's byte stream.
    Data {
        /// The position of `bytes` in the stream, which reveals a lost packet.
        offset: u64,
        /// At most [`MAX_PACKET_BYTES`] bytes.
        bytes: Bytes,
    },
    /// The total number of bytes that the sender has read from the tunnel.
    Consumed(u64),
    /// Closes the tunnel in both directions.
    Close,
}
