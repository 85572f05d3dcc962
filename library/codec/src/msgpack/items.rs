//! Sorts the items of an encoded map or set, and leaves out fields, for the
//! [canonical form](super::canonical) of a value.

use std::collections::BTreeMap;
use std::io;

use super::token::skip;

/// The maximum number of trials. Only a flattened map can give a value more distinct fields.
const MAX_FIELDS: usize = 256;

/// The kind of items that an array or a map has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Items {
    /// The elements of a sequence or a tuple, whose order matters.
    Ordered,
    /// The elements of a hash set.
    Elements,
    /// The entries of a map.
    Entries,
    /// The fields of a struct.
    Fields,
}

/// The name of a struct or a variant, and its length. The length helps to tell the variants of a
/// tagged enum apart, which all have the enum's name.
pub(super) type Owner = (&'static str, usize);
/// A field of a type, with its encoded name.
pub(super) type Field = (Owner, Vec<u8>);

/// The fields to leave out of a value, and the fields that the value was found to have.
#[derive(Default)]
pub(super) struct Canonical {
    /// The canonical form of each default that is known.
    pub(super) defaults: BTreeMap<Field, Vec<u8>>,
    /// The field under trial, and whether it is left out. If not, its first value is `observed`.
    pub(super) trial: Option<(Field, bool)>,
    pub(super) observed: Option<Vec<u8>>,
    /// The distinct fields, each after those inside its value.
    pub(super) fields: Vec<Field>,
}

/// Whether `T` is a hash set, or a reference to one. Serde writes a set like any sequence.
pub(super) fn is_hash_set<T>() -> bool {
    std::any::type_name::<T>().split('<').next().is_some_and(|path| path.ends_with("HashSet"))
}

impl Canonical {
    /// Appends the canonical form of the encoded items in `content` to `out`. Returns the number of
    /// keys and values that it has.
    pub(super) fn rewrite(
        &mut self,
        owner: Owner,
        kind: Items,
        mut content: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<usize> {
        let mut items = Vec::new();
        while !content.is_empty() {
            let key = skip(&mut content)?;
            let value = if kind == Items::Elements { &[] } else { skip(&mut content)? };
            items.push((key, value));
        }
        items.sort_unstable();
        if kind == Items::Fields {
            items.retain(|(name, value)| self.keeps((owner, name.to_vec()), value));
        }
        for (key, value) in &items {
            out.extend_from_slice(key);
            out.extend_from_slice(value);
        }
        Ok(if kind == Items::Elements { items.len() } else { 2 * items.len() })
    }

    fn keeps(&mut self, field: Field, value: &[u8]) -> bool {
        let is_default = self.defaults.get(&field).is_some_and(|default| default == value);
        match &self.trial {
            Some((tried, true)) if *tried == field => return false,
            Some((tried, false)) if *tried == field => {
                self.observed.get_or_insert_with(|| value.to_vec());
            }
            None if self.fields.len() < MAX_FIELDS && !self.fields.contains(&field) => {
                self.fields.push(field);
            }
            Some(_) | None => {}
        }
        !is_default
    }
}
