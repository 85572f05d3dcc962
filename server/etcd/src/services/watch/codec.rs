//! Encodes watch responses.
//!
//! Events are encoded directly from the store's memory, and a large response is encoded chunk by
//! chunk, so that it takes little memory however many clients receive it. The bytes on the wire
//! equal those that prost would produce.

use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::mvccpb::event::EventType;
use tenure_store::watch::{EventRef, Events, WatchBody, WatchRefusal, WatchResponse};

use crate::convert::key_value;
use crate::convert::{Responder, user_error};
use crate::grpc::unary::put_prefix;

// Protobuf field numbers: `events` of `WatchResponse`, and the fields of `Event`.
const EVENTS: u32 = 11;
const TYPE: u32 = 1;
const KV: u32 = 2;
const PREV_KV: u32 = 3;
/// The approximate size of a chunk of encoded events.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

/// Appends a watch response to `out`, after gRPC's length prefix. If its events exceed
/// `CHUNK_BYTES`, or have values on disk, they are left out and returned, and the caller must
/// append them.
pub(super) fn begin(
    responder: Responder,
    response: WatchResponse,
    out: &mut Vec<u8>,
) -> Option<Events> {
    let head = head(responder, &response);
    let events =
        if let WatchBody::Events { events, .. } = response.body { Some(events) } else { None };
    let lengths = events.iter().flat_map(Events::iter_borrowed).map(event_len);
    let events_bytes: usize =
        lengths.map(|len| key_len(EVENTS) + encoded_len_varint(len as u64) + len).sum();
    // No client accepts a message of 4 GiB: it ends the stream when it sees that length.
    put_prefix((head.encoded_len() + events_bytes).min(u32::MAX as usize), out);
    head.encode(out).expect("the buffer grows");
    let events = events?;
    if events_bytes > CHUNK_BYTES || !events.is_loaded() {
        return Some(events);
    }
    out.reserve(events_bytes);
    put_events(&events, out);
    None
}

fn event_len(event: EventRef<'_>) -> usize {
    let of_type = if event.is_delete { key_len(TYPE) + 1 } else { 0 };
    of_type
        + key_value::encoded_len(KV, event.kv)
        + event.prev_kv.map_or(0, |kv| key_value::encoded_len(PREV_KV, kv))
}

/// Appends events to `out`. Their values must be in memory.
pub(super) fn put_events(events: &Events, out: &mut Vec<u8>) {
    for event in events.iter_borrowed() {
        encode_key(EVENTS, WireType::LengthDelimited, out);
        encode_varint(event_len(event) as u64, out);
        if event.is_delete {
            encode_key(TYPE, WireType::Varint, out);
            encode_varint(EventType::Delete as u64, out);
        }
        key_value::encode(KV, event.kv, out);
        if let Some(previous) = event.prev_kv {
            key_value::encode(PREV_KV, previous, out);
        }
    }
}

/// Converts a response to its protobuf message, without the events.
fn head(responder: Responder, response: &WatchResponse) -> pb::WatchResponse {
    let WatchResponse { revision, watch_id, body } = response;
    // etcd omits the revision if the requested one was compacted.
    let header = Some(responder.header(revision.unwrap_or(0)));
    let response =
        pb::WatchResponse { header, watch_id: *watch_id, ..pb::WatchResponse::default() };
    match body {
        WatchBody::Created => pb::WatchResponse { created: true, ..response },
        WatchBody::Refused(why) => {
            let cancel_reason = reason(*why);
            pb::WatchResponse { created: true, canceled: true, cancel_reason, ..response }
        }
        WatchBody::Canceled => pb::WatchResponse { canceled: true, ..response },
        WatchBody::Compacted { compact_revision } => {
            pb::WatchResponse { canceled: true, compact_revision: *compact_revision, ..response }
        }
        WatchBody::Events { is_fragment, .. } => {
            pb::WatchResponse { fragment: *is_fragment, ..response }
        }
        WatchBody::Progress => response,
    }
}

/// Returns etcd's `cancel_reason` for a rejected watch. Clients match on the exact text.
fn reason(why: WatchRefusal) -> String {
    let text = match why {
        WatchRefusal::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
        WatchRefusal::EmptyRange => "mvcc: watcher range is empty",
        WatchRefusal::NegativeStart => "etcdserver: mvcc: required revision has been compacted",
        WatchRefusal::Denied(why) => {
            let error = user_error(why);
            return format!("rpc error: code = {:?} desc = {error}", error.code());
        }
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use tenure_store::watch::{StreamId, WatchBounds, WatchRequest, Watches};
    use tenure_store::{Command, PutRequest, Store};

    use super::*;

    #[test]
    fn a_response_is_encoded_as_prost_would() {
        let mut store = Store::new();
        let mut watches = Watches::new(WatchBounds::default(), store.changes());
        watches.open(StreamId(1));
        for prev_kv in [false, true] {
            let request = WatchRequest { key: "key".into(), prev_kv, ..WatchRequest::default() };
            watches.create(StreamId(1), &request);
            watches.next_response(StreamId(1)).expect("it is created");
        }
        for (index, value) in [(1, "one".to_owned()), (2, "two".repeat(CHUNK_BYTES))] {
            let put =
                PutRequest { key: "key".into(), value: value.into(), ..PutRequest::default() };
            let _ = store.apply(index, &Command::put(put));
        }
        watches.on_applied(store.changes());
        let responder = Responder { cluster_id: 1, member_id: 2, raft_term: 3 };
        for watch_id in [0, 1] {
            let response = watches.next_response(StreamId(1)).expect("there are changes");
            let mut bytes = Vec::new();
            let mut rest = begin(responder, response, &mut bytes);
            while let Some(mut events) = rest {
                rest = events.split_off(CHUNK_BYTES);
                put_events(&events, &mut bytes);
            }
            let bytes = bytes.split_off(crate::grpc::request_body::PREFIX_BYTES);
            let read = pb::WatchResponse::decode(&bytes[..]).expect("it is a response");
            assert_eq!(read.encode_to_vec(), bytes);
            assert_eq!((read.watch_id, read.events.len()), (watch_id, 2));
            let previous = read.events[1].prev_kv.as_ref().map(|pair| pair.value.clone());
            assert_eq!(previous, (watch_id == 1).then(|| "one".into()));
            assert_eq!(read.header, Some(responder.header(3)));
        }
    }
}
