//! The administrator's requests, and the check of the configurations that result (paper §6).
//!
//! Some programs adopt a configuration when they append it, and others when they apply it. Both
//! agree when a node has applied its whole log, so only those states are compared.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde_json::json;

use super::Transition;
use crate::protocol::{Configuration, DEFINITE_ERRORS, NodeId, Response};
use crate::rule::{Finding, Rule};
use crate::script::{Change, describe_voters};

const NOT_SUPPORTED: u64 = 10;
/// The `msg_id` of the first request. `init` has 1.
const FIRST_ID: usize = 2;

#[derive(Default)]
pub(crate) struct Membership {
    /// The administrator's messages, in the order of their `msg_id`s.
    calls: Vec<Call>,
    requests: Vec<Request>,
    /// The first report of the configuration after each index.
    reports: BTreeMap<u64, (NodeId, Arc<Configuration>)>,
    /// The newest configuration that has been compared with the requests, and its index.
    latest: Option<(u64, Arc<Configuration>)>,
    /// The highest index that any log has had.
    last_index: u64,
    /// The kinds of request that the program does not implement.
    pub(crate) unsupported: Vec<Change>,
}

/// A message of the administrator.
struct Call {
    kind: &'static str,
    /// A phrase that follows the word "to".
    purpose: String,
    /// The positions of its requests: one for each node that it is about.
    requests: Range<usize>,
}

/// The part of a call that is about one node.
struct Request {
    change: Change,
    target: NodeId,
    status: Status,
    /// Whether a concurrent request for the same target may have undone this one.
    may_be_undone: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Status {
    /// The request may take effect at any time.
    Open,
    /// The request has taken effect at or before this index.
    Done(u64),
    /// The request was refused, or is part of the latest configuration.
    Closed,
}

/// Returns the request that gives `node` its place in `configuration`.
pub(crate) fn place_of(node: NodeId, configuration: &Configuration) -> Change {
    if configuration.voters.contains(&node) {
        Change::AddVoter
    } else if configuration.learners.contains(&node) {
        Change::AddLearner
    } else {
        Change::Remove
    }
}

impl Membership {
    /// Begins a request, and returns the body of its message.
    pub(crate) fn request(&mut self, change: Change, target: NodeId) -> String {
        let id = self.begin_call(change.name(), change.describe(target), [(change, target)]);
        json!({ "type": change.name(), "node": target, "msg_id": id }).to_string()
    }

    /// Begins a request that leaves only `voters` of all `nodes`, and returns its message's body.
    pub(crate) fn request_voters(
        &mut self,
        voters: &[NodeId],
        nodes: impl Iterator<Item = NodeId>,
    ) -> String {
        let change = |node| if voters.contains(&node) { Change::AddVoter } else { Change::Remove };
        let changes = nodes.map(|node| (change(node), node));
        let id = self.begin_call("set_voters", describe_voters(voters), changes);
        json!({ "type": "set_voters", "nodes": voters, "msg_id": id }).to_string()
    }

    /// Records a call, and returns its `msg_id`.
    fn begin_call(
        &mut self,
        kind: &'static str,
        purpose: String,
        changes: impl IntoIterator<Item = (Change, NodeId)>,
    ) -> usize {
        let first = self.requests.len();
        for (change, target) in changes {
            let status = Status::Open;
            self.requests.push(Request { change, target, status, may_be_undone: false });
        }
        self.calls.push(Call { kind, purpose, requests: first..self.requests.len() });
        FIRST_ID + self.calls.len() - 1
    }

    /// Whether the latest request has succeeded or has been refused.
    pub(crate) fn has_outcome(&self) -> bool {
        self.requests.last().is_some_and(|request| request.status != Status::Open)
    }

    /// Fails with the reason if `response` is not a possible response to a request.
    pub(crate) fn validate(&self, response: &Response) -> Result<(), String> {
        let call = self.calls.get(response.in_reply_to.wrapping_sub(FIRST_ID));
        let name = call.ok_or("that client sent no request with this msg_id")?.kind;
        let is_error = response.kind == "error" && response.code.is_some();
        if is_error || response.kind.strip_suffix("_ok") == Some(name) {
            return Ok(());
        }
        Err(format!("expected {name}_ok, or an error with a code"))
    }

