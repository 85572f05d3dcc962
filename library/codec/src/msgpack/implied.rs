//! Leaves out the `Some`s that a type adds by itself when it is decoded.
//!
//! A type that is made for JSON often has a `deserialize_with` that adds the outer `Some` to any
//! field that is present. Serde does not reveal that. As a trial, the value is therefore decoded
//! with one `Some` less around every nil, and encoded again. The `Some`s that return are *implied*.
//!
//! Only encoded values are compared, so the writer's type may be a borrowed form of the reader's.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use super::token::Token;

/// Returns an encoded value without its implied `Some`s, or `None` if it should stay as it is.
/// `rewrite` decodes a value and encodes it again.
pub(super) fn remove(bytes: &[u8], rewrite: &dyn Fn(&[u8]) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let nils = wrapped_nils(bytes)?;
    let expected = somes_by_path(&nils);
    if let Some(copy) = rewrite(bytes)
        && somes_by_path(&wrapped_nils(&copy)?) == expected
    {
        return None;
    }
    let trial = wrapped_nils(&rewrite(&unwrap_once(bytes, nils.iter())?)?)?;
    let by_path = somes_by_path(&trial);
    let by_position: BTreeSet<_> = trial.iter().map(|nil| (nil.site.position, nil.somes)).collect();
    // A set may change its order, so the path decides if it can. The position is needed where types
    // share a path, as the elements of a tuple or the variants of a tagged enum do.
    let is_implied = |nil: &&WrappedNil| {
        by_path.get(&nil.site.path) == expected.get(&nil.site.path)
            || by_position.contains(&(nil.site.position, nil.somes))
    };
    unwrap_once(bytes, nils.iter().filter(is_implied))
}

/// A nil inside at least one `Some`.
struct WrappedNil {
    site: Site,
    somes: u8,
    /// The bytes of the token.
    range: Range<usize>,
}

/// The location of a nested value.
#[derive(Clone, Copy, Default)]
struct Site {
    /// A hash of the names that lead to the value. The elements of an array share it.
    path: u64,
    /// A hash of all keys and indexes that lead to the value.
    position: u64,
}

impl Site {
    fn child(self, name: Option<&str>, key: impl Hash) -> Site {
        Site { path: hash((self.path, name)), position: hash((self.position, key)) }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn somes_by_path(nils: &[WrappedNil]) -> BTreeMap<u64, u64> {
    let mut sums = BTreeMap::new();
    for nil in nils {
        *sums.entry(nil.site.path).or_default() += u64::from(nil.somes);
    }
    sums
}

fn wrapped_nils(bytes: &[u8]) -> Option<Vec<WrappedNil>> {
    let mut nils = Vec::new();
    collect(bytes, 0, Site::default(), &mut nils)?;
    Some(nils)
}

/// Appends the wrapped nils of the value at the offset `start` to `nils`, and returns its end.
fn collect(bytes: &[u8], start: usize, site: Site, nils: &mut Vec<WrappedNil>) -> Option<usize> {
    let mut rest = &bytes[start..];
    let token = Token::read(&mut rest)?;
    let mut end = bytes.len() - rest.len();
    match token {
        Token::Nil { somes: somes @ 1.. } => {
            nils.push(WrappedNil { site, somes, range: start..end });
        }
        Token::Array(length) => {
            for index in 0..length {
                end = collect(bytes, end, site.child(None, index), nils)?;
            }
        }
        Token::Map(length) => {
            for index in 0..length {
                let key = &bytes[end..collect(bytes, end, site.child(Some("[key]"), index), nils)?];
                let name = rmp::decode::read_str_from_slice(key).ok().map(|(name, _)| name);
                end = collect(bytes, end + key.len(), site.child(name, key), nils)?;
            }
        }
        _ => {}
    }
    Some(end)
}

/// Copies an encoded value, with one `Some` less around each of `nils`.
fn unwrap_once<'a>(bytes: &[u8], nils: impl Iterator<Item = &'a WrappedNil>) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes.len());
    let mut copied = 0;
    for nil in nils {
        out.extend_from_slice(&bytes[copied..nil.range.start]);
        Token::Nil { somes: nil.somes - 1 }.write(&mut out).ok()?;
        copied = nil.range.end;
    }
    out.extend_from_slice(&bytes[copied..]);
    Some(out)
}
