//! Shapes, which describe a type as far as serde reveals it.
//!
//! A newer release compares the shapes of its types with those of an older release, and omits from
//! its values the fields that the older shapes lack (`restrict`). A release therefore needs no copy
//! of the previous release's types.
//!
//! ```text
//! node  = flags:1 length:1 name length:1 kind [default:4] count:2 node…    little endian
//! flags = 1 required; 2 has an alias; 4 has a default; 8 skips it; 16 its checksum is present;
//!         32 is converted
//! ```

#[cfg(feature = "serde")]
pub(crate) mod defaults;
#[cfg(feature = "serde")]
mod probe;
#[cfg(feature = "serde")]
pub(crate) mod restrict;
#[cfg(feature = "serde")]
mod samples;
#[cfg(feature = "serde")]
pub(crate) mod trace;
mod validation;

use bytes::{Buf, BufMut};

/// The maximum nesting depth to which the structure of a serde type is recorded.
const MAX_DEPTH: usize = 32;

/// The `Shape::kind` of a type whose structure depends on the value: a tagged, untagged or
/// flattened type.
const DYNAMIC: &str = "dynamic";
/// The `Shape::kind` of a type whose structure could not be determined, for example because it is
/// nested too deeply.
const UNTRACED: &str = "untraced";
/// The prefix of the `Shape::kind` of a string type that accepts only some of the sample formats.
/// Their names follow, separated by slashes.
const STRING_OF: &str = "string of ";
/// The prefix of the `Shape::kind` of a string or integer type whose valid values are unknown, such
/// as an enum that is written as its name or number.
const CHECKED: &str = "checked";

/// The checksum of a default whose required parts are all zero, false or empty. It is a constant,
/// because the encoding of that value depends on which fields are required.
const ZERO: u32 = 1;

/// The structure of a serde type, as a tree. Each node is a type, or a field or variant with its
/// type.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Shape {
    /// The name of the field or variant, or the position in the parent tuple.
    name: String,
    /// The kind of type: a term of serde's data model, [`DYNAMIC`] or [`UNTRACED`]. A recursive
    /// type refers to an ancestor, as in `^2` for the type two levels up. The kind is empty for a
    /// type that is encoded by hand.
    kind: String,
    /// Whether this is a field without a default.
    is_required: bool,
    /// Whether this is a field that is also accepted under another name.
    has_alias: bool,
    /// Whether this is an optional field that is read with `deserialize_with`, or converted from an
    /// option. Its default may then be a value that no input produces, such as "absent" in a patch.
    is_converted: bool,
    /// The default of an optional field, if it could be traced.
    default: Option<FieldDefault>,
    /// The fields, variants or elements, ordered by name or by position.
    children: Vec<Shape>,
}

/// The value that a field gets when it is missing from the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FieldDefault {
    /// The checksum of the value, if it is one of the usual defaults. A `Some` adds 1 to it.
    checksum: Option<u32>,
    /// Whether the field is not written when it has this value.
    is_skipped: bool,
}

impl Shape {
    /// Whether the structure is known, which it is not for a type that is encoded by hand.
    pub fn is_known(&self) -> bool {
        !self.kind.is_empty()
    }

    /// Whether this is a serde type whose fields, variants or valid values are unknown.
    fn is_opaque(&self) -> bool {
        self.kind == DYNAMIC || self.kind == UNTRACED || self.kind.starts_with(CHECKED)
    }

    /// Returns the paths of all types within this one whose fields, variants or valid values are
    /// unknown. `path` is the path of this type, such as `Command::Put`.
    pub fn opaque_paths(&self, path: &str) -> Vec<String> {
        if self.is_opaque() {
            return vec![path.to_owned()];
        }
        let below = |child: &Shape| child.opaque_paths(&self.child_path(path, &child.name));
        self.children.iter().flat_map(below).collect()
    }

    fn child(&self, name: &str) -> Option<&Shape> {
        self.children.iter().find(|child| child.name == name)
    }

    /// Returns the path of the child `name` of this shape, whose own path is `path`.
    fn child_path(&self, path: &str, name: &str) -> String {
        match &*self.kind {
            "option" => path.to_owned(),
            "sequence" | "map" => format!("{path}[{name}]"),
            "enum" => format!("{path}::{name}"),
            _ => format!("{path}.{name}"),
        }
    }

    /// Removes the defaults of all fields that are always written.
    pub fn retain_skipped_defaults(&mut self) {
        self.default = self.default.filter(|default| default.is_skipped);
        self.children.iter_mut().for_each(Shape::retain_skipped_defaults);
    }

    /// Checks that every skipped default could be identified, so that a later release can be
    /// compared with it. `path` is the path of this type, and the error is the path of a field.
    pub fn check_skipped_defaults(&self, path: &str) -> Result<(), String> {
        if let Some(FieldDefault { checksum: None, is_skipped: true }) = self.default {
            return Err(path.to_owned());
        }
        let check =
            |child: &Shape| child.check_skipped_defaults(&self.child_path(path, &child.name));
        self.children.iter().try_for_each(check)
    }

