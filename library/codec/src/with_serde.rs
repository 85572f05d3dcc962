//! Commands and snapshots for every type with `Serialize` and `Deserialize`.
//!
//! Serde can write values that it cannot read, so every snapshot is decoded as a test before it is
//! written.
//!
//! The schema cannot show whether a reader knows the fields of an opaque type, so the reader checks
//! that it loses no field. The exception is a value that a newer release wrote before the cluster's
//! level rose: its new fields cannot be omitted, but still have their defaults, so the reader may
//! ignore them. A prefix marks such values:
//!
//! ```text
//! value = [0xc1 release:1] MessagePack      release: the writer's FEATURE_LEVEL
//! ```
//!
//! During an upgrade, the prefix is added to snapshots of a state with opaque types, and to
//! commands with opaque values.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::Codec;
use super::lost_fields::{self, LostFields};
use super::msgpack::{self, COMMAND_DEPTH, MAX_DEPTH};
use super::shape::Shape;
use super::shape::defaults::with_defaults;
use super::shape::restrict::{Finding, restrict};
use super::shape::trace::shape_of;

/// The first byte of the optional prefix that names the feature level of the release which encoded
/// a value. No MessagePack value begins with this byte.
const RELEASE_PREFIX: u8 = 0xc1;

impl<T: Serialize + DeserializeOwned> Codec for T {
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        out.write_all(&msgpack::write_checked(self)?)
    }

    fn encode_canonical(&self, out: &mut Vec<u8>) -> io::Result<()> {
        out.write_all(&msgpack::canonical::write(self)?)
    }

    fn decode(bytes: &Bytes) -> io::Result<T> {
        T::decode_in_release(bytes, u8::MAX)
    }

    fn decode_in_release(bytes: &Bytes, release: u8) -> io::Result<T> {
        let (command, lost) = read_in_release(bytes, release, "Command", COMMAND_DEPTH)?;
        lost.traced.or(lost.opaque).map_or(Ok(command), |path| Err(would_be_lost::<T>(&path)))
    }

    fn decode_output(bytes: &Bytes) -> io::Result<T> {
        msgpack::read(bytes, MAX_DEPTH)
    }

    fn describe(bytes: &[u8]) -> String {
        msgpack::text::describe(split_prefix(bytes).1)
            .unwrap_or_else(|| bytes.escape_ascii().to_string())
    }

    fn shape() -> Shape {
        with_defaults::<T>(shape_of::<T>())
    }

    fn restrict(bytes: &Bytes, older: &Shape, declared_by: Option<u8>) -> io::Result<Bytes> {
        let split = Split::new(bytes, older)?;
        // Nothing is lost if decoding restores the same values for the dropped fields from their
        // defaults.
        let mut rewritten = Vec::new();
        msgpack::read::<T>(&split.kept, COMMAND_DEPTH)?.encode(&mut rewritten)?;
        let defaults = Split::new(&rewritten, older)?.dropped;
        let mut fields = split.dropped.keys().chain(defaults.keys());
        if let Some((path, _)) =
            fields.find(|field| split.dropped.get(field) != defaults.get(field))
        {
            return Err(io::Error::other(format!("`{path}` is new, and differs from its default")));
        }
        match (split.opaque, declared_by) {
            (None, _) => Ok(split.kept.into()),
            (Some(_), Some(release)) => {
                Ok([&[RELEASE_PREFIX, release], &split.kept[..]].concat().into())
            }
            (Some(path), None) => Err(io::Error::other(format!(
                "`{path}` has an opaque type, which the previous release may read differently: \
                 return the level of the command from `StateMachine::command_level`"
            ))),
        }
    }
}

/// An encoded command, split into the part that an older release knows and the fields that are new.
#[derive(Default)]
struct Split<'a> {
    /// The encoded command without the fields that the older release lacks.
    kept: Vec<u8>,
    /// The fields that the older release lacks: how often each pair of path and encoded value
    /// occurs. They are counted because their order in a hash map varies.
    dropped: BTreeMap<(String, &'a [u8]), usize>,
    /// The path of the first value whose type is opaque, meaning that serde does not reveal its
    /// fields and variants.
    opaque: Option<String>,
}

