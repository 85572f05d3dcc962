//! Pending membership changes: at the member that received the client's request, and at the leader.
//!
//! The receiving member resends a request to the leader until the leader responds or the request
//! times out. The leader keeps a task for each request until it can respond. After a change of
//! leader the request is sent to the new leader, which sees in the configuration what was already
//! done.
//!
//! A duplicate of a request may arrive after its client got a response, and must then have no
//! effect. Therefore each copy is addressed to the leader of one term, that leader repeats its
//! earlier response, and only the response for the term of the last copy counts.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tenure_raft::{Index, NodeId, Term, Time};

use crate::membership::changes::{ChangeRefusal, ChangeResponse, MemberChange};
use crate::request::{Failure, RequestId};

/// The maximum number of pending membership changes. The limit applies separately to the requests
/// of a member's own clients, and to the requests that it carries out as the leader.
const MAX_CHANGES: usize = 64;
/// The maximum number of responses that a leader remembers. It sends far fewer during the time that
/// a duplicate request can be in flight.
const MAX_RESPONSES: usize = 4_096;

/// A membership change that this member has received, and not yet responded to.
#[derive(Clone, PartialEq, Eq, Debug)]
struct PendingChange {
    task: ChangeTask,
    deadline: Time,
    /// Whether the request may be sent to the leader. A client's request must first wait for a
    /// linearizable read: see [`ChangeRequests::allow`].
    is_allowed: bool,
    /// The time and the term in which the request was last sent to the leader.
    last_sent: Option<(Time, Term)>,
    /// The index at which the leader has reported the change as done. The response waits until this
    /// member has applied that index.
    done_at: Option<Index>,
}

/// The key of a request at the leader: the requesting member, its incarnation number (count of
/// starts), and its request id.
pub(crate) type Requester = (NodeId, u64, RequestId);

/// A membership change with the options of its request, as sent to the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ChangeTask {
    pub(crate) change: MemberChange,
    pub(crate) force: bool,
    pub(crate) caller: Option<Bytes>,
}

/// The pending membership changes: the requests of this member's own clients, and the requests that
/// it is carrying out as the leader (its tasks).
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ChangeRequests {
    pending: BTreeMap<RequestId, PendingChange>,
    tasks: BTreeMap<Requester, ChangeTask>,
    /// The responses that this member has sent as the leader, oldest first, kept for duplicate
    /// requests.
    responses: VecDeque<(Requester, ChangeResponse)>,
    /// The term in which this member, as the leader, received the requests in `tasks` and
    /// `responses`.
    term: Term,
}

impl ChangeRequests {
    /// Panics if a queue exceeds its bound, or a request has skipped or repeats a stage.
    pub(crate) fn check_invariants(&self) {
        assert!(self.pending.len() <= MAX_CHANGES, "the pending changes are bounded");
        assert!(self.tasks.len() <= MAX_CHANGES, "the leader's tasks are bounded");
        assert!(self.responses.len() <= MAX_RESPONSES, "the remembered responses are bounded");
        assert!(
            self.pending.values().all(|it| it.is_allowed || it.last_sent.is_none()),
            "a change is sent to the leader only after its read"
        );
        assert!(
            self.tasks.keys().all(|task| self.responses.iter().all(|(done, _)| done != task)),
            "a change that has a response is not carried out again"
        );
    }
}

/// The methods for the member that received the client's request.
impl ChangeRequests {
    /// Adds a pending request. Returns false if too many are pending.
    pub(crate) fn insert(&mut self, request: RequestId, deadline: Time, task: ChangeTask) -> bool {
        let has_space = self.pending.len() < MAX_CHANGES;
        if has_space {
            let is_allowed = false;
            let last_sent = None;
            let done_at = None;
            let pending = PendingChange { task, deadline, is_allowed, last_sent, done_at };
            self.pending.insert(request, pending);
        }
        has_space
    }

    /// Whether `request` is a pending membership change.
    pub(crate) fn contains(&self, request: RequestId) -> bool {
        self.pending.contains_key(&request)
    }

    /// Allows the request to be sent to the leader. Returns its change, or `None` if `request` is
    /// not a pending change.
    pub(crate) fn allow(&mut self, request: RequestId) -> Option<&MemberChange> {
        let pending = self.pending.get_mut(&request)?;
        pending.is_allowed = true;
        Some(&pending.task.change)
    }

    /// Removes a pending request that the caller has responded to.
    pub(crate) fn remove(&mut self, request: RequestId) {
        self.pending.remove(&request);
    }

