//! The administrator's requests, and the check of the configurations that result (paper §6).
//!
//! Some programs adopt a configuration when they append it, and others when they apply it. Both
//! agree when a node has applied its whole log, so only those states are compared.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;

use super::Transition;
use crate::protocol::{Configuration, DEFINITE_ERRORS, NodeId, Response};
use crate::rule::{Finding, Rule};
use crate::script::Change;

const NOT_SUPPORTED: u64 = 10;
/// The `msg_id` of the first request. `init` has 1.
const FIRST_ID: usize = 2;

#[derive(Default)]
pub(crate) struct Membership {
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
        let id = FIRST_ID + self.requests.len();
        self.requests.push(Request { change, target, status: Status::Open, may_be_undone: false });
        json!({ "type": change.name(), "node": target, "msg_id": id }).to_string()
    }

    /// Whether the latest request has succeeded or has been refused.
    pub(crate) fn has_outcome(&self) -> bool {
        self.requests.last().is_some_and(|request| request.status != Status::Open)
    }

    /// Fails with the reason if `response` is not a possible response to a request.
    pub(crate) fn validate(&self, response: &Response) -> Result<(), String> {
        let request = self.requests.get(response.in_reply_to.wrapping_sub(FIRST_ID));
        let name = request.ok_or("that client sent no request with this msg_id")?.change.name();
        let is_error = response.kind == "error" && response.code.is_some();
        if is_error || response.kind.strip_suffix("_ok") == Some(name) {
            return Ok(());
        }
        Err(format!("expected {name}_ok, or an error with a code"))
    }

    /// Records a valid response, and returns it in words, unless its request has had an outcome.
    pub(crate) fn on_response(&mut self, node: NodeId, response: &Response) -> Option<String> {
        let Request { change, target, status, .. } =
            &mut self.requests[response.in_reply_to - FIRST_ID];
        if *status != Status::Open {
            return None;
        }
        let text = format!("{node} responds to the request to {}", change.describe(*target));
        let ("error", Some(code)) = (response.kind.as_str(), response.code) else {
            // A step that ends in a crash reports no state, but may have appended two entries.
            *status = Status::Done(self.last_index + 2);
            let moved = (*change != Change::Transfer).then_some(*target);
            for request in self.requests.iter_mut().filter(|it| it.status == Status::Open) {
                request.may_be_undone |= Some(request.target) == moved;
            }
            return Some(format!("{text}: ok"));
        };
        if DEFINITE_ERRORS.contains(&code) {
            *status = Status::Closed;
        }
        if code == NOT_SUPPORTED {
            self.unsupported.push(*change);
        }
        Some(format!("{text}: error {code}"))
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
