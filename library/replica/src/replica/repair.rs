//! Repairs a damaged state from the other members, and pauses apply while the next entry needs
//! damaged data.
//!
//! The state machine detects the damage, and defines the repair requests. If the pause lasts, the
//! peers may have discarded the data as obsolete. A snapshot from the leader then takes this member
//! past the entry that it cannot apply.
//!
//! If no voter has the data, the member keeps requesting it. But it then sends snapshots without
//! the damaged files, so that followers can still catch up, and request the missing data
//! themselves.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{Index, NodeId, RoleKind, Time};

use super::Replica;
use crate::checkpoint::job::CheckpointJob;
use crate::job::Job;
use crate::machine::StateMachine;
use crate::message::{PeerMessage, Repair};

/// The minimum time between two leadership transfers by a member that cannot apply an entry, in
/// election timeouts. If no member can apply the entry, leadership would otherwise move constantly.
const TRANSFER_INTERVAL: u64 = 4;
/// The number of consecutive fruitless repair requests beyond which a repair is overdue.
const OVERDUE_REQUESTS: u64 = 10;

/// The state of this member's repairs, and of the repair requests that it serves for peers.
#[derive(Clone, Default, Debug)]
pub(super) struct Repairs {
    attempt: u64,
    /// The number of repair requests that were sent since anything was last repaired.
    failed_requests: u64,
    /// The members that have responded without data, each with the value of `failed_requests` at
    /// its last such response.
    responders: BTreeMap<NodeId, u64>,
    /// The time to send the next repair request; `None` if nothing is damaged.
    request_at: Option<Time>,
    /// The latest response from each member, kept until the state machine is available to process
    /// it.
    responses: BTreeMap<NodeId, Bytes>,
    /// The members whose repair requests the checkpoint worker is serving.
    serving: BTreeSet<NodeId>,
    /// The time to resume apply; `None` unless apply is paused.
    resume_at: Option<Time>,
    /// The index of the last entry that could not be applied, and the time of its first failure.
    blocked: Option<(Index, Time)>,
    transfer_at: Time,
}

impl Repairs {
    pub(super) fn next_deadline(&self) -> Time {
        self.request_at.unwrap_or(Time::NEVER).min(self.resume_at.unwrap_or(Time::NEVER))
    }
}

impl<M: StateMachine> Replica<M> {
    /// Pauses apply because the next entry cannot be applied, and schedules a retry. If the failure
    /// persists, a follower requests a snapshot, and a leader transfers its leadership.
    pub(super) fn pause_apply(&mut self) {
        let now = self.shared.now;
        let index = self.shared.node.log().last_applied().next();
        self.shared.node.pause_apply(now);
        let since =
            self.repairs.blocked.filter(|&(at, _)| at == index).map_or(now, |(_, since)| since);
        self.repairs.blocked = Some((index, since));
        let timeout_us = self.shared.options.raft.election_timeout_us;
        let is_lasting = now.since_us(since) >= timeout_us;
        self.repairs.resume_at = Some(now.after(if is_lasting {
            timeout_us
        } else {
            self.shared.options.raft.heartbeat_interval_us
        }));
        if self.shared.node.role() != RoleKind::Leader {
            if is_lasting {
                self.ask_leader(Repair::NeedsSnapshot(index));
            }
        } else if since < now && self.repairs.transfer_at <= now {
            self.repairs.transfer_at = now.after(TRANSFER_INTERVAL * timeout_us);
            // If there is no successor, this member stays the leader.
            let _ = self.shared.transfer_leadership(self.next_voter());
        }
    }

    /// Returns the next caught-up voter after this member, in the cyclic order of ids.
    ///
    /// Two members that cannot apply an entry may each be the other's best successor. With this
    /// order, leadership eventually reaches a member that can apply it.
    fn next_voter(&self) -> Option<NodeId> {
        let own = self.shared.node.id();
        let configuration = self.shared.node.configuration();
        let others = configuration.members().filter(|&id| id != own && configuration.is_voter(id));
        others.filter(|&id| self.shared.node.is_caught_up(id)).min_by_key(|&id| (id < own, id))
    }

    /// Whether the state machine's [repair requests](crate::capability::Repair::repair_request)
    /// have repaired nothing for several seconds.
    pub fn is_repair_overdue(&self) -> bool {
        self.repairs.failed_requests > OVERDUE_REQUESTS
    }

