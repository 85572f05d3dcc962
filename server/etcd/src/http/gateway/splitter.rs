//! Splits the response messages of a call into parts that are converted to JSON one at a time, so
//! that a message of any size takes bounded memory.
//!
//! A small message is one part. In a large message, each part is one field, or several elements of
//! a repeated field; a field that is itself a large message is split recursively. The elements of a
//! repeated field must be adjacent, as all encoders write them.

use std::fmt::Write;

use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions};
use tonic::Status;

const PREFIX_BYTES: usize = 5;
/// Maximum size of the piece of a protobuf response that is converted to JSON at once. Only a piece
/// with a single field value may be larger.
const PART_BYTES: usize = 64 << 10;

/// An incremental parser that splits the protobuf messages of a response into parts, which are
/// converted to JSON one at a time to bound the memory.
pub(super) struct Splitter {
    output: MessageDescriptor,
    /// The text before and after the JSON object of each message.
    wrapper: (&'static str, &'static str),
    /// The large protobuf messages, nested in one another, that have been consumed only in part,
    /// with the outermost first.
    open: Vec<Open>,
}

struct Open {
    descriptor: MessageDescriptor,
    left_bytes: usize,
    /// The field of this protobuf message that was last written as JSON. If it is a repeated field,
    /// its JSON array is not closed yet.
    last: Option<FieldDescriptor>,
}

/// A piece of a protobuf response that can be converted to JSON on its own, with the JSON text that
/// goes before and after it.
#[derive(Default)]
pub(super) struct Part {
    before: String,
    content: Option<Content>,
    after: &'static str,
    /// The number of bytes of the protobuf response that were consumed to produce this piece.
    pub(super) source_bytes: usize,
}

struct Content {
    descriptor: MessageDescriptor,
    encoded: Bytes,
    /// If set, only this field's value is converted to JSON; otherwise the whole message is.
    field: Option<FieldDescriptor>,
}

impl Splitter {
    /// Creates a splitter for messages of the type `output`. In a stream, each message becomes a
    /// line of the form `{"result":…}`.
    pub(super) fn new(output: MessageDescriptor, is_stream: bool) -> Splitter {
        Splitter {
            output,
            wrapper: if is_stream { ("{\"result\":", "}\n") } else { ("", "") },
            open: Vec::new(),
        }
    }

    /// Whether the splitter is in the middle of a large message: it has returned some pieces of the
    /// message, but not all.
    pub(super) fn is_within_message(&self) -> bool {
        !self.open.is_empty()
    }

    /// Removes from the front of `data` the next piece of the protobuf response that can be
    /// converted to JSON on its own. Returns `None` if more data is needed.
    pub(super) fn next(&mut self, data: &mut BytesMut) -> Option<Part> {
        let before_bytes = data.len();
        let part = match self.open.last() {
            None => self.begin(data)?,
            Some(open) if open.left_bytes == 0 => self.close(),
            Some(_) => self.field(data)?,
        };
        Some(Part { source_bytes: before_bytes - data.len(), ..part })
    }

    fn begin(&mut self, data: &mut BytesMut) -> Option<Part> {
        let (&[_, length @ ..], rest) = data.split_first_chunk::<PREFIX_BYTES>()?;
        let length = u32::from_be_bytes(length) as usize;
        let descriptor = self.output.clone();
        let (before, after) = self.wrapper;
        if length > PART_BYTES {
            data.advance(PREFIX_BYTES);
            self.open.push(Open { descriptor, left_bytes: length, last: None });
            return Some(Part { before: format!("{before}{{"), ..Part::default() });
        }
        rest.get(..length)?;
        let encoded = data.split_to(PREFIX_BYTES + length).split_off(PREFIX_BYTES).freeze();
        let content = Some(Content { descriptor, encoded, field: None });
        Some(Part { before: before.to_owned(), content, after, source_bytes: 0 })
    }

    fn close(&mut self) -> Part {
        let is_in_array =
            self.open.pop().and_then(|open| open.last).is_some_and(|last| last.is_list());
        let after = if self.open.is_empty() { self.wrapper.1 } else { "" };
        Part { before: if is_in_array { "]}" } else { "}" }.to_owned(), after, ..Part::default() }
    }

    fn field(&mut self, data: &mut BytesMut) -> Option<Part> {
        let open = self.open.last_mut()?;
        let available = &data[..data.len().min(open.left_bytes)];
        let first = Extent::parse(available)?;
        let field =
            open.descriptor.get_field(first.number).expect("responses have only declared fields");
        if let Kind::Message(descriptor) = field.kind()
            && first.value_bytes > PART_BYTES
        {
            let before = open.introduce(&field, first.bytes()) + "{";
            data.advance(first.header_bytes);
            self.open.push(Open { descriptor, left_bytes: first.value_bytes, last: None });
            return Some(Part { before, ..Part::default() });
        }
        let mut length = available.get(..first.bytes())?.len();
        while let Some(next) = Extent::parse(&available[length..])
            && next.number == first.number
            && length + next.bytes() <= PART_BYTES.min(available.len())
        {
            length += next.bytes();
        }
        let before = open.introduce(&field, length);
        let encoded = data.split_to(length).freeze();
        let content =
            Some(Content { descriptor: open.descriptor.clone(), encoded, field: Some(field) });
        Some(Part { before, content, ..Part::default() })
    }
}

