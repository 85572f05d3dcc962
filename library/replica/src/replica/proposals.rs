//! Gets clients' writes into the leader's log: a member appends or forwards its own clients'
//! writes, and a leader handles the writes that other members forward.
//!
//! [`pending`](crate::proposal::pending) tracks the stage of each write, and
//! [`forward_dedup`](crate::proposal::forward_dedup) ensures that a forwarded write is executed at
//! most once.

use bytes::Bytes;
use tenure_raft::{NodeId, ProposeError, RoleKind, Term};

use super::Replica;
use crate::FeatureLevel;
use crate::machine::StateMachine;
use crate::membership::cluster_state::ClusterState;
use crate::message::{
    Forward, ForwardMissing, ForwardProbe, ForwardRefusal, ForwardRefused, PeerMessage,
};
use crate::proposal::command::{self, Body, Conditions, ProposalId};
use crate::proposal::forward_dedup::ForwardStatus;
use crate::proposal::pending::Attempt;
use crate::request::{Failure, Reply, RequestId};

/// The total size of pending writes at which further writes are rejected, in bytes. The leader has
/// its own, lower limit on uncommitted entries.
const MAX_WAITING_BYTES: usize = 256 << 20;

impl<M: StateMachine> Replica<M> {
    /// Re-encodes a command for the cluster's feature level, so that every member can execute it.
    /// The error explains why the command needs a higher level.
    pub(super) fn fit_to_level(&self, command: Bytes) -> Result<Bytes, String> {
        let (_, conditions) = command::decode_header(&command, self.allowed_level())
            .map_err(|error| error.to_string())?;
        let ClusterState { level, schema, .. } = self.slot.cluster();
        if *level == 0 || *level >= M::FEATURE_LEVEL {
            return Ok(command);
        }
        if conditions.session.is_some() && !schema.has_sessions {
            return Err("sessions are new".to_owned());
        }
        command::restrict::<M>(command, &schema.command).map_err(|error| error.to_string())
    }

    /// Re-encodes the writes that were accepted before the cluster's feature level was known, once
    /// it is. Writes that need a higher level fail.
    pub(super) fn fit_early_writes(&mut self) {
        if self.early_writes.is_empty() || !self.knows_level() {
            return;
        }
        for request in std::mem::take(&mut self.early_writes) {
            let Some(command) = self.writes.command(request) else { continue };
            match self.fit_to_level(command.clone()) {
                Ok(fitted) => self.writes.replace_parked(request, fitted),
                Err(reason) => {
                    let failure = self.explain(request, Failure::Unsupported, reason);
                    self.fail_write(request, failure);
                }
            }
        }
    }

    /// The highest feature level of a command that may be proposed. Until the cluster has a level,
    /// this is the member's own level, because a new cluster adopts the level of its first leader.
    pub(super) fn allowed_level(&self) -> FeatureLevel {
        self.levels.allowed_level(self.slot.cluster())
    }

    pub(super) fn knows_level(&self) -> bool {
        let has_caught_up = self.applier.has_caught_up();
        self.levels.knows_level::<M>(self.slot.cluster(), has_caught_up) || self.is_inheriting()
    }

    /// Admits and encodes a client's write, and adds it to the pending writes. After an error the
    /// write is certainly not executed.
    pub(super) fn take_write(
        &mut self,
        request: RequestId,
        command: &M::Command,
        conditions: Conditions,
    ) -> Result<(), Failure> {
        if conditions.term.is_some_and(|term| term != self.shared.node.current_term()) {
            return Err(Failure::LeaderChanged);
        }
        let replacement = if (M::CAPABILITIES.needs_space)(command)
            && self.storage.space().refuses_puts(&self.shared.node)
        {
            let is_allowed =
                |command: &M::Command| command::level_of::<M>(command) <= self.allowed_level();
            Some(
                (M::CAPABILITIES.without_space)(command)
                    .filter(is_allowed)
                    .ok_or(Failure::NoSpace)?,
            )
        } else {
            None
        };
        let command = replacement.as_ref().unwrap_or(command);
        if self.writes.len() >= self.shared.options.max_requests
            || self.writes.bytes() >= MAX_WAITING_BYTES
        {
            return Err(Failure::TooManyRequests);
        }
        let fits_any_level =
            self.levels.schema().is_empty() && command::level_of::<M>(command).0 == 1;
        let command = command::try_encode::<M>(self.shared.own_proposal(), command, conditions)
            .map_err(|reason| self.explain(request, Failure::Undecodable, reason))?;
        if command.len() > self.shared.options.raft.max_command_bytes {
            return Err(Failure::TooLarge);
        }
        let command = if self.knows_level() || fits_any_level {
            self.fit_to_level(command)
                .map_err(|reason| self.explain(request, Failure::Unsupported, reason))?
        } else {
            // Drop the ids of writes that have timed out, which are the oldest.
            self.early_writes.drain(..self.early_writes.len().saturating_sub(self.writes.len()));
            self.early_writes.push_back(request);
            command
        };
        let deadline = self.shared.now.after(self.shared.options.request_timeout_us);
        self.writes.insert(self.shared.now, deadline, request, command);
        Ok(())
    }

