//! Compares the string and integer types of two releases that accept different sample values.
//!
//! The samples cannot tell a new type (`IpAddr` for `Ipv4Addr`) from a parser that a dependency has
//! made more lenient or more strict. Both are therefore allowed with a higher feature level. If the
//! older release might reject a value, the type counts as opaque until the cluster's level rises.

use std::borrow::Cow;

use super::{CHECKED, STRING_OF, Shape};

impl Shape {
    /// The names of the sample formats that a string type accepts, unless it accepts all or none.
    pub(super) fn formats(&self) -> Option<Vec<&str>> {
        Some(self.kind.strip_prefix(STRING_OF)?.split('/').collect())
    }

    /// The kind of the type, without the results of the samples.
    fn base_kind(&self) -> &str {
        if self.kind.starts_with(STRING_OF) {
            return "string";
        }
        self.kind.strip_prefix(CHECKED).map_or(&self.kind, str::trim_start)
    }

    /// Whether two types differ, but only in the samples that they accept. Strings without a common
    /// format, such as a date and a UUID, are different types.
    pub(super) fn differs_in_validation(&self, other: &Shape) -> bool {
        if self.kind == other.kind || self.base_kind() != other.base_kind() {
            return false;
        }
        match (self.formats(), other.formats()) {
            (Some(own), Some(others)) => own.iter().any(|format| others.contains(format)),
            _ => true,
        }
    }

    /// Returns this shape, in which each string type with a format is marked as opaque if it has
    /// other formats in `newer`.
    #[must_use]
    pub fn with_changed_formats_opaque(&self, newer: &Shape) -> Cow<'_, Shape> {
        let mut shape = Cow::Borrowed(self);
        if self.kind.starts_with(STRING_OF) && self.differs_in_validation(newer) {
            shape.to_mut().kind = format!("{CHECKED} string");
        }
        // The newer type has the same children in the same order, and possibly others between them.
        let mut newer_children = newer.children.iter();
        for (position, child) in self.children.iter().enumerate() {
            if let Some(newer) = newer_children.find(|newer| newer.name == child.name)
                && let Cow::Owned(child) = child.with_changed_formats_opaque(newer)
            {
                shape.to_mut().children[position] = child;
            }
        }
        shape
    }
}
