//! The clients of Maelstrom's workload `lin-kv`, and the check of their history.
//!
//! A client has one request at a time. It waits for the outcome until the run ends, and repeats the
//! request only when a step says so.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::json;
use tenure_linearizability::{History, Model, OpId, Verdict, check};

use crate::protocol::{DEFINITE_ERRORS, NodeId, Response};
use crate::rule::{Finding, Rule};
use crate::script::Operation;
use crate::trace::Request;

/// The maximum number of steps in a search for a linearization.
const MAX_SEARCH_STEPS: u64 = 1_000_000;
const KEY_DOES_NOT_EXIST: u64 = 20;
const PRECONDITION_FAILED: u64 = 22;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Command {
    Read,
    Write(u64),
    Cas { from: u64, to: u64 },
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Outcome {
    Done,
    Value(u64),
    Missing,
    Mismatch,
    Refused(u64),
    Unknown(u64),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Done => write!(f, "ok"),
            Outcome::Value(value) => write!(f, "value {value}"),
            Outcome::Missing => write!(f, "no such key"),
            Outcome::Mismatch => write!(f, "the value differs"),
            Outcome::Refused(code) => write!(f, "error {code} (not executed)"),
            Outcome::Unknown(code) => write!(f, "error {code} (outcome unknown)"),
        }
    }
}

/// The sequential specification of one key.
struct Register;

impl Model for Register {
    type State = Option<u64>;
    type Input = Command;
    type Output = Outcome;
    type Key = ();

    fn initial(&self) -> Option<u64> {
        None
    }

    fn step(
        &self,
        state: &Option<u64>,
        command: &Command,
        outcome: Option<&Outcome>,
    ) -> Option<Option<u64>> {
        let (expected, next) = match (*command, *state) {
            (Command::Write(value), _) => (Outcome::Done, Some(value)),
            (_, None) => (Outcome::Missing, None),
            (Command::Read, Some(value)) => (Outcome::Value(value), *state),
            (Command::Cas { from, to }, Some(value)) if value == from => (Outcome::Done, Some(to)),
            (Command::Cas { .. }, Some(_)) => (Outcome::Mismatch, *state),
        };
        outcome.is_none_or(|outcome| *outcome == expected).then_some(next)
    }

    fn is_read_only(&self, command: &Command, outcome: Option<&Outcome>) -> bool {
        *command == Command::Read || outcome.is_some_and(|outcome| *outcome != Outcome::Done)
    }

    fn partition(&self, _: &Command) -> Option<()> {
        Some(())
    }
}

struct Call {
    client: u64,
    key: char,
    command: Command,
    id: OpId,
    outcome: Option<Outcome>,
    record: Request,
    body: String,
    is_repeated: bool,
    /// Whether responses are lost until the client repeats the request.
    is_disconnected: bool,
}

impl Call {
    fn describe(&self) -> String {
        let Request { node, text, sent_ms, response } = &self.record;
        let response = match response {
            Some((at_ms, text)) => format!("got “{text}” at {at_ms} ms"),
            None => "has no response".to_owned(),
        };
        format!("“{text}”, sent to {node} at {sent_ms} ms, {response}")
    }

    /// Returns the value that the key had just after this call, if the response proves one.
    fn observed(&self) -> Option<u64> {
        match (self.command, self.outcome?) {
            (Command::Write(value) | Command::Cas { to: value, .. }, Outcome::Done)
            | (_, Outcome::Value(value)) => Some(value),
            _ => None,
        }
    }
}

/// All clients and their requests. Request `n`, counted from 1, has the `msg_id` `n`, and writes
/// `n` or 0.
#[derive(Default)]
pub(crate) struct Clients {
    calls: Vec<Call>,
    histories: BTreeMap<char, History<Command, Outcome>>,
    /// The clients that have a request with an unknown outcome.
    busy: BTreeSet<u64>,
    /// A logical clock, which orders the requests and responses within a millisecond.
    clock: u64,
    /// The node that sent the latest successful response.
    pub(crate) last_server: Option<NodeId>,
    pub(crate) is_inconclusive: bool,
}

