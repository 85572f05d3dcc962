//! Decodes link states and the packets of tunnels.

use bytes::Bytes;

use crate::decode::node_id;
use crate::pb::packet::{Body, Data};
use crate::{
    DecodeError, LinkState, MAX_LINKS, MAX_PACKET_BYTES, Packet, PacketBody, RelayFrame, pb,
};

pub(super) fn parse_link_state(state: pb::LinkState) -> Result<RelayFrame, DecodeError> {
    if state.linked.len() > MAX_LINKS {
        return Err(DecodeError::OutOfRange("the number of links"));
    }
    let linked = state.linked.into_iter().map(node_id).collect::<Result<_, _>>()?;
    Ok(RelayFrame::LinkState(LinkState { hears_receiver: state.hears_receiver, linked }))
}

pub(super) fn parse_packet(packet: pb::Packet) -> Result<RelayFrame, DecodeError> {
    let body = match packet.body.ok_or(DecodeError::Missing("the body of a packet"))? {
        Body::Open(_) => PacketBody::Open,
        Body::Data(data) if data.bytes.len() > MAX_PACKET_BYTES => {
            return Err(DecodeError::OutOfRange("the size of a packet"));
        }
        // A slice would keep the whole frame in a relay's queue, including any unknown fields.
        Body::Data(Data { offset, bytes }) => {
            PacketBody::Data { offset, bytes: Bytes::copy_from_slice(&bytes) }
        }
        Body::Consumed(bytes) => PacketBody::Consumed(bytes),
        Body::Close(_) => PacketBody::Close,
    };
    let from = node_id(packet.from)?;
    let to = node_id(packet.to)?;
    Ok(RelayFrame::Packet(Packet { from, to, tunnel: packet.tunnel, body }))
}
