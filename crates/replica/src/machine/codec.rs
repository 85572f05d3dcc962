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
}

#[cfg(feature = "serde")]
pub use self::with_serde::{load_with_serde, save_with_serde};

#[cfg(feature = "serde")]
mod with_serde {
    use std::io::{self, Read, Write};

    use bytes::Bytes;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    impl<T: Serialize + DeserializeOwned> super::Codec for T {
        fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
            rmp_serde::encode::write_named(out, self).map_err(io::Error::other)
        }

        fn decode(bytes: &Bytes) -> io::Result<T> {
            // The bytes may come from the network, and must not overflow the stack.
            decode(bytes, 128)
        }
    }

    /// Writes a value in the format of [`Codec`](super::Codec).
    pub fn save_with_serde<T: Serialize>(value: &T, out: &mut dyn Write) -> io::Result<()> {
        // Not directly: the library would hide the kind of an I/O error, such as a full disk.
        out.write_all(&rmp_serde::to_vec_named(value).map_err(io::Error::other)?)
    }

    /// Reads what [`save_with_serde`] wrote, up to the end of `input`.
    pub fn load_with_serde<T: DeserializeOwned>(input: &mut dyn Read) -> io::Result<T> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        // Whatever could be saved must load.
        decode(&bytes, u16::MAX.into())
    }

    fn decode<T: DeserializeOwned>(mut bytes: &[u8], max_depth: usize) -> io::Result<T> {
        let invalid = |why: &dyn std::fmt::Display| {
            io::Error::new(io::ErrorKind::InvalidData, format!("not a {}: {why}", std::any::type_name::<T>()))
        };
        let (mut deserializer, mut unknown) = (rmp_serde::Deserializer::new(&mut bytes), None);
        deserializer.set_max_depth(max_depth);
        let value = serde_ignored::deserialize(&mut deserializer, |path| unknown = Some(path.to_string()));
        match (value.map_err(|error| invalid(&error))?, unknown, bytes.len()) {
            (value, None, 0) => Ok(value),
            (_, Some(field), _) => Err(invalid(&format_args!("unknown field `{field}`"))),
            (_, None, count) => Err(invalid(&format_args!("{count} bytes are left over"))),
        }
    }
}

/// Implements [`StateMachine::save`](crate::StateMachine::save) and [`StateMachine::load`](crate::StateMachine::load) for a
/// machine with `Serialize` and `Deserialize`. Write it inside the `impl` block.
#[cfg(feature = "serde")]
#[macro_export]
macro_rules! serde_snapshots {
    () => {
        fn save(&self, out: &mut dyn ::std::io::Write) -> ::std::io::Result<()> {
            $crate::save_with_serde(self, out)
        }

        fn load(&mut self, input: &mut dyn ::std::io::Read) -> ::std::io::Result<()> {
            *self = $crate::load_with_serde(input)?;
            Ok(())
        }
    };
}
