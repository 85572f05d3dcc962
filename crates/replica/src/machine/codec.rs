//! Commands as bytes; and with the feature `serde`, commands and snapshots for every serializable type.

use std::io;

use bytes::Bytes;

/// A value that can be stored in the log.
///
/// With the feature `serde`, every type with `Serialize` and `Deserialize` has it, as MessagePack with the names of fields and
/// variants. Later versions may reorder them, add variants, and add fields with `#[serde(default)]`. A name that is not known is an
/// error, since ignoring it would make this member's state differ. The elements of tuples have no names, and must keep their order.
pub trait Codec: Sized {
    /// Appends the value to `out`.
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()>;

    /// Reads a value that fills all of `bytes`. They may come from the network: this must not panic.
    fn decode(bytes: &Bytes) -> io::Result<Self>;

    /// For a command, the feature level that introduced it. It is refused until the cluster has that level.
    fn feature_level(&self) -> u8 {
        1
    }

    /// Reads an output that a session has stored, perhaps in another release. It does not affect the state, so it may ignore what it does
    /// not know.
    #[doc(hidden)]
    fn decode_output(bytes: &Bytes) -> io::Result<Self> {
        Self::decode(bytes)
    }
}

#[cfg(feature = "serde")]
pub use self::with_serde::{load_with_serde, save_with_serde};

#[cfg(feature = "serde")]
mod with_serde {
    use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};

    use bytes::Bytes;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    impl<T: Serialize + DeserializeOwned> super::Codec for T {
        fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
            rmp_serde::encode::write_named(out, self).map_err(io::Error::other)
        }

        fn decode(bytes: &Bytes) -> io::Result<T> {
            // The bytes may come from the network, and must not overflow the stack.
            let mut rest = &bytes[..];
            let value = decode(&mut rest, 128)?;
            if rest.is_empty() {
                Ok(value)
            } else {
                Err(invalid::<T>(&format_args!("{} bytes are left over", rest.len())))
            }
        }

        fn decode_output(bytes: &Bytes) -> io::Result<T> {
            rmp_serde::from_slice(bytes).map_err(|error| invalid::<T>(&error))
        }
    }

    /// Writes a value in the format of [`Codec`](super::Codec), as a stream.
    ///
    /// # Errors
    ///
    /// Those of `out`, and those of the value's `Serialize`.
    pub fn save_with_serde<T: Serialize>(value: &T, out: &mut dyn Write) -> io::Result<()> {
        // Serde writes a byte or two at a time.
        let mut out = BufWriter::new(out);
        rmp_serde::encode::write_named(&mut out, value).map_err(|error| match error {
            // Its kind may say that the disk is full.
            rmp_serde::encode::Error::InvalidValueWrite(error) => error.into(),
            error => io::Error::other(error),
        })?;
        out.flush()
    }

    /// Reads what [`save_with_serde`] wrote, as a stream, up to the end of `input`.
    ///
    /// # Errors
    ///
    /// `InvalidData` if the bytes are not a `T`, have a field that it lacks, or go on after it.
    pub fn load_with_serde<T: DeserializeOwned>(input: &mut dyn Read) -> io::Result<T> {
        let mut input = BufReader::new(input);
        // Whatever could be saved must load.
        let value = decode(&mut input, u16::MAX.into())?;
        if input.fill_buf()?.is_empty() { Ok(value) } else { Err(invalid::<T>(&"bytes are left over")) }
    }

    fn decode<T: DeserializeOwned>(input: impl Read, max_depth: usize) -> io::Result<T> {
        let (mut deserializer, mut unknown) = (rmp_serde::Deserializer::new(input), None);
        deserializer.set_max_depth(max_depth);
        let value = serde_ignored::deserialize(&mut deserializer, |path| unknown = Some(path.to_string()));
        let value = value.map_err(|error| invalid::<T>(&error))?;
        unknown.map_or(Ok(value), |field| Err(invalid::<T>(&format_args!("unknown field `{field}`"))))
    }

    fn invalid<T>(why: &dyn std::fmt::Display) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("not a {}: {why}", std::any::type_name::<T>()))
    }
}

/// Implements [`StateMachine::save`](crate::StateMachine::save) and [`StateMachine::load`](crate::StateMachine::load) for a
/// machine with `Serialize` and `Deserialize`. Write it inside the `impl` block.
#[cfg(feature = "serde")]
#[macro_export]
macro_rules! serde_snapshots {
    () => {
        fn save(&self, out: &mut $crate::SnapshotWriter<'_>) -> ::std::io::Result<()> {
            $crate::save_with_serde(self, out)
        }

        fn load(&mut self, input: &mut $crate::SnapshotReader<'_>) -> ::std::io::Result<()> {
            *self = $crate::load_with_serde(input)?;
            Ok(())
        }
    };
}
