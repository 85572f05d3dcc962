//! The permissions that each operation needs, by the rules of etcd's documentation.

use bytes::Bytes;

use super::action::Action;
use super::keys::{FIRST_KEY, KEYS_END, OperationId, end_of, end_of_delete, name_of};

/// A permission that an operation needs: to read or to write a range of keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Need {
    pub(crate) writes: bool,
    /// The first key of the range.
    pub(crate) key: Bytes,
    /// The exclusive end of the range.
    pub(crate) end: Bytes,
}

impl Action {
    /// The permissions that the operation's user needs. A transaction needs them for its
    /// comparisons and for both branches.
    pub(crate) fn needs(self, id: OperationId) -> Vec<Need> {
        let some = |writes, first, last| Need { writes, key: name_of(first), end: end_of(last) };
        let read = |key| some(false, key, key);
        let write = |key| some(true, key, key);
        match self {
            // The response contains the previous key-value.
            Action::Put { key } => vec![write(key), read(key)],
            Action::PutTwo { first, second } => vec![write(first), write(second)],
            Action::CompareAndSwap { key, .. } => vec![read(key), write(key)],
            Action::PutIf { key, other, .. } => vec![read(other), write(key), read(key)],
            Action::CompareTwo { keys: [first, second], .. } => {
                vec![read(first), read(second), write(first), write(second)]
            }
            Action::CompareSome { first, last, .. } => vec![some(false, first, last), write(first)],
            Action::Touch { key, other } => vec![write(other), write(key), read(key)],
            Action::Delete { key: last } | Action::DeleteSome { last, .. } => {
                let first = if let Action::DeleteSome { first, .. } = self { first } else { last };
                let delete =
                    |writes| Need { writes, key: name_of(first), end: end_of_delete(last, id) };
                vec![delete(true), delete(false)]
            }
            Action::Get { key } | Action::GetStale { key } => vec![read(key)],
            Action::GetAll | Action::GetSome { .. } | Action::GetOld { .. } => {
                let key = Bytes::from_static(FIRST_KEY.as_bytes());
                let end = Bytes::from_static(KEYS_END.as_bytes());
                vec![Need { writes: false, key, end }]
            }
            // Only `root` may compact, whatever permissions on keys a user has.
            Action::Compact { .. } => Vec::new(),
        }
    }
}
