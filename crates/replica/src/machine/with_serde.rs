//! Commands and snapshots for every type with `Serialize` and `Deserialize`.
//!
//! Serde can write values that it cannot read, so every snapshot is loaded before it is written.

use std::io::{self, Read, Write};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::Codec;
use super::msgpack::{self, COMMAND_DEPTH, MAX_DEPTH};
use super::schema::Shape;
use super::schema::restrict::restrict;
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
pub fn save_state<M: Serialize + DeserializeOwned>(
    state: &M,
    out: &mut SnapshotWriter<'_>,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    msgpack::write(state, &mut bytes)?;
    if let Some(older) = out.older {
        let complete = std::mem::take(&mut bytes);
        restrict(&complete, older, &mut bytes, &mut |_| ()).map_err(|error| {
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
