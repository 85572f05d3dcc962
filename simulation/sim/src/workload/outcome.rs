//! The results that simulated clients receive: the responses of the store, as far as the checkers
//! examine them.

use tenure_store::{
    Event, EventKind, KeyResponse, KeyValue, QuotaRejection, RangeResponse, Rejection, Response,
    ResponseOp, TxnResponse,
};

use super::action::Action;
use super::keys::{KeyState, OperationId, key_of, pair_of};

/// The result of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    Put {
        revision: i64,
        previous: Option<KeyState>,
    },
    PutTwo {
        revision: i64,
    },
    /// The result of `Action::CompareAndSwap`. `current` is the key's state afterwards, whether or
    /// not the comparison succeeded.
    Swapped {
        revision: i64,
        succeeded: bool,
        current: Option<KeyState>,
    },
    /// The result of `Action::CompareTwo` or `Action::PutIf`. `current` holds the keys that the
    /// transaction reads if its comparison fails.
    SwappedTwo {
        revision: i64,
        succeeded: bool,
        current: [Option<KeyState>; 2],
    },
    Deleted {
        revision: i64,
        previous: Option<KeyState>,
    },
    /// The result of `Action::CompareSome`. `first` is the state of the range's first key
    /// afterwards. If the comparison fails, the keys that were read are summarized by their `count`
    /// and the sum of their `mod_revisions`.
    SwappedSome {
        revision: i64,
        succeeded: bool,
        first: Option<KeyState>,
        count: i64,
        mod_revisions: i64,
    },
    /// The result of `Action::Touch`, which rewrites a key with its current value: that key's state
    /// before and after the write.
    Touched {
        revision: i64,
        previous: Option<KeyState>,
        current: Option<KeyState>,
    },
    /// The result of `Action::Touch` on a missing key: nothing was written.
    NothingToKeep {
        revision: i64,
    },
    /// The result of a write that the quota of a prefix rejects: nothing was written.
    OverQuota {
        revision: i64,
        why: QuotaRejection,
    },
    /// The result of deleting a range of keys: the number of deleted keys, and the sum of their mod
    /// revisions.
    DeletedSome {
        revision: i64,
        count: i64,
        mod_revisions: i64,
    },
}

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Seen {
    /// The revision of the state from which the read was served.
    pub(crate) revision: i64,
    /// The number and state of each returned key, in the order of the response.
    pub(crate) pairs: Vec<(u8, KeyState)>,
    /// The total number of keys in the range, whether or not they are returned.
    pub(crate) count: i64,
    /// Whether the limit has cut off some of the selected keys.
    pub(crate) more: bool,
}

/// One change of one key: its revision, the key, and the new key-value, or `None` for a delete.
pub(crate) type Change = (i64, u8, Option<KeyState>);

/// The result of a read, or the store's reason for rejecting it.
pub(crate) type View = Result<Seen, Rejection>;

impl Outcome {
    /// The revision in the response to the client.
    pub(crate) fn revision(self) -> i64 {
        match self {
            Outcome::Put { revision, .. }
            | Outcome::PutTwo { revision }
            | Outcome::Swapped { revision, .. }
            | Outcome::SwappedTwo { revision, .. }
            | Outcome::SwappedSome { revision, .. }
            | Outcome::Touched { revision, .. }
            | Outcome::NothingToKeep { revision }
            | Outcome::OverQuota { revision, .. }
            | Outcome::Deleted { revision, .. }
            | Outcome::DeletedSome { revision, .. } => revision,
        }
    }

    /// The state of the operation's key after this outcome, if the operation reveals the state of a
    /// single key. `id` is the operation's id.
    pub(crate) fn pair(self, id: OperationId) -> Option<KeyState> {
        match self {
            Outcome::Put { revision, previous } => Some(KeyState {
                writer: id,
                create_revision: previous.map_or(revision, |pair| pair.create_revision),
                mod_revision: revision,
                version: previous.map_or(1, |pair| pair.version + 1),
            }),
            Outcome::Swapped { current, .. }
            | Outcome::SwappedSome { first: current, .. }
            | Outcome::Touched { current, .. } => current,
            Outcome::PutTwo { .. }
            | Outcome::SwappedTwo { .. }
            | Outcome::Deleted { .. }
            | Outcome::NothingToKeep { .. }
            | Outcome::OverQuota { .. }
            | Outcome::DeletedSome { .. } => None,
        }
    }
}

