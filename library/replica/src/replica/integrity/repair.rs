//! Repairs a damaged state from the other members. The state machine detects the damage, and
//! defines the repair requests.
//!
//! If no voter has the data, the member keeps requesting it, with backoff. But it then sends
//! snapshots without the damaged files, so that followers can still catch up, and request the
//! missing data themselves.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{Node, NodeId, Time};

use crate::checkpoint::job::CheckpointJob;
use crate::job::Job;
use crate::message::{PeerMessage, Repair};
use crate::replica::shared::Shared;
use crate::state::Slot;

/// The number of consecutive repair requests that may repair nothing before `is_overdue` returns
/// true.
const OVERDUE_REQUESTS: u64 = 10;
/// The maximum number of times that the interval between overdue requests is doubled. A peer may
/// have to search its whole state for data that it lacks.
const MAX_BACKOFF_DOUBLINGS: u64 = 4;

/// The state of this member's repairs, and of the repair requests that it serves for peers.
#[derive(Clone, Default, Debug)]
pub(super) struct Repairs {
    attempt: u64,
    /// The number of repair requests that were sent since anything was last repaired.
    failed_requests: u64,
    /// The members that have responded that they lack the requested data too, each with the value
    /// of `failed_requests` at its last such response.
    responders: BTreeMap<NodeId, u64>,
    /// The time to ask the state machine for its next repair request; `None` if nothing is damaged.
    request_at: Option<Time>,
    /// The next request of an overdue repair, and the time until which it is held back. Any other
    /// request is for new damage, and is sent without delay.
    postponed: Option<(Bytes, Time)>,
    /// The latest response from each member, kept until the state machine is available to process
    /// it.
    responses: BTreeMap<NodeId, Bytes>,
    /// The members whose repair requests the checkpoint worker is serving.
    serving: BTreeSet<NodeId>,
}

impl Repairs {
    pub(super) fn next_deadline(&self) -> Time {
        self.request_at.unwrap_or(Time::NEVER)
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.failed_requests > OVERDUE_REQUESTS
    }

    /// Whether many repair requests in a row have failed, and all other voters have recently
    /// responded that they lack the damaged data too. Until then, a snapshot without that data
    /// could overwrite the last good copy.
    pub(super) fn is_hopeless(&self, node: &Node) -> bool {
        let Repairs { responders, failed_requests, .. } = self;
        let configuration = node.configuration();
        let mut others =
            configuration.members().filter(|&id| id != node.id() && configuration.is_voter(id));
        self.is_overdue()
            && others.all(|id| responders.get(&id).is_some_and(|at| at + 1 >= *failed_requests))
    }

    /// Passes the peers' responses to repair requests to the state machine, unless a worker has the
    /// state. Returns whether that has repaired anything.
    pub(super) fn use_responses(&mut self, slot: &mut Slot) -> bool {
        let Some(state) = slot.state_mut() else { return false };
        let mut is_repaired = false;
        while let Some((_, response)) = self.responses.pop_first() {
            is_repaired |= state.machine.repair(&response);
        }
        is_repaired
    }

    /// Sends the state machine's next repair request to all peers, if it has one. Waits between two
    /// requests, unless the repair has progressed, and ever longer once it is overdue.
    pub(super) fn request_if_due(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        has_progressed: bool,
    ) {
        if !has_progressed && self.request_at.is_some_and(|at| at > shared.now) {
            return;
        }
        let request = slot.machine().and_then(|machine| machine.repair_request(self.attempt));
        self.request_at =
            request.is_some().then(|| shared.now.after(shared.options.forward_repeat_us));
        if has_progressed || request.is_none() {
            self.failed_requests = 0;
            self.responders.clear();
            self.postponed = None;
        }
        let Some(request) = request else { return };
        if self.postponed.as_ref().is_some_and(|(it, until)| *it == request && shared.now < *until)
        {
            return;
        }
        self.attempt += 1;
        self.failed_requests += 1;
        if self.is_overdue() {
            let doublings = (self.failed_requests - OVERDUE_REQUESTS).min(MAX_BACKOFF_DOUBLINGS);
            let until = shared.now.after(shared.options.forward_repeat_us << doublings);
            let next = slot.machine().and_then(|machine| machine.repair_request(self.attempt));
            self.postponed = next.map(|next| (next, until));
        }
        shared.broadcast(&PeerMessage::Repair(Repair::Request(request)));
    }

    /// Has the checkpoint worker serve a peer's repair request. The request is dropped if one from
    /// that peer is already being served, or a worker has the state.
    pub(super) fn on_request(
        &mut self,
        shared: &mut Shared,
        slot: &mut Slot,
        from: NodeId,
        request: Bytes,
    ) {
        if !self.serving.contains(&from)
            && let Some(state) = slot.lend(shared.now)
        {
            self.serving.insert(from);
            shared.push(Job::Checkpoint(CheckpointJob::ServeRepair { to: from, request, state }));
        }
    }

    pub(super) fn on_served(&mut self, shared: &mut Shared, to: NodeId, response: Option<Bytes>) {
        self.serving.remove(&to);
        let message = PeerMessage::Repair(Repair::Response(response.unwrap_or_default()));
        shared.send(to, message);
    }

    /// Handles a peer's response, which is empty if the peer lacks the data.
    pub(super) fn on_response(&mut self, from: NodeId, response: Bytes) {
        if self.request_at.is_none() {
            return;
        }
        if response.is_empty() {
            self.responders.insert(from, self.failed_requests);
        } else {
            self.responses.insert(from, response);
        }
    }
}