    /// Removes and returns the details of why this member rejected a write with
    /// [`Failure::Unsupported`] or [`Failure::Undecodable`], such as the path of a field. Call it
    /// after polling the reply.
    pub fn take_failure_reason(&mut self, request: RequestId) -> Option<String> {
        self.failure_reasons.remove(&request)
    }

    /// Stores the details of a failure for [`Replica::take_failure_reason`], and returns the
    /// failure.
    pub(super) fn explain(
        &mut self,
        request: RequestId,
        failure: Failure,
        reason: String,
    ) -> Failure {
        // The map is bounded, because the caller may never take the reasons.
        if self.failure_reasons.len() >= self.shared.options.max_requests {
            self.failure_reasons.pop_first();
        }
        self.failure_reasons.insert(request, reason);
        failure
    }

    /// The leader to offer writes to. `None` if there is no leader, or writes must wait for the
    /// settlement or the feature level.
    pub(super) fn leader_for_writes(&self) -> Option<NodeId> {
        if self.is_settling() || !self.early_writes.is_empty() {
            return None;
        }
        self.shared.node.leader_id()
    }

    /// Appends the parked writes if this member leads. Otherwise forwards them to the leader, and
    /// probes for lost attempts when that is due.
    pub(super) fn offer_writes(&mut self) {
        self.fit_early_writes();
        let Some(leader_id) = self.leader_for_writes() else { return };
        let term = self.shared.node.current_term();
        if leader_id == self.shared.node.id() {
            for attempt in self.writes.offer(self.shared.now, term, usize::MAX) {
                self.append(&attempt);
            }
            return;
        }
        let attempts =
            self.writes.offer(self.shared.now, term, self.shared.options.max_forwarded_bytes);
        self.forward(leader_id, term, attempts);
        let attempts =
            self.writes.ask(self.shared.now, term, self.shared.options.forward_repeat_us);
        if !attempts.is_empty() {
            let boot = self.shared.identity.boot;
            let oldest_attempt = self.writes.oldest_attempt();
            let probe = ForwardProbe { term, boot, oldest_attempt, attempts };
            self.shared.send(leader_id, PeerMessage::ForwardProbe(probe));
        }
    }

    fn append(&mut self, attempt: &Attempt) {
        match self.shared.node.propose(self.shared.now, attempt.command.clone()) {
            Ok(_) => {}
            // The write did not enter the log, so it is certainly not executed, and can be retried.
            Err(ProposeError::NotLeader { .. } | ProposeError::TransferInProgress { .. }) => {
                let later = self.shared.now.after(self.shared.options.forward_retry_us);
                self.writes.refused(attempt.number, later);
            }
            Err(ProposeError::TooManyUncommitted { .. }) => {
                self.fail_write(attempt.request, Failure::TooManyRequests);
            }
            Err(ProposeError::TooLarge { .. }) => {
                self.fail_write(attempt.request, Failure::TooLarge);
            }
        }
    }

    pub(super) fn fail_write(&mut self, request: RequestId, failure: Failure) {
        self.writes.remove(request);
        self.shared.reply(request, Reply::Write(Err(failure)));
    }