    /// Records a valid response, and returns it in words, unless its request has had an outcome.
    pub(crate) fn on_response(&mut self, node: NodeId, response: &Response) -> Option<String> {
        let call = &self.calls[response.in_reply_to - FIRST_ID];
        let positions = call.requests.clone();
        if self.requests[positions.start].status != Status::Open {
            return None;
        }
        let text = format!("{node} responds to the request to {}", call.purpose);
        let ("error", Some(code)) = (response.kind.as_str(), response.code) else {
            positions.for_each(|position| self.on_success(position));
            return Some(format!("{text}: ok"));
        };
        if code == NOT_SUPPORTED && positions.len() == 1 {
            self.unsupported.push(self.requests[positions.start].change);
        }
        if DEFINITE_ERRORS.contains(&code) {
            self.requests[positions].iter_mut().for_each(|it| it.status = Status::Closed);
        }
        Some(format!("{text}: error {code}"))
    }

    fn on_success(&mut self, position: usize) {
        let Request { change, target, status, .. } = &mut self.requests[position];
        // A step that ends in a crash reports no state, but may have appended two entries.
        *status = Status::Done(self.last_index + 2);
        let moved = (*change != Change::Transfer).then_some(*target);
        for request in self.requests.iter_mut().filter(|it| it.status == Status::Open) {
            request.may_be_undone |= Some(request.target) == moved;
        }
    }

    pub(crate) fn check(&mut self, change: &Transition<'_>) -> Option<Finding> {
        let Transition { node, after, .. } = *change;
        let index = after.last_index();
        self.last_index = self.last_index.max(index);
        let ours = &after.configuration;
        // A node that joins may know no configuration until it has received one.
        if after.last_applied != index || ours.voters.is_empty() {
            return None;
        }
        let (other, theirs) = self.reports.entry(index).or_insert((node, Arc::clone(ours)));
        let mut conflict = (theirs != ours).then(|| format!("{other} had “{theirs}”"));
        let (latest, previous) = self.latest.get_or_insert((index, Arc::clone(ours))).clone();
        if conflict.is_none() && index > latest && ours.old_voters.is_empty() {
            conflict = change.nodes().find_map(|(id, _)| self.conflict(id, index, &previous, ours));
            self.latest = Some((index, Arc::clone(ours)));
            for request in self.requests.iter_mut().filter(|it| it.is_done_at(index)) {
                request.status = Status::Closed;
            }
        }
        let cause =
            format!("{node} has the configuration “{ours}” at entry {index}, but {}", conflict?);
        Some((Rule::Membership, cause))
    }

    /// Says why the requests do not explain the place of `node` in the configuration at `index`.
    fn conflict(
        &self,
        node: NodeId,
        index: u64,
        previous: &Configuration,
        current: &Configuration,
    ) -> Option<String> {
        let place = place_of(node, current);
        let mut requests = self.requests.iter().filter(|it| {
            it.target == node && it.change != Change::Transfer && it.status != Status::Closed
        });
        // A new voter may first catch up as a learner (thesis §4.2.1).
        let is_joining = |it: &Request| {
            it.change == Change::AddVoter && place == Change::AddLearner && !it.is_done_at(index)
        };
        if requests.clone().any(|it| it.change == place || is_joining(it)) {
            return None;
        }
        if let Some(done) = requests.find(|it| it.is_done_at(index) && !it.may_be_undone) {
            return Some(format!("the request to {} has succeeded", done.change.describe(node)));
        }
        (place != place_of(node, previous))
            .then(|| format!("it was “{previous}”, and nobody asked to {}", place.describe(node)))
    }
}

impl Request {
    fn is_done_at(&self, index: u64) -> bool {
        matches!(self.status, Status::Done(latest) if latest <= index)
    }
}