impl Clients {
    /// Begins a request. Returns the client's name, the message's body, and the request in words.
    pub(crate) fn request(
        &mut self,
        sent_ms: u64,
        node: NodeId,
        operation: Operation,
        key: char,
    ) -> (String, String, String) {
        let number = self.calls.len() as u64 + 1;
        let (command, text, mut body) = match operation {
            Operation::Read => (Command::Read, format!("read {key}"), json!({ "type": "read" })),
            Operation::Write | Operation::WriteZero => {
                let value = if operation == Operation::Write { number } else { 0 };
                let body = json!({ "type": "write", "value": value });
                (Command::Write(value), format!("write {key}={value}"), body)
            }
            Operation::Cas => {
                let mut earlier = self.calls.iter().rev().filter(|call| call.key == key);
                // Some expect the next request's value. They fail, unless they are applied again.
                let seen = earlier.find_map(Call::observed).filter(|_| !number.is_multiple_of(3));
                let from = seen.unwrap_or(number + 1);
                let body = json!({ "type": "cas", "from": from, "to": number });
                (Command::Cas { from, to: number }, format!("cas {key} {from}→{number}"), body)
            }
        };
        body["key"] = json!(key);
        body["msg_id"] = json!(number);
        let client = (1..number).find(|client| !self.busy.contains(client)).unwrap_or(number);
        self.busy.insert(client);
        self.clock += 1;
        let id = self.histories.entry(key).or_default().invoke(client, command, self.clock);
        let record = Request { node, text: text.clone(), sent_ms, response: None };
        self.calls.push(Call {
            client,
            key,
            command,
            id,
            outcome: None,
            record,
            body: body.to_string(),
            is_repeated: false,
            is_disconnected: false,
        });
        (format!("c{client}"), body.to_string(), text)
    }

    /// Returns the position of the latest write or compare-and-set of `key` without an outcome.
    pub(crate) fn last_open(&self, key: char) -> Option<usize> {
        self.calls.iter().rposition(|call| {
            call.key == key
                && call.command != Command::Read
                && matches!(call.outcome, None | Some(Outcome::Unknown(_)))
        })
    }

    /// Repeats the request at [`Clients::last_open`]. The result is as for a new request.
    pub(crate) fn retry(&mut self, key: char) -> Option<(String, String, String)> {
        let position = self.last_open(key)?;
        let call = &mut self.calls[position];
        call.is_repeated = true;
        call.is_disconnected = false;
        call.outcome = None;
        call.record.response = None;
        Some((format!("c{}", call.client), call.body.clone(), call.record.text.clone()))
    }

    /// Loses the outstanding responses to the requests that were first sent to `node`.
    pub(crate) fn disconnect(&mut self, node: NodeId) {
        for call in self.calls.iter_mut().filter(|call| call.record.node == node) {
            call.is_disconnected = true;
        }
    }

    /// Fails with the reason if `response` is not a possible response to a request.
    pub(crate) fn validate(&self, response: &Response) -> Result<(), String> {
        self.outcome_of(response).map(drop)
    }

    fn outcome_of(&self, response: &Response) -> Result<Outcome, String> {
        let Response { client, in_reply_to, .. } = response;
        let call = (self.calls.get(in_reply_to.wrapping_sub(1)))
            .filter(|call| format!("c{}", call.client) == *client)
            .ok_or_else(|| format!("that client sent no request with msg_id {in_reply_to}"))?;
        Ok(match (response.kind.as_str(), call.command) {
            ("write_ok", Command::Write(_)) | ("cas_ok", Command::Cas { .. }) => Outcome::Done,
            ("read_ok", Command::Read) => {
                // Some languages decode every number as a float, and write 1 as 1.0.
                let value = response.value.as_f64().filter(|value| value.fract() == 0.0);
                let reason = "value must be a number that was written; a missing key is error 20";
                Outcome::Value(value.ok_or(reason)? as u64)
            }
            ("error", command) => match (response.code.ok_or("an error needs a code")?, command) {
                (KEY_DOES_NOT_EXIST, Command::Read | Command::Cas { .. }) => Outcome::Missing,
                (PRECONDITION_FAILED, Command::Cas { .. }) => Outcome::Mismatch,
                (code, _) if DEFINITE_ERRORS.contains(&code) => Outcome::Refused(code),
                (code, _) => Outcome::Unknown(code),
            },
            _ => return Err(format!("its type does not fit the request “{}”", call.record.text)),
        })
    }

