//! The pending requests to change the members: at the member that a client asked, and at the
//! leader.
//!
//! The asked member sends a request to the leader, again and again, until the leader answers or the
//! client's request times out. The leader keeps a task for each request until it can be answered.
//! If leadership changes, the next leader is asked, and finds in the configuration what was done
//! before.
//!
//! A copy of a request may arrive after its client was answered, and must have no effect then. So
//! each copy is for the leader of one term, that leader repeats the response that it gave, and only
//! the response of the leader that was asked last counts.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tenure_raft::{Index, NodeId, Term, Time};

use crate::membership::changes::{ChangeRefusal, ChangeResponse, MemberChange};
use crate::request::{Failure, RequestId};

/// How many requests may wait at the asked member, and how many tasks at the leader.
const MAX_CHANGES: usize = 64;
/// How many responses a leader remembers: far more than it gives while a message is on its way.
const MAX_RESPONSES: usize = 4_096;

/// A change that this member was asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
struct PendingChange {
    task: ChangeTask,
    deadline: Time,
    /// Whether the leader may be asked: see [`ChangeRequests::allow`].
    is_allowed: bool,
    /// When the leader was last asked, and in which term.
    last_sent: Option<(Time, Term)>,
    /// The change is done by the entry at this index, which is not applied here yet.
    done_at: Option<Index>,
}

/// Identifies a request at the leader: the asked member, its boot, and its number for the request.
pub(crate) type Requester = (NodeId, u64, RequestId);

/// A change, as the leader is asked for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ChangeTask {
    pub(crate) change: MemberChange,
    pub(crate) force: bool,
    pub(crate) caller: Option<Bytes>,
}

/// The pending changes.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ChangeRequests {
    pending: BTreeMap<RequestId, PendingChange>,
    tasks: BTreeMap<Requester, ChangeTask>,
    /// The responses of finished tasks, the oldest first.
    responses: VecDeque<(Requester, ChangeResponse)>,
    /// The term that the tasks and responses belong to.
    term: Term,
}

/// At the asked member.
impl ChangeRequests {
    /// Takes a request; false if too many wait.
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

    /// Whether this is one of the requests.
    pub(crate) fn contains(&self, request: RequestId) -> bool {
        self.pending.contains_key(&request)
    }

    /// The leader may be asked for this change from now on. Returns the change.
    pub(crate) fn allow(&mut self, request: RequestId) -> Option<&MemberChange> {
        let pending = self.pending.get_mut(&request)?;
        pending.is_allowed = true;
        Some(&pending.task.change)
    }

    /// The request was answered.
    pub(crate) fn remove(&mut self, request: RequestId) {
        self.pending.remove(&request);
    }

    /// The requests to send to the leader of `term` now, for the first time or again.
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

    /// The leader of `term` has answered. Returns the reason if it refuses; then the request is
    /// finished.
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

    /// The requests that are done and can be answered, now that this member has applied the log up
    /// to `applied`. The last entry that a removed member receives is its own removal:
    /// `is_own_removal` says that it has applied that.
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

    /// The requests that have timed out, and what is known of each.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<(RequestId, Failure)> {
        let expired = self.pending.extract_if(.., |_, pending| pending.deadline <= now);
        let failure = |pending: &PendingChange| match pending.last_sent {
            None => Failure::NoLeader,
            Some(_) => Failure::TimedOut,
        };
        expired.map(|(request, pending)| (request, failure(&pending))).collect()
    }

    /// When the next request times out, or is to be sent again if there is a leader.
    pub(crate) fn next_deadline(&self, has_leader: bool, repeat_us: u64) -> Time {
        let deadlines = self.pending.values().flat_map(|pending| {
            let repeated = pending.last_sent.filter(|_| has_leader && pending.done_at.is_none());
            [Some(pending.deadline), repeated.map(|(at, _)| at.after(repeat_us))]
        });
        deadlines.flatten().min().unwrap_or(Time::NEVER)
    }
}

/// At the leader.
impl ChangeRequests {
    /// A member asks the leader of `term`, this member, for a change. A repeated request is the
    /// same task.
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

    /// A task that was taken out is answered.
    pub(crate) fn finish_task(&mut self, requester: Requester, response: ChangeResponse) {
        if self.responses.len() == MAX_RESPONSES {
            self.responses.pop_front();
        }
        self.responses.push_back((requester, response));
    }

    /// The response that this request got from the leader of `term`, this member.
    pub(crate) fn answer_given(&self, term: Term, requester: Requester) -> Option<ChangeResponse> {
        let (_, response) = self.responses.iter().find(|(to, _)| *to == requester)?;
        (self.term == term).then(|| response.clone())
    }

    /// Takes the tasks of this term out, to look at each; those that are not finished must be added
    /// again.
    pub(crate) fn take_tasks(&mut self, term: Term) -> BTreeMap<Requester, ChangeTask> {
        if self.term == term { std::mem::take(&mut self.tasks) } else { BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests;
