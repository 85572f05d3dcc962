//! The conditions that a client puts on a key before it writes.

use std::cmp::Ordering;

use bytes::Bytes;
use tenure_store::{Compare, Operand, Relation};

use super::keys::{KeyState, OperationId, end_of, name_of, value_of};

/// A condition on a key, which a transaction checks before it writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expected {
    /// The required relation between the key's property (on the left) and the given value.
    pub relation: Relation,
    /// The property that is compared, and the value that it is compared with.
    pub side: Side,
}

/// A property of a key, and the value that a condition compares it with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The revision of the key's last modification, which is 0 for a missing key.
    ModRevision(i64),
    /// The revision at which the key was created, which is 0 for a missing key.
    CreateRevision(i64),
    /// The number of writes since the key was created, which is 0 for a missing key.
    Version(i64),
    /// The key's value, compared with the value written by the operation with this id.
    Writer(OperationId),
}

impl Expected {
    /// Whether a key in the state `current` (`None` if it is missing) meets the condition. A
    /// comparison of values always fails for a missing key.
    pub(crate) fn fits(self, current: Option<KeyState>) -> bool {
        let (there, given) = match self.side {
            Side::ModRevision(revision) => (current.map_or(0, |pair| pair.mod_revision), revision),
            Side::CreateRevision(revision) => {
                (current.map_or(0, |pair| pair.create_revision), revision)
            }
            Side::Version(version) => (current.map_or(0, |pair| pair.version), version),
            Side::Writer(writer) => match current {
                Some(pair) => (i64::from(pair.writer.0), i64::from(writer.0)),
                None => return false,
            },
        };
        match (self.relation, there.cmp(&given)) {
            (Relation::Equal, Ordering::Equal)
            | (Relation::Less, Ordering::Less)
            | (Relation::Greater, Ordering::Greater)
            | (Relation::NotEqual, Ordering::Less | Ordering::Greater)
            | (Relation::Unknown, _) => true,
            (Relation::Equal | Relation::Less | Relation::Greater | Relation::NotEqual, _) => false,
        }
    }

    /// Builds the store's comparison for this condition on the keys from `first` to `last`.
    pub(crate) fn to_compare(self, [first, last]: [u8; 2], value_bytes: usize) -> Compare {
        let operand = match self.side {
            Side::ModRevision(revision) => Operand::ModRevision(revision),
            Side::CreateRevision(revision) => Operand::CreateRevision(revision),
            Side::Version(version) => Operand::Version(version),
            Side::Writer(writer) => Operand::Value(value_of(writer, value_bytes)),
        };
        let range_end = if first == last { Bytes::new() } else { end_of(last) };
        Compare { key: name_of(first), range_end, relation: self.relation, operand }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparisons_have_the_stored_value_on_the_left() {
        let pair =
            KeyState { writer: OperationId(5), create_revision: 2, mod_revision: 7, version: 3 };
        let fits = |relation, side| Expected { relation, side }.fits(Some(pair));
        for (less, equal, greater) in [
            (Side::ModRevision(8), Side::ModRevision(7), Side::ModRevision(6)),
            (Side::CreateRevision(3), Side::CreateRevision(2), Side::CreateRevision(1)),
            (Side::Version(4), Side::Version(3), Side::Version(2)),
            (
                Side::Writer(OperationId(6)),
                Side::Writer(OperationId(5)),
                Side::Writer(OperationId(4)),
            ),
        ] {
            assert_eq!(
                [less, equal, greater].map(|side| fits(Relation::Less, side)),
                [true, false, false]
            );
            assert_eq!(
                [less, equal, greater].map(|side| fits(Relation::Equal, side)),
                [false, true, false]
            );
            assert_eq!(
                [less, equal, greater].map(|side| fits(Relation::Greater, side)),
                [false, false, true]
            );
            assert_eq!(
                [less, equal, greater].map(|side| fits(Relation::NotEqual, side)),
                [true, false, true]
            );
        }
        assert!(Expected { relation: Relation::Equal, side: Side::Version(0) }.fits(None));
        assert!(
            !Expected { relation: Relation::NotEqual, side: Side::Writer(OperationId(1)) }
                .fits(None)
        );
    }
}
