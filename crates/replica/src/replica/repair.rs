//! Repairs a damaged state from the other members, and pauses apply while it needs what is damaged.
//!
//! What is damaged, and how it is requested, is up to the state machine. If the pause lasts, the peers may have discarded the data
//! as obsolete. Then a snapshot from the leader takes this member past the entry that it cannot apply.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{Index, NodeId, RoleKind, Time};

use super::Replica;
use crate::checkpoint::job::CheckpointJob;
use crate::job::Job;
use crate::machine::StateMachine;
use crate::message::{PeerMessage, Repair};

/// For how many election timeouts a member waits between two transfers of its leadership. If no member can apply an entry, it
/// would otherwise be passed around all the time.
const TRANSFER_INTERVAL: u64 = 4;

/// The repairs of this member, and those that it helps with.
#[derive(Clone, Default, Debug)]
pub(super) struct Repairs {
    attempt: u64,
    /// While something is damaged, when the request is repeated.
    request_at: Option<Time>,
    /// The latest response of each member, until the state machine can take it.
    responses: BTreeMap<NodeId, Bytes>,
    /// The members whose requests the worker has.
    serving: BTreeSet<NodeId>,
    /// While apply is paused, when it is tried again.
    resume_at: Option<Time>,
    /// The entry that could not be applied last, and since when.
    blocked: Option<(Index, Time)>,
    transfer_at: Time,
}

impl Repairs {
    pub(super) fn next_deadline(&self) -> Time {
        self.request_at.unwrap_or(Time::NEVER).min(self.resume_at.unwrap_or(Time::NEVER))
    }
}

impl<M: StateMachine> Replica<M> {
    /// The state machine cannot read what the next entry needs.
    pub(super) fn pause_apply(&mut self) {
        let (now, index) = (self.now, self.node.log().last_applied().next());
        self.node.pause_apply(now);
        let since = self.repairs.blocked.filter(|&(at, _)| at == index).map_or(now, |(_, since)| since);
        self.repairs.blocked = Some((index, since));
        let timeout_us = self.options.raft.election_timeout_us;
        let is_lasting = now.since_us(since) >= timeout_us;
        self.repairs.resume_at =
            Some(now.after(if is_lasting { timeout_us } else { self.options.raft.heartbeat_interval_us }));
        if self.node.role() != RoleKind::Leader {
            if is_lasting {
                self.ask_leader(Repair::NeedsSnapshot(index));
            }
        } else if since < now && self.repairs.transfer_at <= now {
            self.repairs.transfer_at = now.after(TRANSFER_INTERVAL * timeout_us);
            // Without a successor it stays the leader.
            let _ = self.transfer_leadership(now, None);
        }
    }

    /// A chunk of a snapshot has arrived. If apply were tried again now, Raft might decline the rest.
    pub(super) fn prolong_pause(&mut self) {
        let until = self.now.after(self.options.raft.election_timeout_us);
        self.repairs.resume_at = self.repairs.resume_at.map(|_| until);
    }

    pub(super) fn maintain_repairs(&mut self) {
        // A fork that is about to replace the state, or its files, would undo the repair.
        let is_settled = !self.applying.is_running && !self.is_saving() && self.install.is_none();
        let mut is_repaired = false;
        if let Some(state) = self.slot.state_mut().filter(|_| is_settled) {
            while let Some((_, response)) = self.repairs.responses.pop_first() {
                is_repaired |= state.machine.repair(&response);
            }
        }
        if self.repairs.resume_at.take_if(|at| is_repaired || *at <= self.now).is_some() {
            self.node.resume_apply(self.now);
        }
        if is_repaired || self.repairs.request_at.is_none_or(|at| at <= self.now) {
            self.request_repair();
        }
    }

    fn request_repair(&mut self) {
        let request = self.slot.machine().and_then(|machine| machine.repair_request(self.repairs.attempt));
        self.repairs.request_at = request.is_some().then(|| self.now.after(self.options.forward_repeat_us));
        let Some(request) = request else { return };
        self.repairs.attempt += 1;
        for to in self.node.configuration().members().filter(|&id| id != self.node.id()) {
            self.jobs
                .push_back(Job::Send { to, message: PeerMessage::Repair(Repair::Request(request.clone())) });
        }
    }

    /// Sends a request to the leader, which may be this member.
    pub(super) fn ask_leader(&mut self, request: Repair) {
        match self.node.leader_id() {
            Some(to) if to == self.node.id() => self.on_repair(to, request),
            Some(to) => self.jobs.push_back(Job::Send { to, message: PeerMessage::Repair(request) }),
            None => {}
        }
    }

    pub(super) fn on_repair(&mut self, from: NodeId, message: Repair) {
        let log = self.node.log();
        match message {
            Repair::Request(request) => {
                if !self.repairs.serving.contains(&from)
                    && let Some(state) = self.slot.lend()
                {
                    self.repairs.serving.insert(from);
                    self.jobs.push_back(Job::Checkpoint(CheckpointJob::ServeRepair {
                        to: from,
                        request,
                        state,
                    }));
                }
            }
            Repair::Response(response) if self.repairs.request_at.is_some() => {
                self.repairs.responses.insert(from, response);
            }
            Repair::NeedsSnapshot(index) if index <= log.snapshot().last_included.index => {
                self.node.send_snapshot(self.now, from);
            }
            Repair::NeedsSnapshot(index) if index <= log.last_applied() => self.checkpoint.ask(),
            // A member that no longer leads is asked again.
            Repair::NeedsEntry(index) if index == log.last_index() => {
                let _ = self.node.propose_nothing(self.now);
            }
            Repair::Response(_) | Repair::NeedsSnapshot(_) | Repair::NeedsEntry(_) => {}
        }
    }

    pub(super) fn on_repair_served(&mut self, to: NodeId, response: Option<Bytes>) {
        self.repairs.serving.remove(&to);
        self.jobs
            .extend(response.map(|it| Job::Send { to, message: PeerMessage::Repair(Repair::Response(it)) }));
    }
}
