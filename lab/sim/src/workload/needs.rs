//! The permissions that each operation needs, by the rules of etcd's documentation.

use bytes::Bytes;

use super::action::Action;
use super::keys::{FIRST_KEY, KEYS_END, OperationId, end_of, end_of_delete, name_of};

/// The permission to read or to write some keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Need {
    pub(crate) writes: bool,
    /// The first key.
    pub(crate) key: Bytes,
    /// The key after the last one.
    pub(crate) end: Bytes,
}

impl Action {
    /// What the user of an operation must be allowed. Both branches of a transaction count, and so
    /// does a comparison.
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
            // Only `root` may do that.
            Action::Compact { .. } => Vec::new(),
        }
    }
}