impl Open {
    /// Consumes `bytes` bytes of this message for a value of `field`, and returns the JSON text
    /// that precedes the value: a separator, and the name if a new field begins.
    fn introduce(&mut self, field: &FieldDescriptor, bytes: usize) -> String {
        self.left_bytes -= bytes;
        let mut text = match self.last.replace(field.clone()) {
            Some(last) if last == *field => return ",".to_owned(),
            Some(last) => if last.is_list() { "]," } else { "," }.to_owned(),
            None => String::new(),
        };
        let _ = write!(text, "\"{}\":{}", field.name(), if field.is_list() { "[" } else { "" });
        text
    }
}

/// The field number and the size of an encoded protobuf field.
struct Extent {
    number: u32,
    header_bytes: usize,
    value_bytes: usize,
}

impl Extent {
    /// Parses the header of the first field in `data`. Returns `None` if `data` is too short to
    /// determine the field's size.
    fn parse(data: &[u8]) -> Option<Extent> {
        let mut rest = data;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let value_bytes = match wire_type {
            WireType::LengthDelimited => decode_varint(&mut rest).ok()? as usize,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            _ => rest.iter().position(|byte| byte & 0x80 == 0)? + 1,
        };
        Some(Extent { number, header_bytes: data.len() - rest.len(), value_bytes })
    }

    fn bytes(&self) -> usize {
        self.header_bytes + self.value_bytes
    }
}

impl Part {
    /// Converts this piece of a protobuf response to JSON text.
    pub(super) fn render(self) -> Result<Vec<u8>, Status> {
        let mut text = self.before.into_bytes();
        if let Some(Content { descriptor, encoded, field }) = self.content {
            let message = DynamicMessage::decode(descriptor, encoded);
            let message = message.map_err(|error| Status::internal(error.to_string()))?;
            let start = text.len();
            let options = SerializeOptions::new().use_proto_field_name(true);
            message
                .serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options)
                .map_err(|error| Status::internal(error.to_string()))?;
            if let Some(field) = field {
                // Extract the value from `{"name":value}` or `{"name":[values]}`. A field with its
                // default value is omitted from the object, and becomes `null`.
                let brackets = usize::from(field.is_list());
                if text.len() == start + "{}".len() {
                    text.splice(start.., *b"null");
                } else {
                    text.truncate(text.len() - 1 - brackets);
                    text.drain(start..start + "{\"\":".len() + field.name().len() + brackets);
                }
            }
        }
        text.extend_from_slice(self.after.as_bytes());
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tenure_api::pb::etcdserverpb::response_op::Response;
    use tenure_api::pb::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp, TxnResponse};
    use tenure_api::pb::mvccpb::KeyValue;

    use super::*;
    use crate::grpc::compat::DESCRIPTORS;

    #[test]
    fn the_parts_add_up_to_the_json_of_the_whole_message() {
        let header = Some(ResponseHeader { revision: 300, ..ResponseHeader::default() });
        let range = |count: i64, value_bytes| {
            let pair = |version| KeyValue {
                key: "k".into(),
                value: vec![7; value_bytes].into(),
                version,
                ..KeyValue::default()
            };
            let range =
                RangeResponse { header, kvs: (0..count).map(pair).collect(), more: true, count };
            ResponseOp { response: Some(Response::ResponseRange(range)) }
        };
        let responses = vec![
            range(0, 0),
            range(5_000, 20),
            range(1, 1),
            range(3, 100_000),
            ResponseOp::default(),
        ];
        let encoded =
            Bytes::from(TxnResponse { header, succeeded: true, responses }.encode_to_vec());
        let descriptor =
            DESCRIPTORS.get_message_by_name("etcdserverpb.TxnResponse").expect("a message");
        let content =
            Some(Content { descriptor: descriptor.clone(), encoded: encoded.clone(), field: None });
        let whole =
            Part { before: "{\"result\":".to_owned(), content, after: "}\n", source_bytes: 0 };
        let expected = whole.render().expect("JSON").repeat(2);
        let body = [&[0][..], &(encoded.len() as u32).to_be_bytes(), &encoded].concat().repeat(2);
        for chunk_bytes in [37, 4096, body.len()] {
            let mut splitter = Splitter::new(descriptor.clone(), true);
            let mut data = BytesMut::new();
            let mut text = Vec::new();
            let mut source_bytes = 0;
            for chunk in body.chunks(chunk_bytes) {
                data.extend_from_slice(chunk);
                while let Some(part) = splitter.next(&mut data) {
                    assert!(part.source_bytes < 101_000);
                    source_bytes += part.source_bytes;
                    text.extend(part.render().expect("JSON"));
                }
            }
            assert!(text == expected && source_bytes == body.len(), "in chunks of {chunk_bytes}");
        }
    }
}
