//! The format of serde types: MessagePack with the names of fields and variants.
//!
//! Addresses, UUIDs and similar types are encoded in their human-readable form, because serde reads
//! tagged, untagged and flattened types through a buffer that always expects that form.

use std::fmt::Display;
use std::io;

use rmp_serde::decode::Error;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

/// The maximum nesting depth of a command. It is low because commands may come from the network.
pub(super) const COMMAND_DEPTH: usize = 128;
/// The maximum nesting depth of a snapshot or an output, which is the most that `rmp-serde` allows.
pub(super) const MAX_DEPTH: usize = u16::MAX as usize;

/// Appends the encoding of a value to `out`.
pub(super) fn write(value: &impl Serialize, out: &mut Vec<u8>) -> io::Result<()> {
    let mut serializer = rmp_serde::Serializer::new(out).with_struct_map().with_human_readable();
    value.serialize(&mut serializer).map_err(io::Error::other)
}

/// Decodes a value that fills all of `bytes`, and ignores unknown fields. An error names the path
/// at which decoding failed.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8], max_depth: usize) -> io::Result<T> {
    let deserializer = || {
        let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable();
        deserializer.set_max_depth(max_depth);
        deserializer
    };
    let mut input = deserializer();
    let value = T::deserialize(&mut input).map_err(|error| {
        // Tracking the path allocates for every field, so it is done only in a second pass, after a
        // failure.
        match serde_path_to_error::deserialize::<_, T>(&mut deserializer()) {
            Err(tracked) if tracked.path().iter().len() > 0 => {
                invalid::<T>(&format_args!("at `{}`: {error}", tracked.path()))
            }
            _ => invalid::<T>(&error),
        }
    })?;
    match bool::deserialize(&mut input) {
        Err(Error::InvalidMarkerRead(_)) => Ok(value),
        _ => Err(invalid::<T>(&"bytes are left over")),
    }
}

/// Consumes one value from `input` without decoding it, and returns its bytes.
pub(super) fn skip<'a>(input: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let start = *input;
    let mut deserializer = rmp_serde::Deserializer::new(&mut *input);
    deserializer.set_max_depth(MAX_DEPTH);
    IgnoredAny::deserialize(&mut deserializer).map_err(io::Error::other)?;
    Ok(&start[..start.len() - input.len()])
}

/// Returns the error for bytes that are not a valid encoding of `T`.
pub(super) fn invalid<T>(why: &dyn Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("not a {}: {why}", std::any::type_name::<T>()),
    )
}
