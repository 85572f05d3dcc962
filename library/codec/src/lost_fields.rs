//! Finds the fields that a type has ignored while decoding, by comparing the input with the
//! re-encoded value.
//!
//! A deserializer cannot observe ignored fields: serde buffers tagged, untagged and flattened
//! types, and discards their unknown fields later. The order of a hash table may change, so the
//! comparison counts the occurrences of each path. Values are not compared, since a type may
//! normalize them.
//!
//! The comparison cannot distinguish a lost field from a field that is skipped when encoding, or
//! from a normalized map key. Its result is therefore used only inside opaque values. Elsewhere the
//! type's shape determines which fields are known.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::{fmt, io};

use rmp::Marker;
use rmp::decode::{read_array_len, read_map_len, read_str_from_slice};

use super::msgpack::skip;
use super::shape::Shape;
use super::shape::restrict::{Finding, restrict};

/// The first fields of an encoded value that were lost in decoding, because the Rust type has no
/// such fields.
#[derive(Default)]
pub(super) struct LostFields {
    /// The path of the first lost field in a struct whose fields serde reveals.
    pub(super) traced: Option<String>,
    /// The path of the first lost field inside an opaque type: one whose fields serde does not
    /// reveal, such as an untagged enum.
    pub(super) opaque: Option<String>,
}

/// A nested value's path within a command or state, such as `Command::Put.link`, and its encoded
/// bytes.
type Part<'a> = (String, &'a [u8]);

/// Finds the fields of `original` that are missing from `rewritten`, which is the same value after
/// decoding and encoding again. Paths begin with `root`.
pub(super) fn find(
    original: &[u8],
    rewritten: &[u8],
    root: &str,
    shape: fn() -> Shape,
) -> io::Result<LostFields> {
    // Fast path: tracing the shape is much slower than this comparison, and is seldom needed.
    if first_lost(&[(String::new(), original)], &[(String::new(), rewritten)])?.is_none() {
        return Ok(LostFields::default());
    }
    let shape = shape();
    let (original, traced) = opaque_values(original, &shape, root)?;
    let (rewritten, _) = opaque_values(rewritten, &shape, root)?;
    Ok(LostFields { traced, opaque: first_lost(&original, &rewritten)? })
}

/// Returns the nested values of an encoded value whose types `shape` cannot describe (opaque
/// types), and the path of the first field that `shape` lacks.
fn opaque_values<'a>(
    value: &'a [u8],
    shape: &Shape,
    root: &str,
) -> io::Result<(Vec<Part<'a>>, Option<String>)> {
    let mut values = Vec::new();
    let mut unknown = None;
    restrict(value, shape, root, &mut io::sink(), &mut |path, finding| match finding {
        Finding::Opaque { value } => values.push((path.to_string(), value)),
        Finding::Dropped { name, .. } => {
            unknown.get_or_insert_with(|| format!("{path}.{name}"));
        }
    })?;
    Ok((values, unknown))
}

/// Returns the path of the first field of `original` that `rewritten` lacks.
fn first_lost(original: &[Part<'_>], rewritten: &[Part<'_>]) -> io::Result<Option<String>> {
    if original == rewritten {
        return Ok(None);
    }
    let mut kept = sorted_hashes(rewritten, |_| true)?.into_iter().peekable();
    let mut lost = BTreeSet::new();
    for hash in sorted_hashes(original, has_data)? {
        while kept.next_if(|&other| other < hash).is_some() {}
        if kept.next_if_eq(&hash).is_none() {
            lost.insert(hash);
        }
    }
    let mut first = None;
    if !lost.is_empty() {
        walk_all(original, &mut |path, _| {
            if first.is_none() && lost.contains(&path.hash) {
                first = Some(path.to_string());
            }
        })?;
    }
    Ok(first)
}

/// Whether an encoded value is anything but a usual default: null, false, zero or empty. Omitting
/// such a default loses nothing, and a release may start or stop doing so.
fn has_data(value: Marker) -> bool {
    use Marker::{False, FixArray, FixMap, FixPos, FixStr, Null};
    !matches!(value, Null | False | FixPos(0) | FixStr(0) | FixArray(0) | FixMap(0))
}