    fn fail_attempt(&mut self, attempt: u64, failure: Failure) {
        if let Some(request) = self.writes.request_of(attempt) {
            self.fail_write(request, failure);
        }
    }

    fn forward(&mut self, leader_id: NodeId, term: Term, attempts: Vec<Attempt>) {
        let oldest_attempt = self.writes.oldest_attempt();
        let boot = self.shared.identity.boot;
        let mut commands = Vec::new();
        let mut bytes = 0;
        let mut messages = Vec::new();
        for attempt in attempts {
            if bytes > 0 && bytes + attempt.command.len() > self.shared.options.max_forward_bytes {
                messages.push(std::mem::take(&mut commands));
                bytes = 0;
            }
            bytes += attempt.command.len();
            commands.push(attempt.command);
        }
        if !commands.is_empty() {
            messages.push(commands);
        }
        for commands in messages {
            let message = PeerMessage::Forward(Forward { term, boot, oldest_attempt, commands });
            self.shared.send(leader_id, message);
        }
    }

    /// Handles writes that a peer has forwarded to this member as the leader of a term.
    pub(super) fn on_forward(&mut self, from: NodeId, forward: Forward) {
        let Forward { term, boot, oldest_attempt, commands } = forward;
        let leads =
            self.shared.node.role() == RoleKind::Leader && self.shared.node.current_term() == term;
        if leads {
            self.forwards.lead(term);
        }
        if !self.forwards.begin(term, from, boot, oldest_attempt) {
            return;
        }
        let mut refused = Vec::new();
        for command in commands {
            let Some(proposal) = command::decode_id(&command) else { continue };
            if (proposal.member, proposal.boot) != (from, boot) {
                continue;
            }
            if let Some(why) = self.take_forwarded(proposal, command, leads) {
                refused.push((proposal.attempt, why));
            }
        }
        self.refuse_forwards(from, term, boot, &refused);
    }

    /// Appends a forwarded write to the log, unless it is a duplicate. Returns the reason if the
    /// write is rejected. A duplicate always has the same outcome as the original.
    fn take_forwarded(
        &mut self,
        proposal: ProposalId,
        command: Bytes,
        leads: bool,
    ) -> Option<ForwardRefusal> {
        let ProposalId { member, attempt, .. } = proposal;
        match self.forwards.status(member, attempt) {
            ForwardStatus::New => {}
            ForwardStatus::Refused(why) => return Some(why),
            ForwardStatus::Appended | ForwardStatus::Abandoned => return None,
        }
        if !self.forwards.has_space(member, self.shared.options.max_requests) {
            return None;
        }
        if leads && let Some(why) = self.validate_forwarded(&command) {
            self.forwards.refuse(member, attempt, why);
            return Some(why);
        }
        // An attempt is valid for one term only. If that term is over, the attempt is rejected even
        // if this member leads a later term.
        let proposed =
            if leads { Some(self.shared.node.propose(self.shared.now, command)) } else { None };
        let why = match proposed {
            Some(Ok(_)) => {
                self.forwards.take(member, attempt);
                return None;
            }
            Some(Err(ProposeError::NotLeader { .. } | ProposeError::TransferInProgress { .. }))
            | None => ForwardRefusal::NotLeader,
            Some(Err(ProposeError::TooManyUncommitted { .. } | ProposeError::TooLarge { .. })) => {
                ForwardRefusal::Overloaded
            }
        };
        self.forwards.refuse(member, attempt, why);
        Some(why)
    }

    /// Validates a forwarded command, and returns the reason if the leader must reject it. The
    /// sender has validated it too, but may run another release or have other limits.
    fn validate_forwarded(&self, command: &Bytes) -> Option<ForwardRefusal> {
        match command::decode::<M>(command, self.allowed_level()) {
            Ok((_, Body::Machine(decoded))) if (M::CAPABILITIES.is_valid)(&decoded) => {
                // A command with a `without_space` substitute is accepted: the sender knows of full
                // disks too, and has already substituted it if necessary (`take_write`).
                let is_refused = (M::CAPABILITIES.needs_space)(&decoded)
                    && self.storage.space().refuses_puts(&self.shared.node)
                    && (M::CAPABILITIES.without_space)(&decoded).is_none();
                is_refused.then_some(ForwardRefusal::NoSpace)
            }
            Ok(_) | Err(_) => Some(ForwardRefusal::Unsupported),
        }
    }

