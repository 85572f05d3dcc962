//! Clients' writes on their way into the leader's log: proposed by this member or forwarded, and
//! those that other members forward to it.
//!
//! [`pending`](crate::proposal::pending) tracks what is known about each write, and
//! [`forward_dedup`](crate::proposal::forward_dedup) makes sure that a forwarded write is executed
//! at most once.

use bytes::Bytes;
use tenure_raft::{NodeId, ProposeError, RoleKind, Term};

use super::Replica;
use crate::job::Job;
use crate::machine::StateMachine;
use crate::message::{
    Forward, ForwardMissing, ForwardProbe, ForwardRefusal, ForwardRefused, PeerMessage,
};
use crate::proposal::command::{self, Body, Conditions, ProposalId};
use crate::proposal::forward_dedup::ForwardStatus;
use crate::proposal::pending::Attempt;
use crate::request::{Failure, Reply, RequestId};

/// How many bytes of clients' writes may wait (one more write is accepted). The leader has a lower
/// bound of its own for uncommitted entries.
const MAX_WAITING_BYTES: usize = 256 << 20;

impl<M: StateMachine> Replica<M> {
    /// Accepts a write, or returns why not: then it is certainly not executed.
    pub(super) fn take_write(
        &mut self,
        request: RequestId,
        command: &M::Command,
        conditions: Conditions,
    ) -> Result<(), Failure> {
        if conditions.term.is_some_and(|term| term != self.node.current_term()) {
            return Err(Failure::LeaderChanged);
        }
        let replacement = if (M::CAPABILITIES.needs_space)(command) && self.refuses_puts() {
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
        if self.writes.len() >= self.options.max_requests
            || self.writes.bytes() >= MAX_WAITING_BYTES
        {
            return Err(Failure::TooManyRequests);
        }
        let fits_any_level =
            self.release.schema.is_empty() && command::level_of::<M>(command).0 == 1;
        let command = command::try_encode::<M>(self.own_proposal(), command, conditions)
            .map_err(|reason| self.explain(request, Failure::Undecodable, reason))?;
        if command.len() > self.options.raft.max_command_bytes {
            return Err(Failure::TooLarge);
        }
        let command = if self.knows_level() || fits_any_level {
            self.fit_to_level(command)
                .map_err(|reason| self.explain(request, Failure::Unsupported, reason))?
        } else {
            // The oldest time out first.
            self.early_writes.drain(..self.early_writes.len().saturating_sub(self.writes.len()));
            self.early_writes.push_back(request);
            command
        };
        let deadline = self.now.after(self.options.request_timeout_us);
        self.writes.insert(self.now, deadline, request, command);
        Ok(())
    }

    /// Takes the details of a write that this member has rejected as [`Failure::Unsupported`] or
    /// [`Failure::Undecodable`], such as the path of a field. Call it when the reply is polled.
    pub fn take_failure_reason(&mut self, request: RequestId) -> Option<String> {
        self.failure_reasons.remove(&request)
    }

    /// Keeps the reason for a failure, and returns the failure.
    pub(super) fn explain(
        &mut self,
        request: RequestId,
        failure: Failure,
        reason: String,
    ) -> Failure {
        // The caller does not have to take the reasons.
        if self.failure_reasons.len() >= self.options.max_requests {
            self.failure_reasons.pop_first();
        }
        self.failure_reasons.insert(request, reason);
        failure
    }

    /// The member that writes are offered to, if they do not have to wait.
    pub(super) fn leader_for_writes(&self) -> Option<NodeId> {
        self.node.leader_id().filter(|_| !self.is_settling() && self.early_writes.is_empty())
    }

    /// Offers parked writes to the leader: this member, or another.
    pub(super) fn offer_writes(&mut self) {
        self.fit_early_writes();
        let Some(leader_id) = self.leader_for_writes() else { return };
        let term = self.node.current_term();
        if leader_id == self.node.id() {
            for attempt in self.writes.offer(self.now, term, usize::MAX) {
                self.append(&attempt);
            }
            return;
        }
        let attempts = self.writes.offer(self.now, term, self.options.max_forwarded_bytes);
        self.forward(leader_id, term, attempts);
        let attempts = self.writes.ask(self.now, term, self.options.forward_repeat_us);
        if !attempts.is_empty() {
            let boot = self.identity.boot;
            let oldest_attempt = self.writes.oldest_attempt();
            let probe = ForwardProbe { term, boot, oldest_attempt, attempts };
            self.jobs
                .push_back(Job::Send { to: leader_id, message: PeerMessage::ForwardProbe(probe) });
        }
    }

    fn append(&mut self, attempt: &Attempt) {
        match self.node.propose(self.now, attempt.command.clone()) {
            Ok(_) => {}
            // It did not enter the log: certainly not executed, and it may be tried again.
            Err(ProposeError::NotLeader { .. } | ProposeError::TransferInProgress { .. }) => {
                let later = self.now.after(self.options.forward_retry_us);
                self.writes.refused(attempt.number, later);
            }
            Err(ProposeError::TooManyUncommitted { .. }) => {
                self.fail_write(attempt.request, Failure::TooManyRequests);
            }
            Err(ProposeError::TooLarge { .. }) => {
                self.fail_write(attempt.request, Failure::TooLarge)
            }
        }
    }

    pub(super) fn fail_write(&mut self, request: RequestId, failure: Failure) {
        self.writes.remove(request);
        self.reply(request, Reply::Write(Err(failure)));
    }

    fn fail_attempt(&mut self, attempt: u64, failure: Failure) {
        if let Some(request) = self.writes.request_of(attempt) {
            self.fail_write(request, failure);
        }
    }

    fn forward(&mut self, leader_id: NodeId, term: Term, attempts: Vec<Attempt>) {
        let oldest_attempt = self.writes.oldest_attempt();
        let boot = self.identity.boot;
        let mut commands = Vec::new();
        let mut bytes = 0;
        let mut messages = Vec::new();
        for attempt in attempts {
            if bytes > 0 && bytes + attempt.command.len() > self.options.max_forward_bytes {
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
            self.jobs.push_back(Job::Send { to: leader_id, message });
        }
    }

    /// A member forwards writes to this one, as the leader of a term.
    pub(super) fn on_forward(&mut self, from: NodeId, forward: Forward) {
        let Forward { term, boot, oldest_attempt, commands } = forward;
        let leads = self.node.role() == RoleKind::Leader && self.node.current_term() == term;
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

    /// Appends a forwarded write to the log unless that was done before. Returns the reason if it
    /// is refused. The response for an attempt never changes.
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
        if !self.forwards.has_space(member, self.options.max_requests) {
            return None;
        }
        if leads && let Some(why) = self.why_refused(&command) {
            self.forwards.refuse(member, attempt, why);
            return Some(why);
        }
        // The term that it was for is over here: the attempt is not meant for a later term, even if
        // this member leads again.
        let proposed = if leads { Some(self.node.propose(self.now, command)) } else { None };
        let why = match proposed {
            Some(Ok(_)) => {
                self.forwards.take(member, attempt);
                return None;
            }
            None
            | Some(Err(ProposeError::NotLeader { .. } | ProposeError::TransferInProgress { .. })) => {
                ForwardRefusal::NotLeader
            }
            Some(Err(ProposeError::TooManyUncommitted { .. } | ProposeError::TooLarge { .. })) => {
                ForwardRefusal::Overloaded
            }
        };
        self.forwards.refuse(member, attempt, why);
        Some(why)
    }

    /// Why the leader refuses a command that every member would have to execute. The sender has
    /// checked it by its own limits, which may differ.
    fn why_refused(&self, command: &Bytes) -> Option<ForwardRefusal> {
        match command::decode::<M>(command, self.allowed_level()) {
            Ok((_, Body::Machine(decoded))) if (M::CAPABILITIES.is_valid)(&decoded) => {
                // The sender knows of full disks, too, and has taken care of repeated writes
                // (`take_write`).
                let is_refused = (M::CAPABILITIES.needs_space)(&decoded)
                    && self.refuses_puts()
                    && (M::CAPABILITIES.without_space)(&decoded).is_none();
                is_refused.then_some(ForwardRefusal::NoSpace)
            }
            Ok(_) | Err(_) => Some(ForwardRefusal::Unsupported),
        }
    }

    /// A member asks which of its attempts this leader lacks.
    pub(super) fn on_forward_probe(&mut self, from: NodeId, probe: ForwardProbe) {
        let ForwardProbe { term, boot, oldest_attempt, attempts } = probe;
        let leads = self.node.role() == RoleKind::Leader && self.node.current_term() == term;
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
                ForwardStatus::New if self.forwards.has_space(from, self.options.max_requests) => {
                    // It was for a term that is over here.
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
            self.jobs.push_back(Job::Send { to: from, message });
        }
    }

    /// The leader lacks some of this member's attempts.
    pub(super) fn on_forward_missing(&mut self, from: NodeId, lacked: &ForwardMissing) {
        let is_leader =
            self.node.leader_id() == Some(from) && self.node.current_term() == lacked.term;
        if lacked.boot == self.identity.boot && is_leader {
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
                self.jobs.push_back(Job::Send { to, message });
            }
        }
    }

    /// Definite: the attempts did not enter any log and never will.
    pub(super) fn on_forward_refused(&mut self, refused: &ForwardRefused) {
        if refused.boot != self.identity.boot {
            return;
        }
        for &attempt in &refused.attempts {
            match refused.why {
                ForwardRefusal::NotLeader => {
                    let later = self.now.after(self.options.forward_retry_us);
                    self.writes.refused(attempt, later);
                }
                ForwardRefusal::Overloaded => self.fail_attempt(attempt, Failure::TooManyRequests),
                ForwardRefusal::NoSpace => self.fail_attempt(attempt, Failure::NoSpace),
                ForwardRefusal::Unsupported => self.fail_attempt(attempt, Failure::Unsupported),
            }
        }
    }

    /// A message with these writes was certainly not sent.
    pub(super) fn on_forward_not_sent(&mut self, forward: &Forward) {
        let later = self.now.after(self.options.forward_retry_us);
        for proposal in forward.commands.iter().filter_map(command::decode_id) {
            self.writes.not_sent(proposal.attempt, later);
        }
    }
}