/// The error for a key-value that is not in the form that simulated clients write.
struct Foreign;

/// Parses an optional key-value of a response. Fails if no client wrote it.
fn one_pair(kv: Option<&KeyValue>) -> Result<Option<KeyState>, Foreign> {
    kv.map(|kv| pair_of(kv).map(|(_, pair)| pair).ok_or(Foreign)).transpose()
}

/// The number of key-values in `kvs` and the sum of their mod revisions; `None` if any of them is
/// not in the form that simulated clients write.
fn sum_of(kvs: &[KeyValue]) -> Option<(i64, i64)> {
    let pairs = kvs.iter().map(pair_of).collect::<Option<Vec<_>>>()?;
    Some((pairs.len() as i64, pairs.iter().map(|(_, pair)| pair.mod_revision).sum()))
}

/// Parses the response to the write `action`, after which the store was at `revision`. Returns
/// `None` if the response does not match the request.
pub(crate) fn outcome_of(
    action: Action,
    result: &Result<Response, Rejection>,
    revision: i64,
) -> Option<Outcome> {
    let response = match (action, result) {
        (_, Ok(response)) => response,
        // `Touch` keeps the key's value, so it is rightly rejected if the key does not exist.
        (Action::Touch { .. }, Err(Rejection::KeyNotFound)) => {
            return Some(Outcome::NothingToKeep { revision });
        }
        (_, &Err(Rejection::Quota(why))) => return Some(Outcome::OverQuota { revision, why }),
        (_, Err(_)) => return None,
    };
    match (action, response) {
        (Action::Put { .. }, Response::Keys(KeyResponse::Put(put))) => {
            let previous = one_pair(put.prev_kv.as_ref()).ok()?;
            Some(Outcome::Put { revision: put.revision, previous })
        }
        (Action::PutTwo { .. }, Response::Keys(KeyResponse::Txn(txn))) => {
            let both = matches!(txn.responses[..], [ResponseOp::Put(_), ResponseOp::Put(_)]);
            (txn.succeeded && both).then_some(Outcome::PutTwo { revision: txn.revision })
        }
        (Action::CompareAndSwap { .. }, Response::Keys(KeyResponse::Txn(txn))) => {
            let current = match &txn.responses[..] {
                [ResponseOp::Put(_), ResponseOp::Range(range)] if txn.succeeded => range,
                [ResponseOp::Range(range)] if !txn.succeeded => range,
                _ => return None,
            };
            let current = one_pair(current.kvs.first()).ok()?;
            Some(Outcome::Swapped { revision: txn.revision, succeeded: txn.succeeded, current })
        }
        (Action::CompareTwo { .. }, Response::Keys(KeyResponse::Txn(txn))) => {
            let current = match &txn.responses[..] {
                [ResponseOp::Put(_), ResponseOp::Txn(inner)]
                    if txn.succeeded && inner.succeeded =>
                {
                    matches!(inner.responses[..], [ResponseOp::Put(_)]).then_some([None, None])?
                }
                [ResponseOp::Range(first), ResponseOp::Range(second)] if !txn.succeeded => {
                    [one_pair(first.kvs.first()).ok()?, one_pair(second.kvs.first()).ok()?]
                }
                _ => return None,
            };
            Some(Outcome::SwappedTwo { revision: txn.revision, succeeded: txn.succeeded, current })
        }
        (Action::PutIf { .. }, Response::Keys(KeyResponse::Txn(txn))) => {
            let current = match &txn.responses[..] {
                [ResponseOp::Put(_)] if txn.succeeded => None,
                [ResponseOp::Range(range)] if !txn.succeeded => one_pair(range.kvs.first()).ok()?,
                _ => return None,
            };
            let TxnResponse { revision, succeeded, .. } = *txn;
            // `PutIf` shares the outcome of `CompareTwo`, but reads only one key.
            Some(Outcome::SwappedTwo { revision, succeeded, current: [current, None] })
        }
        (Action::CompareSome { first, .. }, Response::Keys(KeyResponse::Txn(txn))) => {
            let (kvs, (count, mod_revisions)) = match &txn.responses[..] {
                [ResponseOp::Put(_), ResponseOp::Range(range)] if txn.succeeded => {
                    (&range.kvs, (0, 0))
                }
                [ResponseOp::Range(range)] if !txn.succeeded => (&range.kvs, sum_of(&range.kvs)?),
                _ => return None,
            };
            let first = kvs
                .first()
                .and_then(pair_of)
                .filter(|(key, _)| *key == first)
                .map(|(_, pair)| pair);
            let TxnResponse { revision, succeeded, .. } = *txn;
            Some(Outcome::SwappedSome { revision, succeeded, first, count, mod_revisions })
        }
        (Action::Touch { .. }, Response::Keys(KeyResponse::Txn(txn))) => {
            let [ResponseOp::Put(_), ResponseOp::Txn(inner), ResponseOp::Range(range)] =
                &txn.responses[..]
            else {
                return None;
            };
            let [ResponseOp::Put(kept)] = &inner.responses[..] else { return None };
            let previous = one_pair(kept.prev_kv.as_ref()).ok()?;
            let current = one_pair(range.kvs.first()).ok()?;
            Some(Outcome::Touched { revision: txn.revision, previous, current })
        }
        (Action::Delete { .. }, Response::Keys(KeyResponse::DeleteRange(delete))) => {
            let previous = one_pair(delete.prev_kvs.first()).ok()?;
            let count_fits = delete.deleted == i64::from(previous.is_some());
            count_fits.then_some(Outcome::Deleted { revision: delete.revision, previous })
        }
        (Action::DeleteSome { .. }, Response::Keys(KeyResponse::DeleteRange(delete))) => {
            let (count, mod_revisions) = sum_of(&delete.prev_kvs)?;
            let revision = delete.revision;
            (delete.deleted == count).then_some(Outcome::DeletedSome {
                revision,
                count,
                mod_revisions,
            })
        }
        _ => None,
    }
}

