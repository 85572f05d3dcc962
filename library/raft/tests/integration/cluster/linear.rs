//! Checks that clients' operations on one key are linearizable: every operation appears to take
//! effect at one instant between its call and its response (behaviour L1). The check is a simple
//! search over all orders that are consistent with the call and response times.

use std::collections::BTreeSet;

use super::{ClientResponse, Moment, Operation};

/// A client's operation on the key, with the value that it wrote or read.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Action {
    Put(String),
    Get(String),
}

/// An operation with its call and response times. An operation without a response may have taken
/// effect at any time after its call, or never.
#[derive(Clone, Debug)]
struct Span {
    called: Moment,
    returned: Option<Moment>,
    action: Action,
}

/// Whether the operations on `key` are linearizable. Panics if there are more than 64 of them.
pub(crate) fn is_linearizable(operations: &[Operation], key: &str) -> bool {
    let spans: Vec<Span> = operations.iter().filter_map(|operation| span(operation, key)).collect();
    assert!(spans.len() <= 64, "the search is for short histories");
    search(&spans, 0, "", &mut BTreeSet::new())
}

fn span(operation: &Operation, key: &str) -> Option<Span> {
    let words: Vec<&str> = operation.command.splitn(3, ' ').collect();
    if words.get(1) != Some(&key) {
        return None;
    }
    let called = operation.called;
    match (words[0], &operation.answered) {
        ("put", Some((at, ClientResponse::Done(_)))) => {
            Some(Span { called, returned: Some(*at), action: Action::Put(words[2].to_owned()) })
        }
        ("put", Some((_, ClientResponse::Unknown)) | None) => {
            Some(Span { called, returned: None, action: Action::Put(words[2].to_owned()) })
        }
        ("get", Some((at, ClientResponse::Done(value)))) => {
            Some(Span { called, returned: Some(*at), action: Action::Get(value.clone()) })
        }
        _ => None,
    }
}

/// Whether the remaining operations can be linearized after those in the bit set `done`, which left
/// the key at `value`. `seen` memoizes the states already explored.
fn search(spans: &[Span], done: u64, value: &str, seen: &mut BTreeSet<(u64, String)>) -> bool {
    let open = || spans.iter().enumerate().filter(|(position, _)| done & (1 << position) == 0);
    let Some(first_return) = open().filter_map(|(_, span)| span.returned).min() else {
        return true;
    };
    if !seen.insert((done, value.to_owned())) {
        return false;
    }
    open().filter(|(_, span)| span.called <= first_return).any(|(position, span)| {
        let done = done | (1 << position);
        match &span.action {
            Action::Put(new) => search(spans, done, new, seen),
            Action::Get(got) => got == value && search(spans, done, value, seen),
        }
    })
}
