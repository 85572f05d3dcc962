//! The record of a run, from which any moment of it can be drawn. Times are in milliseconds.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use crate::protocol::{Configuration, NodeId, ReportedState, Role, kind_of};
use crate::rule::Violation;
use crate::script::{Link, Step};

/// The record of a run. Its texts include the program's output, which is untrusted.
#[derive(Default)]
pub struct Trace {
    /// The time at which the run ended.
    pub length_ms: u64,
    /// The steps that were executed, including those of the recovery phase.
    pub steps: Vec<Step>,
    /// The nodes' states, with one element for each change.
    pub states: Vec<StateChange>,
    /// The messages between nodes, in the order in which they were sent.
    pub messages: Vec<Message>,
    /// The cuts and repairs of links: the time, the link, and whether it is now cut.
    pub links: Vec<(u64, Link, bool)>,
    /// The clients' requests, in the order in which they were sent.
    pub requests: Vec<Request>,
    /// The notable events, in words.
    pub events: Vec<Event>,
    /// All inputs and outputs of the nodes.
    pub exchanges: Vec<Exchange>,
    /// The declarations and omissions of the program that have spared it faults or checks.
    pub exemptions: Vec<&'static str>,
    /// Whether the run was not fully checked: the search for a linearization gave up, or the
    /// recovery stalled while liveness was ignored.
    pub is_inconclusive: bool,
    /// The violation that ended the run, if any.
    pub violation: Option<Violation>,
}

/// The status of a node's process.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Health {
    /// The process is not running.
    #[default]
    Down,
    /// The process is running.
    Up,
    /// The process is paused.
    Paused,
}

/// The state of a node, which is valid until that node's next change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateChange {
    /// The time of the change.
    pub at_ms: u64,
    /// The node.
    pub node: NodeId,
    /// The status of the node's process.
    pub health: Health,
    /// The time at which the node asked for its next tick, and the time of that tick.
    pub timer_ms: Option<(u64, u64)>,
    /// The state that the node reported last.
    pub state: Arc<NodeState>,
}

/// The variables of the paper's figure 2, as a node has reported them.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct NodeState {
    /// The role.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The vote in the current term.
    pub voted_for: Option<NodeId>,
    /// The commit index.
    pub commit_index: u64,
    /// The index of the last applied entry; the commit index if no state machine is reported.
    pub last_applied: u64,
    /// The content of the state machine, as JSON with sorted keys, if the node reports it.
    pub state_machine: Option<Arc<str>>,
    /// The index of the last compacted entry; 0 for none.
    pub snapshot_index: u64,
    /// The term of the last compacted entry, if the node reports it.
    pub snapshot_term: Option<u64>,
    /// The entries after `snapshot_index`.
    pub log: Arc<Vec<Entry>>,
    /// A leader's nextIndex for each follower.
    pub next_index: BTreeMap<NodeId, u64>,
    /// A leader's matchIndex for each follower.
    pub match_index: BTreeMap<NodeId, u64>,
    /// The configuration that is in force at the node.
    pub configuration: Arc<Configuration>,
}

/// A log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term in which the entry was created.
    pub term: u64,
    /// The command, as JSON with sorted keys.
    pub command: Arc<str>,
}

impl NodeState {
    /// Returns the index of the last entry; 0 for none.
    pub fn last_index(&self) -> u64 {
        self.snapshot_index + self.log.len() as u64
    }

    /// Returns the term and the index of the last entry, unless that term is not reported. The more
    /// up-to-date log has the greater result.
    pub(crate) fn last_entry(&self) -> Option<(u64, u64)> {
        match self.last_index() {
            0 => Some((0, 0)),
            index => Some((self.log.last().map(|it| it.term).or(self.snapshot_term)?, index)),
        }
    }

