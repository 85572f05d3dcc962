//! Commands as bytes.

use std::io;

use bytes::Bytes;

use super::schema::Shape;

/// A value that can be stored in the log.
///
/// With the feature `serde`, every type with `Serialize` and `Deserialize` has it, as MessagePack
/// with the names of fields and variants. For what a later release may change, see
/// [`StateMachine::FEATURE_LEVEL`](crate::StateMachine::FEATURE_LEVEL).
pub trait Codec: Sized {
    /// Appends the value to `out`.
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()>;

    /// Reads a value that fills all of `bytes`. They may come from the network: this must not
    /// panic.
    fn decode(bytes: &Bytes) -> io::Result<Self>;

    /// Like [`decode`](Self::decode), in a release of this feature level.
    #[doc(hidden)]
    fn decode_in_release(bytes: &Bytes, _release: u8) -> io::Result<Self> {
        Self::decode(bytes)
    }

    /// Reads an output that a session has stored, perhaps in another release. It does not affect
    /// the state, so it may ignore what it does not know.
    #[doc(hidden)]
    fn decode_output(bytes: &Bytes) -> io::Result<Self> {
        Self::decode(bytes)
    }

    /// The schema that this type can decode, if known.
    #[doc(hidden)]
    fn shape() -> Shape {
        Shape::default()
    }

    /// The same encoded value for a release with an older shape. An error names the path.
    ///
    /// Values of opaque types pass only with `declared_by`: the feature level of this release, if
    /// its state machine has declared the level of the command.
    #[doc(hidden)]
    fn restrict(bytes: &Bytes, _older: &Shape, _declared_by: Option<u8>) -> io::Result<Bytes> {
        Ok(bytes.clone())
    }
}