fn sorted_hashes(parts: &[Part<'_>], is_counted: fn(Marker) -> bool) -> io::Result<Vec<u64>> {
    let mut hashes = Vec::new();
    walk_all(parts, &mut |path, value| {
        if is_counted(value) {
            hashes.push(path.hash);
        }
    })?;
    hashes.sort_unstable();
    Ok(hashes)
}

fn walk_all(parts: &[Part<'_>], visit: &mut dyn FnMut(&Path<'_>, Marker)) -> io::Result<()> {
    let top = Path::default();
    parts.iter().try_for_each(|(path, value)| walk(&mut &**value, &top.child(Some(path)), visit))
}

/// Consumes one value from `input`, and calls `visit` for every map entry with a string key in that
/// value.
fn walk(
    input: &mut &[u8],
    path: &Path<'_>,
    visit: &mut dyn FnMut(&Path<'_>, Marker),
) -> io::Result<()> {
    match peek(input)? {
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let element = path.child(None);
            for _ in 0..read_array_len(input).map_err(io::Error::other)? {
                walk(input, &element, visit)?;
            }
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            for _ in 0..read_map_len(input).map_err(io::Error::other)? {
                let entry = path.child(read_str_from_slice(*input).ok().map(|(name, _)| name));
                // A compound key has fields too.
                walk(input, &entry, visit)?;
                if entry.name.is_some() {
                    visit(&entry, peek(input)?);
                }
                walk(input, &entry, visit)?;
            }
        }
        _ => {
            skip(input)?;
        }
    }
    Ok(())
}

fn peek(input: &[u8]) -> io::Result<Marker> {
    Ok(Marker::from_u8(*input.first().ok_or(io::ErrorKind::UnexpectedEof)?))
}

/// The path of a nested value. All elements of a collection share one path, except in a map with
/// string keys.
#[derive(Default)]
struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    name: Option<&'a str>,
    hash: u64,
}

impl<'a> Path<'a> {
    fn child(&'a self, name: Option<&'a str>) -> Path<'a> {
        let mut hasher = DefaultHasher::new();
        (self.hash, name).hash(&mut hasher);
        Path { parent: Some(self), name, hash: hasher.finish() }
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.parent, self.name) {
            (None, _) => Ok(()),
            (Some(Path { parent: None, .. }), Some(name)) => f.write_str(name),
            (Some(parent), Some(name)) => write!(f, "{parent}.{name}"),
            (Some(parent), None) => write!(f, "{parent}[]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Serialize;

    fn lost(original: &impl Serialize, rewritten: &impl Serialize) -> Option<String> {
        let original = rmp_serde::to_vec(original).unwrap();
        let rewritten = rmp_serde::to_vec(rewritten).unwrap();
        super::first_lost(&[(String::new(), &original)], &[(String::new(), &rewritten)]).unwrap()
    }

    fn field<T>(name: &str, value: T) -> BTreeMap<&str, T> {
        [(name, value)].into()
    }

    #[test]
    fn another_order_new_fields_and_skipped_empty_fields_are_no_loss() {
        let original = (field("a", 1), field("b", 2), field("c", ()));
        assert_eq!(lost(&original, &[field("d", 3), field("b", 2), field("a", 1)]), None);
    }

    #[test]
    fn a_field_is_missed_though_another_element_still_has_its_name() {
        let rewritten = [field("a", 1), field("b", 0)];
        assert_eq!(lost(&[field("a", 1), field("a", 1)], &rewritten).unwrap(), "[].a");
    }

    #[test]
    fn fields_are_compared_in_and_behind_compound_keys() {
        let map = |key, value| BTreeMap::from([(field(key, 1), field(value, 2))]);
        assert_eq!(lost(&map("a", "b"), &map("c", "b")).unwrap(), "[].a");
        assert_eq!(lost(&map("a", "b"), &map("a", "c")).unwrap(), "[].b");
    }
}