    /// Returns the requests that are due to be sent or resent to the leader of `term`, and marks
    /// them as sent.
    pub(crate) fn take_due(
        &mut self,
        now: Time,
        term: Term,
        repeat_us: u64,
    ) -> Vec<(RequestId, ChangeTask)> {
        let is_due = |pending: &PendingChange| {
            let waits =
                pending.last_sent.is_some_and(|(at, of)| of == term && at.after(repeat_us) > now);
            pending.is_allowed && pending.done_at.is_none() && !waits
        };
        let due = self.pending.iter_mut().filter(|(_, pending)| is_due(pending));
        due.map(|(&request, pending)| {
            pending.last_sent = Some((now, term));
            (request, pending.task.clone())
        })
        .collect()
    }

    /// Handles a response from the leader of `term`. If the leader has rejected the change, removes
    /// the request and returns the reason.
    pub(crate) fn on_response(
        &mut self,
        request: RequestId,
        term: Term,
        response: ChangeResponse,
    ) -> Option<ChangeRefusal> {
        let pending = self.pending.get_mut(&request)?;
        if pending.last_sent.is_none_or(|(_, asked)| asked != term) {
            return None;
        }
        match response {
            ChangeResponse::Done(index) => {
                pending.done_at = Some(index);
                None
            }
            ChangeResponse::Refused(why) => {
                self.pending.remove(&request);
                Some(why)
            }
        }
    }

    /// Removes and returns the requests whose changes this member has applied, now that it is at
    /// the index `applied`.
    ///
    /// A request is also done if the leader has reported success and `is_own_removal` returns true
    /// for its change. A removed member receives no entries after its own removal, so it may never
    /// reach the index that the leader reported.
    pub(crate) fn take_done(
        &mut self,
        applied: Index,
        is_own_removal: impl Fn(&MemberChange) -> bool,
    ) -> Vec<RequestId> {
        let is_done = |pending: &PendingChange| {
            pending
                .done_at
                .is_some_and(|done_at| done_at <= applied || is_own_removal(&pending.task.change))
        };
        self.pending
            .extract_if(.., |_, pending| is_done(pending))
            .map(|(request, _)| request)
            .collect()
    }

    /// Removes and returns the requests that have timed out, each with its failure. A request that
    /// was never sent is certainly not executed.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<(RequestId, Failure)> {
        let expired = self.pending.extract_if(.., |_, pending| pending.deadline <= now);
        let failure = |pending: &PendingChange| match pending.last_sent {
            None => Failure::NoLeader,
            Some(_) => Failure::TimedOut,
        };
        expired.map(|(request, pending)| (request, failure(&pending))).collect()
    }

    /// The earliest time at which a request times out or, if there is a leader, is due to be
    /// resent.
    pub(crate) fn next_deadline(&self, has_leader: bool, repeat_us: u64) -> Time {
        let deadlines = self.pending.values().flat_map(|pending| {
            let is_repeated = has_leader && pending.done_at.is_none();
            let repeated = if is_repeated { pending.last_sent } else { None };
            [Some(pending.deadline), repeated.map(|(at, _)| at.after(repeat_us))]
        });
        deadlines.flatten().min().unwrap_or(Time::NEVER)
    }
}

/// The methods for the leader.
impl ChangeRequests {
    /// Queues a membership change that this member has received as the leader of `term`. The
    /// request is ignored if it is a duplicate, or too many changes are pending.
    pub(crate) fn add_task(&mut self, term: Term, requester: Requester, task: ChangeTask) {
        if self.term != term {
            self.tasks.clear();
            self.responses.clear();
            self.term = term;
        }
        if self.tasks.len() < MAX_CHANGES {
            self.tasks.entry(requester).or_insert(task);
        }
    }

    /// Whether this member is carrying out the request as the leader of `term`.
    pub(crate) fn has_task(&self, term: Term, requester: Requester) -> bool {
        self.term == term && self.tasks.contains_key(&requester)
    }

    /// Records the response to a task from `take_tasks`, so that a duplicate request gets the same
    /// response.
    pub(crate) fn finish_task(&mut self, requester: Requester, response: ChangeResponse) {
        if self.responses.len() == MAX_RESPONSES {
            self.responses.pop_front();
        }
        self.responses.push_back((requester, response));
    }

    /// Returns the response that this member has already sent for the request as the leader of
    /// `term`, if any.
    pub(crate) fn previous_response(
        &self,
        term: Term,
        requester: Requester,
    ) -> Option<ChangeResponse> {
        let (_, response) = self.responses.iter().find(|(to, _)| *to == requester)?;
        (self.term == term).then(|| response.clone())
    }

    /// Removes and returns the membership changes that this member is carrying out as the leader of
    /// `term`. The caller must add the unfinished ones again with `add_task`.
    pub(crate) fn take_tasks(&mut self, term: Term) -> BTreeMap<Requester, ChangeTask> {
        if self.term == term { std::mem::take(&mut self.tasks) } else { BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests;
