//! Checks that the history of each key group is linearizable (Herlihy and Wing 1990). Uses the
//! checker of `tenure-linearizability` with a minimal sequential model of three keys.
//!
//! Every response contains its revision, so the model also requires that revisions increase. The
//! revision of a write whose response was lost is unknown, unless a client has seen the written
//! value.

use std::collections::BTreeMap;

use tenure_linearizability::{History, Model, Verdict, check};

use super::Violation;
use crate::history::{
    ClientResponse, GroupRequest, Guard, KEYS, KeyState, Operation, Outcome, Seen,
};

pub(super) const CHECKER: &str = "linearizability";
/// The maximum number of steps that the linearizability search may take. It is many times what a
/// correct history needs.
const MAX_STEPS: u64 = 20_000_000;

/// The state of a key in the linearizability checker's model of the store. A revision is `None` if
/// it is unknown because the write had no response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Known {
    writer: u64,
    create_revision: Option<i64>,
    mod_revision: Option<i64>,
    version: i64,
}

/// The state of three keys in the linearizability checker's model of the store, with the last
/// revision that is known to have changed one of them. Each such group of keys is checked
/// independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
struct State {
    revision: i64,
    keys: [Option<Known>; KEYS as usize],
}

/// One operation as the linearizability checker's model receives it: the request and, if the
/// request puts a value, the operation's id, which identifies that value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Input {
    group: u32,
    ask: GroupRequest,
    writer: Option<u64>,
    /// The mod revision of the value that this operation writes, if any response has shown that
    /// value. It is used as the write's revision if the write itself got no response.
    seen_at: Option<i64>,
}

struct Group;

impl Model for Group {
    type State = State;
    type Input = Input;
    type Output = ClientResponse;
    type Key = u32;

    fn initial(&self) -> State {
        State::default()
    }

    fn step(&self, state: &State, input: &Input, output: Option<&ClientResponse>) -> Option<State> {
        let writes = state.is_changed_by(input.ask);
        let Some(response) = output else {
            return if writes { state.change(input, input.seen_at) } else { Some(*state) };
        };
        let is_possible = response.wrote == writes
            && state.revision <= response.revision
            && response.seen.iter().all(|seen| state.shows(*seen));
        match (is_possible, writes) {
            (false, _) => None,
            (true, false) => Some(*state),
            (true, true) => state.change(input, Some(response.revision)),
        }
    }

    fn is_read_only(&self, input: &Input, output: Option<&ClientResponse>) -> bool {
        !input.ask.is_write() || output.is_some_and(|response| !response.wrote)
    }

    fn partition(&self, input: &Input) -> Option<u32> {
        Some(input.group)
    }

    fn describe(&self, input: &Input, output: Option<&ClientResponse>) -> String {
        let name = input.writer.map(|writer| format!("op {writer} ")).unwrap_or_default();
        let Some(ClientResponse { revision, wrote, seen }) = output else {
            return format!("{name}{:?} → ?", input.ask);
        };
        let show = |seen: &Seen| {
            let pair = seen.pair.map_or("absent".to_owned(), |pair| pair.to_string());
            format!(", {}: {pair}", seen.key)
        };
        let seen: String = seen.iter().map(show).collect();
        let verb = if *wrote { "wrote" } else { "read" };
        format!("{name}{:?} → {verb} @{revision}{seen}", input.ask)
    }
}

impl State {
    fn key(&self, key: u8) -> Option<Known> {
        self.keys[usize::from(key)]
    }

    /// Whether the model's state of a key is compatible with what a response shows for that key.
    fn shows(&self, seen: Seen) -> bool {
        let is_same = |known: Option<i64>, shown| known.is_none_or(|known| known == shown);
        match (self.key(seen.key), seen.pair) {
            (None, None) => true,
            (None, Some(_)) | (Some(_), None) => false,
            (Some(known), Some(KeyState { writer, create_revision, mod_revision, version })) => {
                known.writer == writer
                    && known.version == version
                    && is_same(known.create_revision, create_revision)
                    && is_same(known.mod_revision, mod_revision)
            }
        }
    }

    fn is_changed_by(&self, ask: GroupRequest) -> bool {
        match ask {
            GroupRequest::Get(_) => false,
            GroupRequest::Put(_) => true,
            GroupRequest::Delete(scope) => scope.keys().any(|key| self.key(key).is_some()),
            GroupRequest::Swap { key, guard: Guard::Writer(id), .. } => {
                self.key(key).is_some_and(|known| known.writer == id)
            }
            // A write with an unknown revision was never seen, so no comparison by revision can
            // match it.
            GroupRequest::Swap { key, guard: Guard::ModRevision(revision), .. } => {
                match self.key(key) {
                    None => revision == 0,
                    Some(known) => known.mod_revision == Some(revision),
                }
            }
        }
    }

    /// Returns the state after a write that changes at least one key. `revision` is the write's
    /// revision, if known. Returns `None` if that revision is not newer than the state's.
    fn change(&self, input: &Input, revision: Option<i64>) -> Option<State> {
        if revision.is_some_and(|revision| revision <= self.revision) {
            return None;
        }
        let mut next = State { revision: revision.unwrap_or(self.revision), ..*self };
        for key in (0..KEYS).filter(|&key| input.ask.changes(key)) {
            let before = self.key(key);
            let put = |writer| Known {
                writer,
                create_revision: before.map_or(revision, |before| before.create_revision),
                mod_revision: revision,
                version: before.map_or(1, |before| before.version + 1),
            };
            next.keys[usize::from(key)] = input.writer.map(put);
        }
        Some(next)
    }
}

/// Maps the id of each operation whose value appears in a response to the revision at which the
/// value was written.
fn seen_writes(operations: &[Operation]) -> BTreeMap<u64, i64> {
    let seen =
        operations.iter().filter_map(Operation::response).flat_map(|response| &response.seen);
    seen.filter_map(|seen| seen.pair).map(|pair| (pair.writer, pair.mod_revision)).collect()
}

fn history(operations: &[Operation]) -> History<Input, ClientResponse> {
    let seen_writes = seen_writes(operations);
    let mut history = History::new();
    for operation in operations.iter().filter(|operation| operation.is_linearizable) {
        let &Operation { id, origin: asker, group, request: ask, called_us, ref outcome, .. } =
            operation;
        let names_itself = matches!(ask, GroupRequest::Put(_) | GroupRequest::Swap { .. });
        let input = Input {
            group,
            ask,
            writer: names_itself.then_some(id),
            seen_at: seen_writes.get(&id).copied(),
        };
        // A read without a response constrains nothing, and a refused operation had no effect.
        match outcome {
            Outcome::Refused => {}
            Outcome::Unknown if !ask.is_write() => {}
            Outcome::Unknown => {
                history.invoke(asker.client, input, called_us);
            }
            Outcome::Completed { response, at_us } => {
                let entry = history.invoke(asker.client, input, called_us);
                history.complete(entry, response.clone(), *at_us);
            }
        }
    }
    history
}

pub(super) fn verdict_of(operations: &[Operation]) -> Result<(), Violation> {
    let history = history(operations);
    match check(&Group, &history, MAX_STEPS) {
        Verdict::Linearizable { .. } => Ok(()),
        Verdict::Violation(violation) => {
            Err(Violation::new(CHECKER, violation.explain(&Group, &history)))
        }
        spent @ Verdict::BudgetSpent { .. } => Err(Violation::new(CHECKER, spent.to_string())),
    }
}
