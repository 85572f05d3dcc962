//! Tests of the checkers: correct histories must pass, and incorrect ones must fail with the
//! expected violation.

use super::*;
use crate::history::{ClientResponse, GroupRequest, Guard, KeyState, Origin, Outcome, Scope, Seen};

/// A builder of test histories. Time advances with each request and each response.
#[derive(Default)]
struct HistoryBuilder {
    operations: Vec<Operation>,
    now_us: u64,
    floor: i64,
}

#[expect(clippy::unnecessary_wraps, reason = "keys are there or not, and this one is")]
fn pair(writer: u64, mod_revision: i64) -> Option<KeyState> {
    Some(KeyState { writer, create_revision: mod_revision, mod_revision, version: 1 })
}

/// Returns the state of a key after `writer` has overwritten its state `before`.
fn again(before: Option<KeyState>, writer: u64, mod_revision: i64) -> Option<KeyState> {
    before.map(|before| KeyState { writer, mod_revision, version: before.version + 1, ..before })
}

fn one(key: u8, pair: Option<KeyState>) -> Vec<Seen> {
    vec![Seen { key, pair }]
}

impl HistoryBuilder {
    fn call(&mut self, ask: GroupRequest) -> u64 {
        self.now_us += 1;
        let id = self.operations.len() as u64;
        let asker = Origin { client: id, member: 0, connection: id };
        let called_us = self.now_us;
        let floor = self.floor;
        let outcome = Outcome::Unknown;
        let operation = Operation {
            id,
            origin: asker,
            group: 0,
            request: ask,
            is_linearizable: true,
            called_us,
            floor,
            outcome,
        };
        self.operations.push(operation);
        id
    }

    fn respond(&mut self, id: u64, revision: i64, wrote: bool, seen: Vec<Seen>) {
        self.now_us += 1;
        let operation = &mut self.operations[id as usize];
        if operation.is_linearizable {
            self.floor = self.floor.max(revision);
        }
        let response = ClientResponse { revision, wrote, seen };
        operation.outcome = Outcome::Completed { response, at_us: self.now_us };
    }

    fn put(&mut self, key: u8, before: Option<KeyState>, revision: i64) -> u64 {
        let id = self.call(GroupRequest::Put(key));
        self.respond(id, revision, true, one(key, before));
        id
    }

    fn get(&mut self, key: u8, pair: Option<KeyState>, revision: i64) {
        let id = self.call(GroupRequest::Get(Scope::One(key)));
        self.respond(id, revision, false, one(key, pair));
    }

    /// Records a serializable read and its response. All such reads use connection 99, and thus one
    /// server process.
    fn get_serializable(&mut self, key: u8, pair: Option<KeyState>, revision: i64) {
        let id = self.call(GroupRequest::Get(Scope::One(key)));
        let operation = &mut self.operations[id as usize];
        operation.is_linearizable = false;
        operation.origin.connection = 99;
        self.respond(id, revision, false, one(key, pair));
    }

    #[track_caller]
    fn passes(&self) {
        assert_eq!(verdict_of(&self.operations), Ok(()));
    }

    #[track_caller]
    fn fails(&self, checker_name: &str, what: &str) -> Violation {
        let violation = verdict_of(&self.operations).expect_err("something is wrong");
        assert!(
            violation.checker == checker_name && violation.what.contains(what),
            "{}: {}",
            violation.checker,
            violation.what
        );
        violation
    }
}

const ORDER: &str = "revisions-follow-real-time";
const CHANGES: &str = "one-change-per-revision";
const LINEAR: &str = "linearizability";

#[test]
fn a_valid_history_passes() {
    let mut books = HistoryBuilder::default();
    let first = books.put(0, None, 2);
    let lost = books.call(GroupRequest::Put(0));
    let second = again(pair(first, 2), lost, 3);
    books.get(0, second, 3);
    let swap = books.call(GroupRequest::Swap { key: 0, guard: Guard::ModRevision(3), also: 1 });
    books.respond(swap, 4, true, [one(0, second), one(1, None)].concat());
    books.get(1, pair(swap, 4), 4);
    books.get_serializable(0, second, 3);
    let third = again(second, swap, 4);
    let failed = books.call(GroupRequest::Swap { key: 0, guard: Guard::Writer(first), also: 2 });
    books.respond(failed, 4, false, [one(0, third), one(1, pair(swap, 4)), one(2, None)].concat());
    let delete = books.call(GroupRequest::Delete(Scope::All));
    books.respond(delete, 5, true, [one(0, third), one(1, pair(swap, 4)), one(2, None)].concat());
    books.get(0, None, 5);
    books.passes();
}

