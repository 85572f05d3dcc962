//! Tests of operation ids, and of invalid uses of a history.

use super::*;

#[test]
fn id_of_a_withdrawn_operation_is_not_reused() {
    let mut history: History<&str, ()> = History::new();
    let first = history.invoke(1, "a", 0);
    history.withdraw(first);
    let second = history.invoke(1, "b", 0);
    assert_ne!(first, second);
    let left: Vec<OpId> = history.operations().map(|(id, _)| id).collect();
    assert_eq!(left, [second]);
}

#[test]
#[should_panic(expected = "#0 is completed once")]
fn a_second_response_is_refused() {
    let mut history = History::new();
    let id = history.invoke(1, "a", 0);
    history.complete(id, (), 1);
    history.complete(id, (), 2);
}

#[test]
#[should_panic(expected = "#0 is completed at 4, before its call at 5")]
fn a_response_before_the_call_is_refused() {
    let mut history = History::new();
    let id = history.invoke(1, "a", 5);
    history.complete(id, (), 4);
}

#[test]
#[should_panic(expected = "#0 was completed, so it has happened")]
fn completed_operation_cannot_be_withdrawn() {
    let mut history = History::new();
    let id = history.invoke(1, "a", 0);
    history.complete(id, (), 1);
    history.withdraw(id);
}