impl<'a> Split<'a> {
    fn new(command: &'a [u8], older: &Shape) -> io::Result<Split<'a>> {
        let mut split = Split::default();
        restrict(command, older, "Command", &mut split.kept, &mut |path, finding| match finding {
            Finding::Opaque { .. } => {
                split.opaque.get_or_insert_with(|| path.to_string());
            }
            Finding::Dropped { name, value } => {
                *split.dropped.entry((format!("{path}.{name}"), value)).or_default() += 1;
            }
        })?;
        Ok(split)
    }
}

/// Encodes a whole state for a release with the feature level `release`.
///
/// If the cluster has a lower level, `older` is that level with the shape of its state. The fields
/// that this shape lacks are omitted.
///
/// # Errors
///
/// Fails if the encoding could not be decoded, by this release or by the older one.
pub fn encode_state<T: Serialize + DeserializeOwned>(
    state: &T,
    release: u8,
    older: Option<(u8, &Shape)>,
) -> io::Result<Vec<u8>> {
    let mut bytes = msgpack::write_checked(state).map_err(|error| would_not_load(&error))?;
    if let Some((level, shape)) = older {
        let complete = std::mem::take(&mut bytes);
        restrict(&complete, shape, "Self", &mut bytes, &mut |_, _| ()).map_err(|error| {
            io::Error::other(format!(
                "the state does not fit feature level {level} ({error}). `apply` must behave as \
                 that release does until `context.feature_level` is higher: roll this member back"
            ))
        })?;
    }
    let is_opaque = has_opaque_types::<T>();
    if is_opaque && older.is_some() {
        bytes.splice(..0, [RELEASE_PREFIX, release]);
    }
    // The check above covers neither the restricted bytes nor the reader's search for lost fields.
    if is_opaque || older.is_some() {
        read_state::<T>(&bytes, release, is_opaque).map_err(|error| would_not_load(&error))?;
    }
    Ok(bytes)
}

/// Returns a hash of a state that does not depend on the order within any collection, or `None` if
/// the state cannot be encoded.
pub fn hash_state(state: &impl Serialize) -> Option<u64> {
    msgpack::hash::unordered(&mut &msgpack::write(state).ok()?[..])
}

/// Decodes the output of [`encode_state`], for a release with the feature level `release`.
///
/// # Errors
///
/// Fails if the bytes are not exactly one `T`, or if decoding would lose a field.
pub fn decode_state<T: Serialize + DeserializeOwned>(bytes: &[u8], release: u8) -> io::Result<T> {
    read_state(bytes, release, has_opaque_types::<T>())
}

fn read_state<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    release: u8,
    is_opaque: bool,
) -> io::Result<T> {
    // The comparison of schemas already covers all traced fields. A field that is written but
    // missing from the shape has `skip_deserializing`, so it is not lost.
    if !is_opaque {
        return msgpack::read(split_prefix(bytes).1, MAX_DEPTH);
    }
    let (state, lost) = read_in_release(bytes, release, "Self", MAX_DEPTH)?;
    lost.opaque.map_or(Ok(state), |path| Err(would_be_lost::<T>(&path)))
}

fn has_opaque_types<T: DeserializeOwned>() -> bool {
    !shape_of::<T>().opaque_paths("").is_empty()
}

/// Decodes a value for a release with the feature level `release`, and returns it with the fields
/// that decoding has lost. No fields are reported if the bytes have a prefix which shows that a
/// release of that level or higher wrote them.
fn read_in_release<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    release: u8,
    root: &str,
    max_depth: usize,
) -> io::Result<(T, LostFields)> {
    let (writer, bytes) = split_prefix(bytes);
    let value = msgpack::read(bytes, max_depth)?;
    // A writer of the same level may be an earlier build, which was tried and rolled back.
    if writer.is_some_and(|writer| writer >= release) {
        return Ok((value, LostFields::default()));
    }
    let rewritten = msgpack::write(&value)?;
    Ok((value, lost_fields::find(bytes, &rewritten, root, shape_of::<T>)?))
}

fn would_be_lost<T>(path: &str) -> io::Error {
    msgpack::invalid::<T>(&format_args!("unknown field `{path}`, whose value would be lost"))
}

/// Splits encoded bytes into the feature level of the release that wrote them, if they begin with
/// that optional prefix, and the MessagePack value.
fn split_prefix(bytes: &[u8]) -> (Option<u8>, &[u8]) {
    match bytes {
        [RELEASE_PREFIX, release, value @ ..] => (Some(*release), value),
        value => (None, value),
    }
}

/// Writes a value in the format of [`Codec`], after checking that it can be decoded as a `Loaded`.
///
/// `value` may be a borrowed form of that type. The check keeps the encoded value and one `Loaded`
/// in memory. If the value has an option such as `Some(None)`, the `Loaded` is also encoded again,
/// to find out how it reads that option.
///
/// # Errors
///
/// Fails if `out` or the value's `Serialize` fails, or if the value cannot be decoded. In the last
/// case the error names the path.
pub fn save_with_serde<Loaded: Serialize + DeserializeOwned>(
    value: &impl Serialize,
    out: &mut dyn Write,
) -> io::Result<()> {
    let bytes = msgpack::write_for::<Loaded>(value, |_, _| Ok(()))
        .map_err(|error| would_not_load(&error))?;
    out.write_all(&bytes)
}

/// Reads the output of [`save_with_serde`], up to the end of `input`. Unknown fields are ignored.
///
/// # Errors
///
/// Fails if `input` fails. Returns `InvalidData`, with the path, if the bytes are not exactly one
/// `T`.
pub fn load_with_serde<T: DeserializeOwned>(input: &mut dyn Read) -> io::Result<T> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    // The previous release may have used `serde_snapshots!`.
    msgpack::read(split_prefix(&bytes).1, MAX_DEPTH)
}

fn would_not_load(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the snapshot would not load: {error}"))
}
