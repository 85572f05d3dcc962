//! Encodes link states and the packets of tunnels.

use bytes::BytesMut;

use super::put_frame;
use crate::{LinkState, MAX_FRAME_BYTES, Packet, PacketBody, RelayFrame, pb};

/// Appends a link state or a packet to `out`.
///
/// # Panics
///
/// If the frame exceeds [`MAX_FRAME_BYTES`], which no valid link state or packet does.
pub fn encode_relay_frame(frame: RelayFrame, out: &mut BytesMut) {
    let body = match frame {
        RelayFrame::LinkState(LinkState { hears_receiver, linked }) => {
            let linked = linked.iter().map(|id| id.as_u64()).collect();
            pb::frame::Body::LinkState(pb::LinkState { hears_receiver, linked })
        }
        RelayFrame::Packet(Packet { from, to, tunnel, body }) => {
            pb::frame::Body::Packet(pb::Packet {
                from: from.as_u64(),
                to: to.as_u64(),
                tunnel,
                body: Some(packet_body(body)),
            })
        }
    };
    put_frame(body, MAX_FRAME_BYTES, out).expect("link states and packets are small");
}

fn packet_body(body: PacketBody) -> pb::packet::Body {
    use pb::packet::{Body, Close, Data, Open};
    match body {
        PacketBody::Open => Body::Open(Open {}),
        PacketBody::Data { offset, bytes } => Body::Data(Data { offset, bytes }),
        PacketBody::Consumed(bytes) => Body::Consumed(bytes),
        PacketBody::Close => Body::Close(Close {}),
    }
}
