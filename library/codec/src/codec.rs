//! The trait that converts commands to and from bytes.

use std::io;

use bytes::Bytes;

use super::shape::Shape;

/// A value that can be stored in the log.
///
/// With the feature `serde`, every type with `Serialize` and `Deserialize` implements this trait,
/// as MessagePack with the names of fields and variants. For the changes that a later release may
/// make to such a type, see `StateMachine::FEATURE_LEVEL`.
pub trait Codec: Sized {
    /// Appends the encoding of the value to `out`. For a serde type, this fails if the encoding
    /// cannot be decoded, or would be decoded with another structure.
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()>;

    /// Decodes a value that fills all of `bytes`. The bytes may come from the network, so malformed
    /// input must cause an error, not a panic.
    fn decode(bytes: &Bytes) -> io::Result<Self>;

    /// Appends the bytes from which the fingerprint of a command is computed. A command with a
    /// session or an idempotency key counts as a retry only if these bytes are the same, in every
    /// process and release. They are never decoded.
    ///
    /// The default is [`encode`](Self::encode), so override it if a release encodes the same
    /// command in another way. For a serde type, the bytes have no field whose value is its
    /// default, and the entries of maps and hash sets are sorted.
    fn encode_canonical(&self, out: &mut Vec<u8>) -> io::Result<()> {
        self.encode(out)
    }

    /// Decodes a value like [`decode`](Self::decode), given the feature level of the release that
    /// reads it.
    #[doc(hidden)]
    fn decode_in_release(bytes: &Bytes, _release: u8) -> io::Result<Self> {
        Self::decode(bytes)
    }

    /// Decodes a command's output that a client session has stored for retries, possibly under
    /// another release. An output does not affect the state, so unknown fields may be ignored.
    #[doc(hidden)]
    fn decode_output(bytes: &Bytes) -> io::Result<Self> {
        Self::decode(bytes)
    }

    /// Returns an encoded value as text for an operator, without control characters.
    #[doc(hidden)]
    fn describe(bytes: &[u8]) -> String {
        bytes.escape_ascii().to_string()
    }

    /// The schema that this type can decode, if known.
    #[doc(hidden)]
    fn shape() -> Shape {
        Shape::default()
    }

    /// Re-encodes a value for an older release, whose version of the type is described by `older`.
    /// An error names the path of the part that the older release cannot read.
    ///
    /// `declared_by` is the feature level of this release if the state machine has declared the
    /// command's level with `command_level`, and otherwise `None`. Only in the first case may the
    /// value contain a type whose fields serde does not reveal (an opaque type).
    #[doc(hidden)]
    fn restrict(bytes: &Bytes, _older: &Shape, _declared_by: Option<u8>) -> io::Result<Bytes> {
        Ok(bytes.clone())
    }
}