    /// Whether one of two releases skips a value of this field that the other would not restore.
    fn changes_skipped_default(&self, older: &Shape) -> bool {
        if self.kind == UNTRACED || older.kind == UNTRACED {
            return false;
        }
        match (older.default, self.default) {
            (Some(old), Some(new)) => {
                (old.is_skipped || new.is_skipped)
                    && (old.checksum != new.checksum || self.changes_zero(older, old.checksum))
            }
            (Some(old), None) => old.is_skipped && self.is_required,
            (None, _) => false,
        }
    }

    /// Whether a part of the default with this checksum is zero in one release, where its field is
    /// required, and has another default in the other release.
    fn changes_zero(&self, older: &Shape, checksum: Option<u32>) -> bool {
        let part = |field: &Shape| field.default.map_or(Some(ZERO), |default| default.checksum);
        let mut pairs = older.children.iter().filter_map(|old| Some((self.child(&old.name)?, old)));
        match (&*self.kind, checksum) {
            ("struct" | "tuple", Some(ZERO)) => pairs.any(|(new, old)| {
                new.is_required != old.is_required && part(new) != part(old)
                    || new.changes_zero(old, part(old))
            }),
            ("option", Some(checksum)) if checksum > ZERO => {
                pairs.any(|(new, old)| new.changes_zero(old, Some(checksum - 1)))
            }
            _ => false,
        }
    }

    /// Checks that this type can replace `older`. Only a release with a higher feature level may
    /// add anything. `path` is the path of this type, and the error describes the first violation.
    pub fn check_extends(
        &self,
        older: &Shape,
        path: &str,
        is_higher_level: bool,
    ) -> Result<(), String> {
        if [self, older].iter().any(|shape| !shape.is_known() || shape.kind == UNTRACED) {
            return Ok(());
        }
        if self.differs_in_validation(older) {
            if is_higher_level {
                return Ok(());
            }
            return Err(format!(
                "`{path}` accepts other values (from {} to {}): raise FEATURE_LEVEL",
                older.kind, self.kind
            ));
        }
        if self.kind != older.kind
            || self.kind == "tuple" && self.children.len() != older.children.len()
        {
            return Err(format!(
                "`{path}` has changed its type (from {} to {}): add a field instead",
                older.kind, self.kind
            ));
        }
        let path_of = |child: &Shape| self.child_path(path, &child.name);
        for old in &older.children {
            let path = path_of(old);
            let own = self
                .child(&old.name)
                .ok_or_else(|| format!("`{path}` was removed or renamed: it has to stay"))?;
            own.check_extends(old, &path, is_higher_level)?;
            if own.changes_skipped_default(old) {
                return Err(format!(
                    "`{path}` has changed or lost its default, which `skip_serializing_if` leaves \
                     out of stored values: keep the old default"
                ));
            }
        }
        for new in self.children.iter().filter(|child| older.child(&child.name).is_none()) {
            let rule = match new {
                _ if !is_higher_level => "raise FEATURE_LEVEL",
                Shape { has_alias: true, .. } => {
                    "it must not be another name of a field; use #[serde(rename)] to keep the old \
                     one"
                }
                Shape { is_required: true, .. } => "it needs #[serde(default)]",
                _ => continue,
            };
            return Err(format!("`{}` is new: {rule}", path_of(new)));
        }
        Ok(())
    }

    /// Appends the encoding of the shape to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let checksum = self.default.and_then(|default| default.checksum);
        let is_skipped = self.default.is_some_and(|default| default.is_skipped);
        out.push(
            u8::from(self.is_required)
                | u8::from(self.has_alias) << 1
                | u8::from(self.default.is_some()) << 2
                | u8::from(is_skipped) << 3
                | u8::from(checksum.is_some()) << 4
                | u8::from(self.is_converted) << 5,
        );
        for text in [&self.name, &self.kind] {
            out.push(text.len() as u8);
            out.extend(text.as_bytes());
        }
        if let Some(checksum) = checksum {
            out.put_u32_le(checksum);
        }
        out.put_u16_le(self.children.len() as u16);
        for child in &self.children {
            child.encode(out);
        }
    }

    /// Decodes a shape from the start of `input`. Returns `None` if the input is malformed.
    pub fn decode(input: &mut &[u8]) -> Option<Shape> {
        Shape::decode_node(input, 0)
    }

    fn decode_node(input: &mut &[u8], depth: usize) -> Option<Shape> {
        let flags = input.try_get_u8().ok()?;
        if depth > MAX_DEPTH {
            return None;
        }
        let mut text = || {
            let length = input.try_get_u8().ok()?;
            String::from_utf8(input.split_off(..length.into())?.to_vec()).ok()
        };
        let name = text()?;
        let kind = text()?;
        let checksum = if flags & 16 == 0 { None } else { Some(input.try_get_u32_le().ok()?) };
        let default =
            (flags & 4 != 0).then_some(FieldDefault { checksum, is_skipped: flags & 8 != 0 });
        let children = (0..input.try_get_u16_le().ok()?)
            .map(|_| Shape::decode_node(input, depth + 1))
            .collect::<Option<_>>()?;
        Some(Shape {
            name,
            kind,
            is_required: flags & 1 != 0,
            has_alias: flags & 2 != 0,
            is_converted: flags & 32 != 0,
            default,
            children,
        })
    }
}

#[cfg(test)]
mod tests;
