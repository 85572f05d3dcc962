//! Commands as bytes; and with the feature `serde`, commands and snapshots for every serializable type.

use std::io;

use bytes::Bytes;

/// A value that can be stored in the log.
///
/// With the feature `serde`, every type with `Serialize` and `Deserialize` has it, in the format of the `postcard` crate. That
/// format has no field names: later versions may add variants at the end of an enum, and must leave the others as they are.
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
            save_with_serde(self, out)
        }

        fn decode(bytes: &Bytes) -> io::Result<T> {
            decode(bytes)
        }
    }

    /// Writes a value in the format of `postcard`.
    pub fn save_with_serde<T: Serialize>(value: &T, out: &mut dyn Write) -> io::Result<()> {
        postcard::to_io(value, out).map(drop).map_err(io::Error::other)
    }

    /// Reads what [`save_with_serde`] wrote, up to the end of `input`.
    pub fn load_with_serde<T: DeserializeOwned>(input: &mut dyn Read) -> io::Result<T> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        decode(&bytes)
    }

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
        let invalid = |why: &dyn std::fmt::Display| {
            io::Error::new(io::ErrorKind::InvalidData, format!("not a {}: {why}", std::any::type_name::<T>()))
        };
        match postcard::take_from_bytes(bytes) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(invalid(&format_args!("{} bytes are left over", rest.len()))),
            Err(error) => Err(invalid(&error)),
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
