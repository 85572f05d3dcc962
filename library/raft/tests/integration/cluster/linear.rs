//! Checks that the clients' operations are linearizable: every operation appears to take effect at
//! one instant between its call and its response (behaviour L1). This module has the sequential
//! model; `tenure-linearizability` does the search.

use tenure_linearizability::{History, HistoryOf, Model, Verdict};

use super::{ClientResponse, Operation};

/// The limit on the linearizability checker's search steps for one key. It is many times what these
/// short histories need.
const MAX_STEPS: u64 = 1_000_000;

/// Checks the history of every key, and returns a description of the first violation as the error.
///
/// Panics if a command is neither `put` nor `get`, or if the search exceeds its budget, so that an
/// undecided history counts neither as accepted nor as rejected.
pub(crate) fn check(operations: &[Operation]) -> Result<(), String> {
    let history = history(operations);
    match tenure_linearizability::check(&Register, &history, MAX_STEPS) {
        Verdict::Linearizable { .. } => Ok(()),
        Verdict::Violation(violation) => Err(violation.explain(&Register, &history)),
        verdict @ Verdict::BudgetSpent { .. } => panic!("{verdict}"),
    }
}

/// Converts the operations to a history for the linearizability checker, with a separate client id
/// for each operation.
fn history(operations: &[Operation]) -> HistoryOf<Register> {
    let mut history = History::new();
    for (client, operation) in (0..).zip(operations) {
        let id = history.invoke(client, Request::parse(&operation.command), operation.called);
        match &operation.completion {
            Some((at, ClientResponse::Done(value))) => {
                history.complete(id, value.clone(), *at);
            }
            Some((_, ClientResponse::NotDone)) => history.withdraw(id),
            // The operation may take effect at any time after its call, or never.
            Some((_, ClientResponse::Unknown)) | None => {}
        }
    }
    history
}

/// A client's command.
#[derive(PartialEq, Debug)]
enum Request {
    Put { key: String, value: String },
    Get { key: String },
}

impl Request {
    fn parse(command: &str) -> Request {
        let words: Vec<&str> = command.splitn(3, ' ').collect();
        match words[..] {
            ["put", key, value] => Request::Put { key: key.to_owned(), value: value.to_owned() },
            ["get", key] => Request::Get { key: key.to_owned() },
            _ => panic!("the model has no command `{command}`"),
        }
    }
}

/// The sequential model of one key. The value is empty at first, and every command returns the
/// resulting value.
struct Register;

impl Model for Register {
    type State = String;
    type Input = Request;
    type Output = String;
    type Key = String;

    fn initial(&self) -> String {
        String::new()
    }

    fn step(&self, state: &String, request: &Request, output: Option<&String>) -> Option<String> {
        let next = match request {
            Request::Put { value, .. } => value,
            Request::Get { .. } => state,
        };
        output.is_none_or(|output| output == next).then(|| next.clone())
    }

    fn is_read_only(&self, request: &Request, _: Option<&String>) -> bool {
        matches!(request, Request::Get { .. })
    }

    fn partition(&self, request: &Request) -> Option<String> {
        let (Request::Put { key, .. } | Request::Get { key }) = request;
        Some(key.clone())
    }
}
