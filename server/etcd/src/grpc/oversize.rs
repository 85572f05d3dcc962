//! Rejects oversized gRPC messages by their length prefix, before they are decoded, with etcd's
//! error text.
//!
//! A message that is short on the wire can be large in memory (an empty operation of a transaction
//! takes 2 bytes on the wire, and 150 in memory), so the limit has to be checked before decoding.
//! tonic does that, but has its own error texts.

use std::fmt::Display;

use tonic::{Code, Status};

/// The number of bytes by which a message may exceed the request limit and still be decoded. Such a
/// request is then rejected with etcd's own error instead of gRPC's.
const TRANSPORT_SLACK_BYTES: usize = 512 << 10;
/// The start of tonic's error text for an oversized message. The text continues with the message's
/// length, the string `LIMIT`, and the maximum length.
const FOUND: &str = "Error, decoded message length too large: found ";
const LIMIT: &str = " bytes, the limit is: ";

/// The start of tonic's error text for a message that is too long once decompressed. The text
/// continues with the maximum length and the string `EXCEEDED`.
const UNPACKED: &str = "Error decompressing: size limit, of ";
const EXCEEDED: &str = " bytes, exceeded while decompressing message";

/// Returns the size limit for a gRPC message, which is somewhat above the limit for a request.
pub(crate) fn max_message_bytes(max_request_bytes: usize) -> usize {
    max_request_bytes + TRANSPORT_SLACK_BYTES
}

/// Translates tonic's error for an oversized message into the error that etcd sends. Returns `None`
/// for any other status.
pub(crate) fn to_etcd_status(status: &Status) -> Option<Status> {
    let unpacked =
        status.message().strip_prefix(UNPACKED).and_then(|rest| rest.strip_suffix(EXCEEDED));
    if let Some(limit) = unpacked {
        let text = format!("grpc: received message after decompression larger than max {limit}");
        return Some(Status::resource_exhausted(text));
    }
    if status.code() != Code::OutOfRange {
        return None;
    }
    let rest = status.message().strip_prefix(FOUND)?;
    let (found, limit) = rest.strip_suffix(" bytes")?.split_once(LIMIT)?;
    Some(too_long(found, limit))
}

/// Returns the error that etcd sends for an oversized message.
fn too_long(found: impl Display, limit: impl Display) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({found} vs. {limit})"
    ))
}

/// Fails with etcd's error if a message's `length` exceeds `max_bytes`.
pub(crate) fn check(length: usize, max_bytes: usize) -> Result<(), Status> {
    if length > max_bytes { Err(too_long(length, max_bytes)) } else { Ok(()) }
}
