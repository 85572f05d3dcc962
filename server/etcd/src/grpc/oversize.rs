//! Messages that are too long for gRPC: refused by their length, before anything is decoded, with
//! etcd's text.
//!
//! A message that is short on the wire can be long in memory (an empty operation of a transaction
//! takes two bytes there, and a hundred and fifty here), so the limit has to be checked before
//! decoding. The library does that, but it has its own error texts.

use std::fmt::Display;

use tonic::{Code, Status};

/// Messages that exceed the request limit by up to this much are still decoded, and refused with
/// etcd's own error.
const TRANSPORT_SLACK_BYTES: usize = 512 << 10;
/// The beginning and the continuation of the library's error for a message that is too long.
const FOUND: &str = "Error, decoded message length too large: found ";
const LIMIT: &str = " bytes, the limit is: ";

/// The beginning of the library's error for a message that becomes too long when it is
/// decompressed.
const UNPACKED: &str = "Error decompressing: size limit, of ";
const EXCEEDED: &str = " bytes, exceeded while decompressing message";

/// The longest message that gRPC accepts.
pub(crate) fn max_message_bytes(max_request_bytes: usize) -> usize {
    max_request_bytes + TRANSPORT_SLACK_BYTES
}

/// etcd's error in place of the library's error for a message that is too long.
pub(crate) fn in_etcds_words(status: &Status) -> Option<Status> {
    let unpacked =
        status.message().strip_prefix(UNPACKED).and_then(|rest| rest.strip_suffix(EXCEEDED));
    if let Some(limit) = unpacked {
        let text = format!("grpc: received message after decompression larger than max {limit}");
        return Some(Status::resource_exhausted(text));
    }
    let rest =
        status.message().strip_prefix(FOUND).filter(|_| status.code() == Code::OutOfRange)?;
    let (found, limit) = rest.strip_suffix(" bytes")?.split_once(LIMIT)?;
    Some(too_long(found, limit))
}

/// etcd's error for a message that is too long.
fn too_long(found: impl Display, limit: impl Display) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({found} vs. {limit})"
    ))
}

/// Refuses a message of more than `max_bytes`.
pub(crate) fn check(length: usize, max_bytes: usize) -> Result<(), Status> {
    if length > max_bytes { Err(too_long(length, max_bytes)) } else { Ok(()) }
}
