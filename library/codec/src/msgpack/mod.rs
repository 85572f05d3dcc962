//! The format of serde types: MessagePack with the names of fields and variants.
//!
//! Addresses, UUIDs and similar types are encoded in their human-readable form, because serde reads
//! tagged, untagged and flattened types through a buffer that always expects that form.
//!
//! Serde can write values that it cannot read, or that it reads as other values. A value is
//! therefore decoded as a test before it is stored.

pub(super) mod canonical;
mod decoder;
mod encoder;
pub(super) mod hash;
mod implied;
mod items;
mod outline;
pub(super) mod text;
pub(super) mod token;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::decoder::Input;
use self::encoder::Output;
pub(super) use self::encoder::SKIPPED;
pub(super) use self::token::skip;

/// The maximum nesting depth of a command. It is low because commands may come from the network.
pub(super) const COMMAND_DEPTH: usize = 128;
/// The maximum nesting depth of a snapshot or an output. Serde is recursive, so without a limit a
/// deep value would overflow the stack, which aborts the process. This limit leaves 8 KiB for each
/// level on a thread's default stack of 2 MiB.
pub(super) const MAX_DEPTH: usize = 256;
/// The maximum nesting depth at which a decoding error names its path.
const TRACKED_DEPTH: usize = 64;

/// Encodes a value, without checking that it can be decoded.
pub(super) fn write(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(Output::new(MAX_DEPTH).encode(value)?.bytes)
}

/// Encodes a value with the string [`SKIPPED`] in each field that `skip_serializing_if` leaves out.
pub(super) fn write_with_skipped(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(Output { marks_skipped: true, ..Output::new(MAX_DEPTH) }.encode(value)?.bytes)
}

/// Encodes a value, and checks that it is decoded with the same structure.
pub(super) fn write_checked<T: Serialize + DeserializeOwned>(value: &T) -> io::Result<Vec<u8>> {
    write_for(value, |decoded: &T, ignored| {
        let Some(path) = outline::first_difference(value, decoded, ignored)? else { return Ok(()) };
        Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "`{}{path}` would change when it is decoded: look for an untagged enum whose \
                 variants overlap, a flattened option, or a skipped value that is not the default",
                std::any::type_name::<T>()
            ),
        ))
    })
}

/// Encodes a value so that it can be decoded as a `T` that passes `check`. The second argument of
/// `check` has the names of the fields that `T` has ignored.
pub(super) fn write_for<T: Serialize + DeserializeOwned>(
    value: &impl Serialize,
    check: impl Fn(&T, &BTreeSet<&str>) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    let Output { mut bytes, has_wrapped_nil, .. } = Output::new(MAX_DEPTH).encode(value)?;
    if has_wrapped_nil {
        let rewrite =
            |bytes: &[u8]| write(&T::deserialize(&mut Input::new(bytes, MAX_DEPTH)).ok()?).ok();
        bytes = implied::remove(&bytes, &rewrite).unwrap_or(bytes);
    }
    let (decoded, ignored) = read_with_ignored(&bytes, MAX_DEPTH)?;
    check(&decoded, &ignored)?;
    Ok(bytes)
}

/// Decodes a value that fills all of `bytes`, and ignores unknown fields. An error names the path
/// at which decoding failed.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8], max_depth: usize) -> io::Result<T> {
    read_with_ignored(bytes, max_depth).map(|(value, _)| value)
}

/// Decodes a value like [`read`], and also returns the names of the fields that it has ignored.
fn read_with_ignored<T: DeserializeOwned>(
    bytes: &[u8],
    max_depth: usize,
) -> io::Result<(T, BTreeSet<&str>)> {
    let mut input = Input::new(bytes, max_depth);
    let value = T::deserialize(&mut input).map_err(|error| {
        // Tracking the path allocates for every field, so it is done only in a second pass, after a
        // failure. It also needs much more stack, so very deep values get no path.
        match serde_path_to_error::deserialize::<_, T>(&mut Input::new(bytes, TRACKED_DEPTH)) {
            Err(tracked) if tracked.path().iter().len() > 0 && *tracked.inner() == error => {
                invalid::<T>(&format_args!("at `{}`: {error}", tracked.path()))
            }
            _ => invalid::<T>(&error),
        }
    })?;
    if !input.rest.is_empty() {
        return Err(invalid::<T>(&"bytes are left over"));
    }
    Ok((value, input.ignored))
}

/// Returns the error for bytes that are not a valid encoding of `T`.
pub(super) fn invalid<T>(why: &dyn Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("not a {}: {why}", std::any::type_name::<T>()),
    )
}

#[cfg(test)]
mod tests;