/// Parses the response to a read; `None` if it contains key-values that no client wrote.
pub(crate) fn view_of(response: &RangeResponse) -> Option<Seen> {
    let pairs = response.kvs.iter().map(pair_of).collect::<Option<Vec<_>>>()?;
    let RangeResponse { revision, count, more, .. } = *response;
    Some(Seen { revision, pairs, count, more })
}

/// Parses an event of the store's MVCC history; `None` if no simulated client made the change.
pub(crate) fn change_of(event: &Event) -> Option<Change> {
    match event.kind {
        EventKind::Put => {
            pair_of(&event.kv).map(|(key, pair)| (pair.mod_revision, key, Some(pair)))
        }
        EventKind::Delete => Some((event.kv.mod_revision, key_of(&event.kv.key)?, None)),
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Relation, SortOrder, SortTarget, Store};

    use super::super::expected::{Expected, Side};
    use super::super::selection::{Filter, Selection};
    use super::*;

    /// Applies a write to `store` as the operation `number`, and parses the response.
    fn execute(store: &mut Store, action: Action, number: u32) -> Outcome {
        let command = action.to_command(OperationId(number), 20).unwrap();
        let applied = store.apply(store.applied_index() + 1, &command);
        outcome_of(action, &applied.result, applied.revision).unwrap()
    }

    #[test]
    fn store_responses_are_decoded_into_outcomes() {
        let mut store = Store::new();
        let mut run = |action, number| execute(&mut store, action, number);
        let pair = |writer, mod_revision, version| {
            Some(KeyState {
                writer: OperationId(writer),
                create_revision: 2,
                mod_revision,
                version,
            })
        };
        let put = run(Action::Put { key: 3 }, 7);
        assert_eq!(put, Outcome::Put { revision: 2, previous: None });
        let equal = |side| Expected { relation: Relation::Equal, side };
        let swap = |revision| Action::CompareAndSwap {
            key: 3,
            expected: equal(Side::ModRevision(revision)),
        };
        let swapped = run(swap(2), 8);
        assert_eq!(
            swapped,
            Outcome::Swapped { revision: 3, succeeded: true, current: pair(8, 3, 2) }
        );
        let missed = run(swap(2), 9);
        assert_eq!(
            missed,
            Outcome::Swapped { revision: 3, succeeded: false, current: pair(8, 3, 2) }
        );
        let swap_two = |version| Action::CompareTwo {
            keys: [3, 4],
            expected: [equal(Side::ModRevision(3)), equal(Side::Version(version))],
        };
        let current = [pair(8, 3, 2), None];
        let missed = run(swap_two(1), 13);
        assert_eq!(missed, Outcome::SwappedTwo { revision: 3, succeeded: false, current });
        let deleted = run(Action::Delete { key: 3 }, 10);
        assert_eq!(deleted, Outcome::Deleted { revision: 4, previous: pair(8, 3, 2) });
        let nothing = run(Action::Delete { key: 3 }, 11);
        assert_eq!(nothing, Outcome::Deleted { revision: 4, previous: None });
        let two = run(Action::PutTwo { first: 1, second: 2 }, 12);
        assert_eq!(two, Outcome::PutTwo { revision: 5 });
        let swap_two = Action::CompareTwo {
            keys: [1, 2],
            expected: [equal(Side::ModRevision(5)), equal(Side::Writer(OperationId(12)))],
        };
        let swapped = run(swap_two, 14);
        assert_eq!(
            swapped,
            Outcome::SwappedTwo { revision: 6, succeeded: true, current: [None, None] }
        );
        let all = store.snapshot().range(&Action::GetAll.to_range().unwrap()).unwrap();
        let Seen { revision, pairs, count, .. } = view_of(&all).unwrap();
        assert_eq!((revision, count, pairs.len(), pairs[0].0, pairs[1].0), (6, 2, 2, 1, 2));
        let selection = Selection {
            limit: 1,
            filter: Filter::MinMod(1),
            target: SortTarget::Key,
            order: SortOrder::Descend,
        };
        let some =
            store.snapshot().range(&Action::GetSome { selection }.to_range().unwrap()).unwrap();
        let Seen { pairs, count, more, .. } = view_of(&some).unwrap();
        assert_eq!((count, pairs.len(), pairs[0].0, more), (2, 1, 2, true));
    }

    #[test]
    fn touch_and_range_compare_outcomes_are_decoded() {
        let mut store = Store::new();
        let mut run = |action, number| execute(&mut store, action, number);
        let touch = Action::Touch { key: 1, other: 2 };
        assert_eq!(run(touch, 1), Outcome::NothingToKeep { revision: 1 });
        run(Action::Put { key: 1 }, 2);
        let kept =
            KeyState { writer: OperationId(2), create_revision: 2, mod_revision: 2, version: 1 };
        let touched = KeyState { mod_revision: 3, version: 2, ..kept };
        let expected =
            Outcome::Touched { revision: 3, previous: Some(kept), current: Some(touched) };
        assert_eq!(run(touch, 3), expected);
        let are_written = |relation, writer| Action::CompareSome {
            first: 1,
            last: 2,
            expected: Expected { relation, side: Side::Writer(OperationId(writer)) },
        };
        let first = Some(touched);
        let differ = Outcome::SwappedSome {
            revision: 3,
            succeeded: false,
            first,
            count: 2,
            mod_revisions: 6,
        };
        assert_eq!(run(are_written(Relation::Less, 3), 4), differ);
        let first =
            Some(KeyState { writer: OperationId(5), mod_revision: 4, version: 3, ..touched });
        let fit = Outcome::SwappedSome {
            revision: 4,
            succeeded: true,
            first,
            count: 0,
            mod_revisions: 0,
        };
        assert_eq!(run(are_written(Relation::Less, 4), 5), fit);
    }
}