#[test]
fn lost_write_is_detected() {
    let mut books = HistoryBuilder::default();
    books.put(0, None, 2);
    books.get(0, None, 2);
    books.fails(LINEAR, "cannot be linearized");
}

#[test]
fn lost_write_with_a_revision_rollback_is_detected() {
    let mut books = HistoryBuilder::default();
    books.put(0, None, 2);
    books.put(1, None, 3);
    books.get(0, None, 2);
    books.fails(ORDER, "must be 3 or later");
}

#[test]
fn a_stale_read_is_detected() {
    let mut books = HistoryBuilder::default();
    let first = books.put(0, None, 2);
    books.put(0, pair(first, 2), 3);
    books.get(0, pair(first, 2), 2);
    books.fails(ORDER, "must be 3 or later");
}

#[test]
fn a_stale_value_under_a_new_revision_is_detected() {
    let mut books = HistoryBuilder::default();
    let first = books.put(0, None, 2);
    books.put(0, pair(first, 2), 3);
    books.get(0, pair(first, 2), 3);
    books.fails(CHANGES, "was changed at 3");
}

#[test]
fn duplicate_revision_is_detected() {
    let mut books = HistoryBuilder::default();
    let first = books.call(GroupRequest::Put(0));
    let second = books.call(GroupRequest::Put(1));
    books.respond(first, 2, true, one(0, None));
    books.respond(second, 2, true, one(1, None));
    books.fails(CHANGES, "revision 2 was made by op 0 and by op 1");
}

#[test]
fn write_applied_twice_is_detected() {
    let mut books = HistoryBuilder::default();
    let first = books.put(0, None, 2);
    books.get(0, again(pair(first, 2), first, 3), 3);
    books.fails(CHANGES, "at revision 2 and at 3");
}

#[test]
fn rejected_write_that_was_applied_is_detected() {
    let mut books = HistoryBuilder::default();
    let refused = books.call(GroupRequest::Put(0));
    books.operations[refused as usize].outcome = Outcome::Refused;
    books.get(0, pair(refused, 2), 2);
    books.fails(CHANGES, "was refused, and is seen");
}

#[test]
fn diverged_members_are_detected_by_serializable_reads() {
    let mut books = HistoryBuilder::default();
    let first = books.call(GroupRequest::Put(0));
    let second = books.call(GroupRequest::Put(0));
    books.get_serializable(0, pair(first, 2), 2);
    books.get_serializable(0, pair(second, 2), 2);
    books.fails(CHANGES, "revision 2 was made by");
}

#[test]
fn member_whose_revision_goes_backwards_is_detected() {
    let mut books = HistoryBuilder::default();
    let first = books.put(0, None, 2);
    books.get_serializable(0, pair(first, 2), 2);
    books.get_serializable(0, None, 1);
    books.fails(ORDER, "went backwards");
}

#[test]
fn partially_applied_transaction_is_detected() {
    let mut books = HistoryBuilder::default();
    let swap = books.call(GroupRequest::Swap { key: 0, guard: Guard::ModRevision(0), also: 1 });
    books.respond(swap, 2, true, [one(0, None), one(1, None)].concat());
    books.get(0, pair(swap, 2), 2);
    books.get(1, None, 2);
    books.fails(LINEAR, "cannot be linearized");
}

#[test]
fn a_swap_that_should_have_failed_is_detected() {
    let mut books = HistoryBuilder::default();
    let first = books.put(0, None, 2);
    let second = books.put(0, pair(first, 2), 3);
    let swap = books.call(GroupRequest::Swap { key: 0, guard: Guard::ModRevision(2), also: 1 });
    books.respond(swap, 4, true, [one(0, again(pair(first, 2), second, 3)), one(1, None)].concat());
    books.fails(LINEAR, "cannot be linearized");
}

#[test]
fn a_deleted_key_that_comes_back_is_detected() {
    let mut books = HistoryBuilder::default();
    let first = books.put(0, None, 2);
    let delete = books.call(GroupRequest::Delete(Scope::One(0)));
    books.respond(delete, 3, true, one(0, pair(first, 2)));
    books.get(0, pair(first, 2), 3);
    books.fails(CHANGES, "was changed at 3");
}

#[test]
fn write_without_a_response_must_stay_visible_once_read() {
    let mut books = HistoryBuilder::default();
    let lost = books.call(GroupRequest::Put(0));
    books.get(0, pair(lost, 2), 2);
    books.get(0, None, 2);
    books.fails(LINEAR, "cannot be linearized");
}