    /// Records a valid response, and returns it in words. Only a request's first response counts.
    pub(crate) fn on_response(
        &mut self,
        at_ms: u64,
        node: NodeId,
        response: &Response,
        findings: &mut Vec<Finding>,
    ) -> Option<String> {
        let outcome = self.outcome_of(response).expect("the response was validated");
        let call = &mut self.calls[response.in_reply_to - 1];
        // The failure of one attempt says nothing about the others.
        let is_failure = matches!(outcome, Outcome::Refused(_) | Outcome::Unknown(_));
        if call.outcome.is_some() || call.is_disconnected || (call.is_repeated && is_failure) {
            return None;
        }
        call.outcome = Some(outcome);
        call.record.response = Some((at_ms, outcome.to_string()));
        let text = format!("{node} responds to “{}”: {outcome}", call.record.text);
        let history = self.histories.entry(call.key).or_default();
        self.clock += 1;
        match outcome {
            Outcome::Unknown(_) => return Some(text),
            Outcome::Refused(_) => history.withdraw(call.id),
            Outcome::Done | Outcome::Value(_) | Outcome::Missing | Outcome::Mismatch => {
                history.complete(call.id, outcome, self.clock);
                self.last_server = Some(node);
            }
        }
        self.busy.remove(&call.client);
        // A write that has just succeeded can always be placed last.
        if !matches!((call.command, outcome), (Command::Write(_), Outcome::Done)) {
            let key = call.key;
            findings.extend(self.check(key));
        }
        Some(text)
    }

    fn check(&mut self, key: char) -> Option<Finding> {
        let verdict = check(&Register, &self.histories[&key], MAX_SEARCH_STEPS);
        self.is_inconclusive |= matches!(verdict, Verdict::BudgetSpent { .. });
        let Verdict::Violation(violation) = verdict else { return None };
        let call = |id: &OpId| {
            let call = self.calls.iter().find(|call| call.key == key && call.id == *id);
            call.expect("each operation is a call")
        };
        let stuck = call(&violation.stuck);
        let has_failed = |call: &&Call| {
            !matches!(call.outcome, None | Some(Outcome::Done | Outcome::Unknown(_)))
        };
        let is_writer = |call: &&Call| match call.command {
            Command::Write(to) | Command::Cas { to, .. } => {
                call.key == key && stuck.observed() == Some(to)
            }
            Command::Read => false,
        };
        let writer = self.calls.iter().filter(is_writer).min_by_key(has_failed);
        let latest = violation.longest.iter().rev().map(call).find(|it| it.observed().is_some());
        let conflict = match writer.filter(has_failed).or(latest) {
            Some(other) if writer.is_some() || stuck.observed().is_none() => other.describe(),
            _ => "no request wrote such a value to that key".to_owned(),
        };
        Some((Rule::Linearizability, format!("{}, although {conflict}", stuck.describe())))
    }

    /// Returns the number of requests so far.
    pub(crate) fn count(&self) -> usize {
        self.calls.len()
    }

    /// Whether a request after the first `count` has been executed and has a response.
    pub(crate) fn is_served_after(&self, count: usize) -> bool {
        let mut outcomes = self.calls[count..].iter().filter_map(|call| call.outcome);
        outcomes.any(|outcome| !matches!(outcome, Outcome::Refused(_) | Outcome::Unknown(_)))
    }

    /// Describes the latest request and its response.
    pub(crate) fn describe_last(&self) -> String {
        self.calls.last().map(Call::describe).unwrap_or_default()
    }

    pub(crate) fn keys(&self) -> Vec<char> {
        self.histories.keys().copied().collect()
    }

    pub(crate) fn into_requests(self) -> Vec<Request> {
        self.calls.into_iter().map(|call| call.record).collect()
    }
}