    /// Handles a peer's probe: responds with the attempts that this leader has not received, and
    /// those that it has rejected.
    pub(super) fn on_forward_probe(&mut self, from: NodeId, probe: ForwardProbe) {
        let ForwardProbe { term, boot, oldest_attempt, attempts } = probe;
        let leads =
            self.shared.node.role() == RoleKind::Leader && self.shared.node.current_term() == term;
        if leads {
            self.forwards.lead(term);
        }
        if !self.forwards.begin(term, from, boot, oldest_attempt) {
            return;
        }
        let mut lacked = Vec::new();
        let mut refused = Vec::new();
        for attempt in attempts {
            match self.forwards.status(from, attempt) {
                ForwardStatus::New if leads => lacked.push(attempt),
                ForwardStatus::New
                    if self.forwards.has_space(from, self.shared.options.max_requests) =>
                {
                    // The attempt is for a term that this member no longer leads.
                    self.forwards.refuse(from, attempt, ForwardRefusal::NotLeader);
                    refused.push((attempt, ForwardRefusal::NotLeader));
                }
                // The earlier refusal was lost.
                ForwardStatus::Refused(why) => refused.push((attempt, why)),
                ForwardStatus::New | ForwardStatus::Appended | ForwardStatus::Abandoned => {}
            }
        }
        self.refuse_forwards(from, term, boot, &refused);
        if !lacked.is_empty() {
            let message =
                PeerMessage::ForwardMissing(ForwardMissing { term, boot, attempts: lacked });
            self.shared.send(from, message);
        }
    }

    /// Resends the attempts that the leader has reported as missing.
    pub(super) fn on_forward_missing(&mut self, from: NodeId, lacked: &ForwardMissing) {
        let is_leader = self.shared.node.leader_id() == Some(from)
            && self.shared.node.current_term() == lacked.term;
        if lacked.boot == self.shared.identity.boot && is_leader {
            let repeated = self.writes.repeat(lacked.term, &lacked.attempts);
            self.forward(from, lacked.term, repeated);
        }
    }

    fn refuse_forwards(
        &mut self,
        to: NodeId,
        term: Term,
        boot: u64,
        refused: &[(u64, ForwardRefusal)],
    ) {
        let reasons = [
            ForwardRefusal::NotLeader,
            ForwardRefusal::Overloaded,
            ForwardRefusal::NoSpace,
            ForwardRefusal::Unsupported,
        ];
        for why in reasons {
            let of_kind = refused.iter().filter(|(_, other)| *other == why);
            let attempts: Vec<u64> = of_kind.map(|&(attempt, _)| attempt).collect();
            if !attempts.is_empty() {
                let message =
                    PeerMessage::ForwardRefused(ForwardRefused { term, boot, attempts, why });
                self.shared.send(to, message);
            }
        }
    }

    /// Handles the rejection of forwarded attempts, which proves that they are in no log and never
    /// will be. A write is retried if the receiver was not the leader, and fails otherwise.
    pub(super) fn on_forward_refused(&mut self, refused: &ForwardRefused) {
        if refused.boot != self.shared.identity.boot {
            return;
        }
        for &attempt in &refused.attempts {
            match refused.why {
                ForwardRefusal::NotLeader => {
                    let later = self.shared.now.after(self.shared.options.forward_retry_us);
                    self.writes.refused(attempt, later);
                }
                ForwardRefusal::Overloaded => self.fail_attempt(attempt, Failure::TooManyRequests),
                ForwardRefusal::NoSpace => self.fail_attempt(attempt, Failure::NoSpace),
                ForwardRefusal::Unsupported => self.fail_attempt(attempt, Failure::Unsupported),
            }
        }
    }

    /// Handles a forward that was certainly not sent, so that its writes are retried after a delay.
    pub(super) fn on_forward_not_sent(&mut self, forward: &Forward) {
        let later = self.shared.now.after(self.shared.options.forward_retry_us);
        for proposal in forward.commands.iter().filter_map(command::decode_id) {
            self.writes.not_sent(proposal.attempt, later);
        }
    }
}