    /// Returns the entry at `index`, unless it is compacted or beyond the log.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.log.get(usize::try_from(index.checked_sub(self.snapshot_index + 1)?).ok()?)
    }

    /// Returns the entries with their indexes.
    pub fn entries(&self) -> impl Iterator<Item = (u64, &Entry)> {
        (self.snapshot_index + 1..).zip(self.log.iter())
    }

    /// Whether the log has `entry` at `index`, or the snapshot covers that index.
    pub(crate) fn contains(&self, index: u64, entry: &Entry) -> bool {
        index <= self.snapshot_index || self.entry(index) == Some(entry)
    }

    /// Returns the state after `report`, which may omit the unchanged beginning of the log.
    pub(crate) fn updated(
        &self,
        report: ReportedState,
        configuration: Arc<Configuration>,
    ) -> Result<NodeState, String> {
        let snapshot_index = u64::from(report.snapshot_index);
        let log_from = report.log_from.map_or(snapshot_index + 1, u64::from);
        if log_from <= snapshot_index {
            return Err("log_from must be greater than snapshot_index".to_owned());
        }
        let mut log = Vec::new();
        for index in snapshot_index + 1..log_from {
            let entry = self.entry(index).ok_or_else(|| {
                format!("log_from is {log_from}, but the previous state has no entry {index}")
            })?;
            log.push(entry.clone());
        }
        for entry in report.log.unwrap_or_default() {
            if entry.term == 0 {
                return Err("an entry has term 0; leave out a placeholder at index 0".to_owned());
            }
            log.push(Entry { term: entry.term, command: canonical(entry.command) });
        }
        let last_applied = match report.state_machine {
            Some(_) => report.last_applied.ok_or("a state_machine needs its last_applied")?,
            None => report.last_applied.unwrap_or(report.commit_index),
        };
        let last_index = snapshot_index + log.len() as u64;
        if u64::from(last_applied) > last_index.max(report.commit_index.into()) {
            return Err(format!(
                "last_applied is {last_applied}, but the log ends at {last_index}"
            ));
        }
        let is_leader = report.role == Role::Leader;
        let is_same_log = snapshot_index == self.snapshot_index && log == *self.log;
        Ok(NodeState {
            configuration,
            role: report.role,
            term: report.term,
            voted_for: report.voted_for,
            commit_index: report.commit_index.into(),
            last_applied: last_applied.into(),
            state_machine: report.state_machine.map(canonical),
            snapshot_index,
            snapshot_term: report.snapshot_term.filter(|_| snapshot_index > 0),
            log: if is_same_log { Arc::clone(&self.log) } else { Arc::new(log) },
            next_index: report.next_index.filter(|_| is_leader).unwrap_or_default(),
            match_index: report.match_index.filter(|_| is_leader).unwrap_or_default(),
        })
    }
}

/// Returns `value` as JSON in a form in which equal values have equal texts.
fn canonical(mut value: Value) -> Arc<str> {
    value.sort_all_objects();
    restore_integers(&mut value);
    value.to_string().into()
}

/// Replaces numbers like `1.0` with `1`. Some JSON libraries decode all numbers as floats, so a
/// follower can report another spelling than the leader that created the value.
fn restore_integers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(restore_integers),
        Value::Object(fields) => fields.values_mut().for_each(restore_integers),
        Value::Number(number) if number.is_f64() => {
            // Rust prints a whole float without a fraction or an exponent.
            let text = number.as_f64().expect("the number is a float").to_string();
            if let Ok(integer) = text.parse::<i64>() {
                *number = integer.into();
            }
        }
        _ => {}
    }
}

/// A message between two nodes. A duplicate is a message of its own.
#[derive(Clone, Debug)]
pub struct Message {
    /// The time at which the message was sent.
    pub sent_ms: u64,
    /// The time at which the message arrives, or would have arrived if it is lost.
    pub arrives_ms: u64,
    /// The time at which the network dropped the message, if it did.
    pub lost_ms: Option<u64>,
    /// The sender and the receiver.
    pub link: Link,
    /// The sender's term.
    pub term: u64,
    /// The client, if the message is a forwarded request.
    pub client: Option<String>,
    /// The body, which is JSON.
    pub body: Arc<str>,
    /// Whether the message is a follower's reply that must have been created in `term`.
    pub(crate) is_reply_in_term: bool,
}

impl Message {
    /// Returns the `type` of the body.
    pub fn kind(&self) -> String {
        kind_of(&self.body)
    }
}

/// A client's request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The node to which the request was sent.
    pub node: NodeId,
    /// The request in words, such as `write a=1`.
    pub text: String,
    /// The time at which the request was sent, and arrived.
    pub sent_ms: u64,
    /// The time of the response, and the response in words.
    pub response: Option<(u64, String)>,
}

/// A notable event of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// The time of the event.
    pub at_ms: u64,
    /// The node that the event concerns, if it concerns a single one.
    pub node: Option<NodeId>,
    /// The category.
    pub kind: EventKind,
    /// The description.
    pub text: String,
}

/// The category of an [`Event`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// A node becomes the leader, or steps down.
    Leader,
    /// A node begins an election, or votes.
    Vote,
    /// A log or a commit index changes.
    Log,
    /// A client sends a request, or receives a response.
    Client,
    /// A fault begins.
    Fault,
    /// A fault is repaired, or the administrator sends a request.
    Repair,
}

/// One input of a node, with the resulting output.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// The time of the input.
    pub at_ms: u64,
    /// The node.
    pub node: NodeId,
    /// The line on the node's stdin.
    pub input: String,
    /// The number of the first output line, counted from 1 since the node's latest `init`.
    pub first_line: usize,
    /// The lines on the node's stdout.
    pub output: Vec<String>,
    /// The number of output lines that took effect, if the node crashed during this step.
    pub crashed_after: Option<usize>,
    /// The text on the node's stderr.
    pub stderr: String,
}