    /// Whether the repair is overdue, and all other voters have recently responded that they lack
    /// the data too. Until then, a snapshot without the data could overwrite the last good copy.
    pub(super) fn is_repair_hopeless(&self) -> bool {
        let Repairs { responders, failed_requests, .. } = &self.repairs;
        let configuration = self.shared.node.configuration();
        let mut others = configuration
            .members()
            .filter(|&id| id != self.shared.node.id() && configuration.is_voter(id));
        self.is_repair_overdue()
            && others.all(|id| responders.get(&id).is_some_and(|at| at + 1 >= *failed_requests))
    }

    /// Extends a pause of apply after a snapshot chunk has arrived. If apply resumed now, Raft
    /// might reject the remaining chunks.
    pub(super) fn prolong_pause(&mut self) {
        let until = self.shared.now.after(self.shared.options.raft.election_timeout_us);
        self.repairs.resume_at = self.repairs.resume_at.map(|_| until);
    }

    pub(super) fn maintain_repairs(&mut self) {
        // A fork that is about to replace the state, or its files, would undo the repair.
        let is_settled = !self.applying.is_running && !self.is_saving() && self.install.is_none();
        let mut is_repaired = false;
        if is_settled && let Some(state) = self.slot.state_mut() {
            while let Some((_, response)) = self.repairs.responses.pop_first() {
                is_repaired |= (M::CAPABILITIES.repair)(&mut state.machine, &response);
            }
        }
        if self.repairs.resume_at.take_if(|at| is_repaired || *at <= self.shared.now).is_some() {
            self.shared.node.resume_apply(self.shared.now);
        }
        if is_repaired || self.repairs.request_at.is_none_or(|at| at <= self.shared.now) {
            self.request_repair(is_repaired);
        }
    }

    fn request_repair(&mut self, has_progressed: bool) {
        let request = self
            .slot
            .machine()
            .and_then(|machine| (M::CAPABILITIES.repair_request)(machine, self.repairs.attempt));
        self.repairs.request_at =
            request.is_some().then(|| self.shared.now.after(self.shared.options.forward_repeat_us));
        if has_progressed || request.is_none() {
            self.repairs.failed_requests = 0;
            self.repairs.responders.clear();
        }
        let Some(request) = request else { return };
        self.repairs.attempt += 1;
        self.repairs.failed_requests += 1;
        self.shared.broadcast(&PeerMessage::Repair(Repair::Request(request)));
    }

    /// Sends a repair message to the leader, or handles it directly if this member leads.
    pub(super) fn ask_leader(&mut self, request: Repair) {
        match self.shared.node.leader_id() {
            Some(to) if to == self.shared.node.id() => self.on_repair(to, request),
            Some(to) => {
                self.shared.send(to, PeerMessage::Repair(request));
            }
            None => {}
        }
    }

    pub(super) fn on_repair(&mut self, from: NodeId, message: Repair) {
        let log = self.shared.node.log();
        match message {
            Repair::Request(request) => {
                if !self.repairs.serving.contains(&from)
                    && let Some(state) = self.slot.lend()
                {
                    self.repairs.serving.insert(from);
                    self.shared.push(Job::Checkpoint(CheckpointJob::ServeRepair {
                        to: from,
                        request,
                        state,
                    }));
                }
            }
            Repair::Response(response)
                if self.repairs.request_at.is_some() && response.is_empty() =>
            {
                self.repairs.responders.insert(from, self.repairs.failed_requests);
            }
            Repair::Response(response) if self.repairs.request_at.is_some() => {
                self.repairs.responses.insert(from, response);
            }
            Repair::NeedsSnapshot(index) if index <= log.snapshot().last_included.index => {
                self.shared.node.send_snapshot(self.shared.now, from);
            }
            Repair::NeedsSnapshot(index) if index <= log.last_applied() => {
                self.checkpoint.request();
            }
            // An error means that this member no longer leads, and the sender retries.
            Repair::NeedsEntry(index) if index == log.last_index() => {
                let _ = self.shared.node.propose_nothing(self.shared.now);
            }
            Repair::Response(_) | Repair::NeedsSnapshot(_) | Repair::NeedsEntry(_) => {}
        }
    }

    pub(super) fn on_repair_served(&mut self, to: NodeId, response: Option<Bytes>) {
        self.repairs.serving.remove(&to);
        let message = PeerMessage::Repair(Repair::Response(response.unwrap_or_default()));
        self.shared.send(to, message);
    }
}
