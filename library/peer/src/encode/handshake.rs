//! Encodes the handshake and its reply, the first frames of a connection.

use bytes::BytesMut;
use tenure_raft::NodeId;
use tenure_replica::identity::{Hello, History, HistoryId, Incarnation, Pin, Witness};

use super::{entry_id, put_frame};
use crate::{Handshake, HandshakeReply, Lane, MAX_HANDSHAKE_BYTES, Request, pb};

/// The maximum size of the peer URLs in a handshake, and of the rejection reason in its reply.
const MAX_TEXT_BYTES: usize = MAX_HANDSHAKE_BYTES / 2;

/// Appends a handshake, the first frame of a connection, to `out`. Peer URLs that do not fit into
/// half of [`MAX_HANDSHAKE_BYTES`] are omitted.
pub fn encode_handshake(handshake: &Handshake, out: &mut BytesMut) {
    let lane = match handshake.lane {
        Lane::Urgent => pb::Lane::Urgent,
        Lane::Bulk => pb::Lane::Bulk,
    };
    let handshake = pb::Handshake {
        oldest_version: handshake.versions.oldest,
        newest_version: handshake.versions.newest,
        lane: lane.into(),
        peer_urls: short_addresses(&handshake.peer_urls),
        hello: Some(hello(&handshake.hello)),
        is_request: handshake.is_request,
    };
    let result = put_frame(pb::frame::Body::Handshake(handshake), MAX_HANDSHAKE_BYTES, out);
    assert!(result.is_ok(), "the addresses were cut to fit");
}

/// Appends the response to a handshake to `out`. A rejection reason that is too long is truncated.
pub fn encode_handshake_reply(reply: &HandshakeReply, out: &mut BytesMut) {
    let refusal =
        reply.refusal.as_ref().map(|why| why[..why.floor_char_boundary(MAX_TEXT_BYTES)].to_owned());
    let reply = pb::HandshakeReply {
        hello: reply.hello.as_ref().map(hello),
        refusal,
        oldest_version: reply.versions.oldest,
        newest_version: reply.versions.newest,
    };
    let result = put_frame(pb::frame::Body::HandshakeReply(reply), MAX_HANDSHAKE_BYTES, out);
    assert!(result.is_ok(), "the reason was cut to fit");
}

/// Appends a keepalive to `out`.
pub fn encode_keepalive(out: &mut BytesMut) {
    let body = pb::frame::Body::Keepalive(pb::Keepalive {});
    put_frame(body, MAX_HANDSHAKE_BYTES, out).expect("it is short");
}

/// Appends a request to `out`.
pub fn encode_request(request: Request, out: &mut BytesMut) {
    let body = pb::frame::Body::Request(pb::Request { kind: request as u32 });
    put_frame(body, MAX_HANDSHAKE_BYTES, out).expect("it is short");
}

/// Appends the response to a request to `out`. A response that would exceed
/// [`MAX_HANDSHAKE_BYTES`] is replaced by a refusal.
pub fn encode_response(response: &Result<Witness, String>, out: &mut BytesMut) {
    let response = match response {
        Ok(Witness { term, last, voters }) => pb::Response {
            refusal: None,
            term: term.0,
            last: entry_id(*last),
            voters: voters.iter().map(|id| id.as_u64()).collect(),
        },
        Err(why) => pb::Response { refusal: Some(why.clone()), ..pb::Response::default() },
    };
    if let Err(error) = put_frame(pb::frame::Body::Response(response), MAX_HANDSHAKE_BYTES, out) {
        encode_response(&Err(error.to_string()), out);
    }
}

fn hello(hello: &Hello) -> pb::Hello {
    let incarnation = |Incarnation { number, id }| pb::Incarnation { number, id };
    let pin = |pin: Pin| pb::Pin {
        directory_id: pin.directory_id,
        incarnation: pin.incarnation.map(incarnation),
        term: pin.acknowledged.term.0,
        index: pin.acknowledged.index.0,
        committed: entry_id(pin.committed),
    };
    pb::Hello {
        cluster_id: hello.cluster_id,
        from: hello.from.as_u64(),
        directory_id: hello.directory_id,
        incarnation: Some(incarnation(hello.incarnation)),
        state_machine: hello.state_machine.clone(),
        history: Some(history(&hello.history)),
        to: hello.to.as_u64(),
        pin: hello.pin.map(pin),
        is_read_replica: hello.is_read_replica,
        is_removed: hello.is_removed,
    }
}

pub(super) fn history(history: &History) -> pb::History {
    let (kind, initial_hash) = history.initial_state.to_parts();
    pb::History {
        id: HistoryId::bits(history.id),
        initial_state: kind.into(),
        initial_hash,
        forced_by: history.forced_by.map_or(0, NodeId::as_u64),
        replaced: history.replaced.iter().map(|id| id.0.get()).collect(),
        recovery: history.recovery,
    }
}

/// Returns the longest prefix of `urls` that is certain to fit into a handshake.
fn short_addresses(urls: &[String]) -> Vec<String> {
    let mut left = MAX_TEXT_BYTES;
    let fits = |url: &&String| {
        // Four bytes are for the key and the length of the protobuf field.
        let rest = left.checked_sub(url.len() + 4);
        left = rest.unwrap_or(0);
        rest.is_some()
    };
    urls.iter().take_while(fits).cloned().collect()
}
