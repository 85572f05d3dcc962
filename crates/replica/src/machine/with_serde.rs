//! Commands and snapshots for every type with `Serialize` and `Deserialize`.
//!
//! Serde can write values that it cannot read, so every snapshot is loaded before it is written.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::Codec;
use super::msgpack::{self, COMMAND_DEPTH, MAX_DEPTH};
use super::schema::Shape;
use super::schema::restrict::{Finding, restrict};
use super::schema::trace::shape_of;
use super::snapshot::SnapshotWriter;

impl<T: Serialize + DeserializeOwned> Codec for T {
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        msgpack::write(self, out)
    }

    fn decode(bytes: &Bytes) -> io::Result<T> {
        msgpack::read_all_fields(bytes, COMMAND_DEPTH)
    }

    fn decode_output(bytes: &Bytes) -> io::Result<T> {
        msgpack::read(bytes, MAX_DEPTH)
    }

    fn shape() -> Shape {
        shape_of::<T>()
    }

    fn restrict(bytes: &Bytes, older: &Shape) -> io::Result<Bytes> {
        let split = Split::new(bytes, older)?;
        // Nothing is lost if the dropped fields get the same values back as their defaults.
        let mut rewritten = Vec::new();
        msgpack::read::<T>(&split.kept, COMMAND_DEPTH)?.encode(&mut rewritten)?;
        let defaults = Split::new(&rewritten, older)?.dropped;
        let mut fields = split.dropped.keys().chain(defaults.keys());
        if let Some((path, _)) = fields.find(|field| split.dropped.get(field) != defaults.get(field)) {
            return Err(io::Error::other(format!("`{path}` is new, and differs from its default")));
        }
        Ok(split.kept.into())
    }
}

/// A command, divided by the shape of an older release.
#[derive(Default)]
struct Split<'a> {
    /// The command without its new fields.
    kept: Vec<u8>,
    /// The number of new fields with each path and value. Their order in a hash map varies.
    dropped: BTreeMap<(String, &'a [u8]), usize>,
}

impl<'a> Split<'a> {
    fn new(command: &'a [u8], older: &Shape) -> io::Result<Split<'a>> {
        let mut split = Split::default();
        restrict(command, older, "Command", &mut split.kept, &mut |path, finding| match finding {
            Finding::Dropped { name, value } => {
                *split.dropped.entry((format!("{path}.{name}"), value)).or_default() += 1;
            }
        })?;
        Ok(split)
    }
}

/// Writes a whole state, without the fields that the cluster's feature level lacks.
#[doc(hidden)]
pub fn save_state<M: Serialize + DeserializeOwned>(
    state: &M,
    out: &mut SnapshotWriter<'_>,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    msgpack::write(state, &mut bytes)?;
    if let Some(older) = out.older {
        let complete = std::mem::take(&mut bytes);
        restrict(&complete, older, "Self", &mut bytes, &mut |_, _| ()).map_err(|error| {
            io::Error::other(format!(
                "the state does not fit feature level {} ({error}). `apply` must behave as that \
                 release does until `context.feature_level` is higher: roll this member back",
                out.feature_level()
            ))
        })?;
    }
    msgpack::read::<M>(&bytes, MAX_DEPTH).map_err(|error| would_not_load(&error))?;
    out.write_all(&bytes)
}

/// Writes a value in the format of [`Codec`], after checking that it loads as a `Loaded`.
///
/// `value` may be a borrowed form of that type. The check keeps the encoded value and one `Loaded`
/// in memory.
///
/// # Errors
///
/// An error of `out` or of the value's `Serialize`, or the path at which the value does not load.
pub fn save_with_serde<Loaded: DeserializeOwned>(
    value: &impl Serialize,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    msgpack::write(value, &mut bytes)?;
    msgpack::read::<Loaded>(&bytes, MAX_DEPTH).map_err(|error| would_not_load(&error))?;
    out.write_all(&bytes)
}

/// Reads what [`save_with_serde`] wrote, up to the end of `input`. Fields that `T` lacks are ignored.
///
/// # Errors
///
/// `InvalidData`, with the path, if the bytes are not a `T` or go on after it.
pub fn load_with_serde<T: DeserializeOwned>(input: &mut dyn Read) -> io::Result<T> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    msgpack::read(&bytes, MAX_DEPTH)
}

fn would_not_load(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the snapshot would not load: {error}"))
}

/// Implements [`StateMachine::save`](crate::StateMachine::save) and [`StateMachine::load`](crate::StateMachine::load) for a
/// machine with `Serialize` and `Deserialize`. Write it inside the `impl` block.
///
/// During an upgrade, snapshots leave out the fields that are new.
///
/// Each snapshot is loaded before it is written. If that fails, the member stops with the path of
/// the value, and keeps its log. The check needs memory for a second copy of the state and for the
/// encoded snapshot.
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
