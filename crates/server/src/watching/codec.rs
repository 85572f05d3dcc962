//! How the responses of watches are sent.
//!
//! An event is encoded by the first stream that sends it; the others copy its bytes. The rest of a response is an ordinary
//! message. On the wire nothing differs from one that prost has encoded whole.

use bytes::{BufMut, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::mvccpb;
use tenure_store::watch::{WatchBody, WatchEvent, WatchRefusal, WatchResponse};
use tonic::Status;
use tonic::codec::{Codec, EncodeBuf, Encoder};
use tonic_prost::{ProstCodec, ProstDecoder};

use crate::etcd::{Responder, key_value, user_error};

/// The number of the field `events` in a response.
const EVENTS: u32 = 11;

/// Requests as prost reads them, and responses as they are here.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct WatchCodec;

/// A response, and who sends it.
pub(crate) type Sent = (Responder, WatchResponse);

impl Codec for WatchCodec {
    type Encode = Sent;
    type Decode = pb::WatchRequest;
    type Encoder = WatchCodec;
    type Decoder = ProstDecoder<pb::WatchRequest>;

    fn encoder(&mut self) -> WatchCodec {
        WatchCodec
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<pb::WatchResponse, pb::WatchRequest>::default().decoder()
    }
}

impl Encoder for WatchCodec {
    type Item = Sent;
    type Error = Status;

    fn encode(&mut self, (responder, response): Sent, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        encode(responder, &response, out);
        Ok(())
    }
}

fn encode(responder: Responder, response: &WatchResponse, out: &mut impl BufMut) {
    let head = head(responder, response);
    head.encode(out).expect("the buffer grows");
    if let WatchBody::Events { events, .. } = &response.body {
        for event in events {
            let event = event.encoded(encode_event);
            encode_key(EVENTS, WireType::LengthDelimited, out);
            encode_varint(event.len() as u64, out);
            out.put_slice(event);
        }
    }
}

/// The response in etcd's form, without its events.
fn head(responder: Responder, response: &WatchResponse) -> pb::WatchResponse {
    let WatchResponse { revision, watch_id, body } = response;
    // etcd omits the revision if the requested one was compacted.
    let header = Some(responder.header(revision.unwrap_or(0)));
    let response = pb::WatchResponse { header, watch_id: *watch_id, ..pb::WatchResponse::default() };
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
        WatchBody::Events { is_fragment, .. } => pb::WatchResponse { fragment: *is_fragment, ..response },
        WatchBody::Progress => response,
    }
}

fn encode_event(event: &WatchEvent) -> Bytes {
    let WatchEvent { kv, is_delete, prev_kv } = event;
    let kind = if *is_delete { mvccpb::event::EventType::Delete } else { mvccpb::event::EventType::Put };
    let (kv, prev_kv) = (Some(key_value(kv.clone())), prev_kv.clone().map(key_value));
    mvccpb::Event { r#type: kind.into(), kv, prev_kv }.encode_to_vec().into()
}

/// etcd's text, which clients compare.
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
        for (index, value) in [(1, "one"), (2, "two")] {
            let put = PutRequest { key: "key".into(), value: value.into(), ..PutRequest::default() };
            let _ = store.apply(index, &Command::put(put));
        }
        watches.on_applied(store.changes());
        let responder = Responder { cluster_id: 1, member_id: 2, raft_term: 3 };
        for watch_id in [0, 1] {
            let response = watches.next_response(StreamId(1)).expect("there are changes");
            let mut bytes = Vec::new();
            encode(responder, &response, &mut bytes);
            let read = pb::WatchResponse::decode(&bytes[..]).expect("it is a response");
            assert_eq!(read.encode_to_vec(), bytes);
            assert_eq!((read.watch_id, read.events.len()), (watch_id, 2));
            let previous = read.events[1].prev_kv.as_ref().map(|pair| pair.value.clone());
            assert_eq!(previous, (watch_id == 1).then(|| "one".into()));
            assert_eq!(read.header, Some(responder.header(3)));
        }
    }
}
