//! Finds the end of a JSON object, and converts the object to a protobuf message. This file does
//! not depend on the rest of the server, so that `fuzz/` can include it.

use bytes::BufMut;
use prost::Message;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor};
use tonic::Status;

/// Converts a JSON object to an encoded message with gRPC's prefix. Empty input counts as `{}`.
pub(super) fn to_message(input: MessageDescriptor, object: &[u8]) -> Result<Vec<u8>, Status> {
    let object = if object.trim_ascii().is_empty() { b"{}" } else { object };
    let mut json = serde_json::Deserializer::from_slice(object);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(input, &mut json, &options);
    let message = message.and_then(|message| json.end().map(|()| message));
    let message =
        message.map_err(|error| Status::invalid_argument(format!("invalid JSON: {error}")))?;
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(5 + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    message.encode(&mut frame).expect("a Vec grows");
    Ok(frame)
}

/// An incremental scanner that finds the end of a JSON object in text that is still arriving.
#[derive(Default)]
pub(super) struct Scan {
    /// The number of bytes scanned so far.
    seen: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Scan {
    /// Returns the offset just after the first object in `text`, or `None` if the object is still
    /// incomplete.
    pub(super) fn object_end(&mut self, text: &[u8]) -> Option<usize> {
        while let Some(&byte) = text.get(self.seen) {
            self.seen += 1;
            if self.is_in_string {
                (self.is_in_string, self.is_escaped) =
                    (byte != b'"' || self.is_escaped, byte == b'\\' && !self.is_escaped);
                continue;
            }
            match byte {
                b'"' => self.is_in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 0 {
                        return Some(self.seen);
                    }
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_object_end_is_found_across_chunk_boundaries() {
        let text = br#" {"a":"}\"{","b":[{"c":1}]} {"d":2}"#;
        for chunk in [1, 2, 5, text.len()] {
            let mut scan = Scan::default();
            let ends =
                (chunk..=text.len()).step_by(chunk).find_map(|end| scan.object_end(&text[..end]));
            assert_eq!(ends, Some(27), "in chunks of {chunk}");
        }
        assert_eq!(Scan::default().object_end(br#"{"a":"}"#), None);
    }
}
