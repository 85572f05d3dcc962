//! Commands as bytes; and with the feature `serde`, commands and snapshots for every serializable type.

use std::io;

use bytes::Bytes;

use super::schema::Shape;

/// A value that can be stored in the log.
///
/// With the feature `serde`, every type with `Serialize` and `Deserialize` has it, as MessagePack with the names of fields and variants. For
/// what a later release may change, see [`StateMachine::FEATURE_LEVEL`](crate::StateMachine::FEATURE_LEVEL).
pub trait Codec: Sized {
    /// Appends the value to `out`.
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()>;

    /// Reads a value that fills all of `bytes`. They may come from the network: this must not panic.
    fn decode(bytes: &Bytes) -> io::Result<Self>;

    /// For a command that is encoded by hand, the feature level that introduced it or its encoding. It is refused until the cluster has that
    /// level. With serde the level follows from the types.
    fn feature_level(&self) -> u8 {
        1
    }

    /// Reads an output that a session has stored, perhaps in another release. It does not affect the state, so it may ignore what it does
    /// not know.
    #[doc(hidden)]
    fn decode_output(bytes: &Bytes) -> io::Result<Self> {
        Self::decode(bytes)
    }

    /// The schema that this type can decode, if known.
    #[doc(hidden)]
    fn shape() -> Shape {
        Shape::default()
    }

    /// The same encoded value for a release with an older shape. None if something would be lost.
    #[doc(hidden)]
    fn restrict(bytes: &Bytes, _older: &Shape) -> Option<Bytes> {
        Some(bytes.clone())
    }
}

#[cfg(feature = "serde")]
pub use self::with_serde::{load_with_serde, save_state, save_with_serde};

#[cfg(feature = "serde")]
mod with_serde {
    use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};

    use bytes::Bytes;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::machine::schema::Shape;
    use crate::machine::schema::restrict::restrict;
    use crate::machine::schema::trace::shape_of;
    use crate::machine::snapshot::SnapshotWriter;

    impl<T: Serialize + DeserializeOwned> super::Codec for T {
        fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
            rmp_serde::encode::write_named(out, self).map_err(io::Error::other)
        }

        fn decode(bytes: &Bytes) -> io::Result<T> {
            // The bytes may come from the network, and must not overflow the stack.
            let deserializer = || {
                let mut deserializer = rmp_serde::Deserializer::new(&bytes[..]);
                deserializer.set_max_depth(128);
                deserializer
            };
            let (mut input, mut unknown) = (deserializer(), None);
            let value = serde_ignored::deserialize(&mut input, |path| unknown = Some(path.to_string()));
            // The search for unknown fields fails on maps with compound keys. There the schema alone keeps them out of the log.
            let value = value.or_else(|_| {
                input = deserializer();
                T::deserialize(&mut input)
            });
            match (value.map_err(|error| invalid::<T>(&error))?, unknown, input.get_ref().len()) {
                (value, None, 0) => Ok(value),
                (_, Some(field), _) => Err(invalid::<T>(&format_args!("unknown field `{field}`"))),
                (_, None, count) => Err(invalid::<T>(&format_args!("{count} bytes are left over"))),
            }
        }

        fn decode_output(bytes: &Bytes) -> io::Result<T> {
            rmp_serde::from_slice(bytes).map_err(|error| invalid::<T>(&error))
        }

        fn shape() -> Shape {
            shape_of::<T>()
        }

        fn restrict(bytes: &Bytes, older: &Shape) -> Option<Bytes> {
            fn split<'a>(bytes: &'a [u8], older: &Shape) -> Option<(Bytes, Vec<&'a [u8]>)> {
                let (mut kept, mut dropped) = (Vec::new(), Vec::new());
                restrict(bytes, older, &mut kept, &mut |field| dropped.push(field)).ok()?;
                // A hash map has another order each time.
                dropped.sort_unstable();
                Some((kept.into(), dropped))
            }
            // Nothing is lost if the dropped fields have the values that they get when they are missing.
            let ((kept, dropped), mut again) = (split(bytes, older)?, Vec::new());
            T::decode(&kept).and_then(|value| value.encode(&mut again)).ok()?;
            (split(&again, older)?.1 == dropped).then_some(kept)
        }
    }

    /// Writes a whole state, without the fields that the cluster's feature level lacks.
    #[doc(hidden)]
    pub fn save_state<T: Serialize>(state: &T, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        let Some(older) = out.older else { return save_with_serde(state, out) };
        // The number of fields precedes them, so during an upgrade the snapshot passes through memory.
        let (bytes, level) = (rmp_serde::to_vec_named(state).map_err(io::Error::other)?, out.feature_level());
        restrict(&bytes, older, out, &mut |_| ()).map_err(|error| {
            io::Error::other(format!(
                "the state uses a field or variant that feature level {level} does not have ({error}). `apply` must behave as that release does until \
                 `context.feature_level` is higher: roll this member back"
            ))
        })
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
    /// `InvalidData` if the bytes are not a `T`, or go on after it. Fields that `T` lacks are ignored.
    pub fn load_with_serde<T: DeserializeOwned>(input: &mut dyn Read) -> io::Result<T> {
        let mut input = BufReader::new(input);
        // Whatever could be saved must load. So unknown fields are not looked for: that fails on maps with compound keys.
        let mut deserializer = rmp_serde::Deserializer::new(&mut input);
        deserializer.set_max_depth(u16::MAX.into());
        let value = T::deserialize(&mut deserializer).map_err(|error| invalid::<T>(&error))?;
        if input.fill_buf()?.is_empty() { Ok(value) } else { Err(invalid::<T>(&"bytes are left over")) }
    }

    fn invalid<T>(why: &dyn std::fmt::Display) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("not a {}: {why}", std::any::type_name::<T>()))
    }
}

/// Implements [`StateMachine::save`](crate::StateMachine::save) and [`StateMachine::load`](crate::StateMachine::load) for a
/// machine with `Serialize` and `Deserialize`. Write it inside the `impl` block.
///
/// Snapshots are streamed. During an upgrade they leave out the fields that are new, and pass through memory for that.
#[cfg(feature = "serde")]
#[macro_export]
macro_rules! serde_snapshots {
    () => {
        fn save(&self, out: &mut $crate::SnapshotWriter<'_>) -> ::std::io::Result<()> {
            $crate::save_state(self, out)
        }

        fn state_shape() -> $crate::Shape {
            <Self as $crate::Codec>::shape()
        }

        fn load(&mut self, input: &mut $crate::SnapshotReader<'_>) -> ::std::io::Result<()> {
            *self = $crate::load_with_serde(input)?;
            Ok(())
        }
    };
}
