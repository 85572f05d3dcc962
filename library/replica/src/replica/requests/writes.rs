//! Gets the writes of this member's clients into the leader's log: a leader appends them, and a
//! follower forwards them.
//!
//! [`pending`](crate::proposal::pending) tracks the stage of each write.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tenure_raft::{Node, NodeId, ProposeError, Term, Time};

use crate::apply::Outcome;
use crate::job::Job;
use crate::membership::cluster_state::ClusterState;
use crate::message::{
    Forward, ForwardMissing, ForwardProbe, ForwardRefusal, ForwardRefused, PeerMessage,
};
use crate::proposal::command::{self, ProposalId};
use crate::proposal::encoded::EncodedWrite;
use crate::proposal::pending::{Attempt, PendingProposals, WriteTimes};
use crate::replica::proposal_rules::ProposalRules;
use crate::replica::shared::Shared;
use crate::request::{Failure, Reply, RequestId};
use crate::{Identity, Options};

/// The total size of pending writes at which further writes are rejected, in bytes. The leader has
/// its own, lower limit on uncommitted entries.
const MAX_WAITING_BYTES: usize = 256 << 20;

/// The writes that this member has accepted from its clients, and not yet responded to.
#[derive(Clone, Debug)]
pub(super) struct Writes {
    pending: PendingProposals,
    /// The writes that wait until the cluster's feature level is known.
    early: VecDeque<RequestId>,
    /// The details of rejected writes, kept for [`Self::take_failure_reason`].
    failure_reasons: BTreeMap<RequestId, String>,
}

impl Writes {
    pub(super) fn new(identity: &Identity) -> Writes {
        Writes {
            pending: PendingProposals::new(identity.member_id, identity.incarnation),
            early: VecDeque::new(),
            failure_reasons: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn times(&self) -> WriteTimes {
        self.pending.times()
    }

    pub(super) fn check_invariants(&self) {
        self.pending.check_invariants();
    }

    /// The next time at which a write times out, a write can be submitted to the leader, or the
    /// leader must be asked whether forwarded writes were lost.
    pub(super) fn next_deadline(
        &self,
        node: &Node,
        options: &Options,
        rules: ProposalRules,
    ) -> Time {
        let (offer, probe) = match self.leader_for_writes(node, rules) {
            None => (Time::NEVER, Time::NEVER),
            Some(leader_id) if leader_id == node.id() => {
                (self.pending.next_offer(usize::MAX), Time::NEVER)
            }
            Some(_) => (
                self.pending.next_offer(options.max_forwarded_bytes),
                self.pending.next_probe(options.forward_repeat_us),
            ),
        };
        self.pending.next_deadline().min(offer).min(probe)
    }

    // ---- Admitting writes -----------------------------------------------------------------------

    /// Admits a client's write, and adds it to the pending writes. After an error the
    /// write is certainly not executed.
    pub(super) fn take_write(
        &mut self,
        shared: &Shared,
        cluster: &ClusterState,
        rules: ProposalRules,
        request: RequestId,
        mut write: EncodedWrite,
    ) -> Result<(), Failure> {
        if write.term.is_some_and(|term| term != shared.node.current_term()) {
            return Err(Failure::LeaderChanged);
        }
        if write.needs_space && rules.lacks_space {
            let is_allowed = |write: &EncodedWrite| write.level <= rules.allowed_level;
            write = write
                .without_space(shared.machine_type)
                .filter(is_allowed)
                .ok_or(Failure::NoSpace)?;
        }
        if self.pending.len() >= shared.options.max_requests
            || self.pending.bytes() >= MAX_WAITING_BYTES
        {
            return Err(Failure::TooManyRequests);
        }
        let EncodedWrite { payload, level, .. } = write;
        let fits_any_level =
            !rules.has_schema && !shared.machine_type.has_wall_clock && level.0 == 1;
        let command = payload.map_err(|reason| {
            self.explain(&shared.options, request, Failure::Undecodable, reason)
        })?;
        if command.len() > shared.options.raft.max_command_bytes {
            return Err(Failure::TooLarge);
        }
        let command = if rules.knows_level || fits_any_level {
            rules.fit_to_level(shared, cluster, command).map_err(|reason| {
                self.explain(&shared.options, request, Failure::Unsupported, reason)
            })?
        } else {
            // Drop the ids of writes that have timed out, which are the oldest.
            self.early.drain(..self.early.len().saturating_sub(self.pending.len()));
            self.early.push_back(request);
            command
        };
        let deadline = shared.now.after(shared.options.request_timeout_us);
        self.pending.insert(shared.now, deadline, request, command);
        Ok(())
    }

    /// Whether any write waits until the cluster's feature level is known.
    pub(super) fn has_early_writes(&self) -> bool {
        !self.early.is_empty()
    }

    /// Re-encodes the writes that were accepted before the cluster's feature level was known, once
    /// it is. Writes that need a higher level fail.
    fn fit_early_writes(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        rules: ProposalRules,
    ) {
        if self.early.is_empty() || !rules.knows_level {
            return;
        }
        for request in std::mem::take(&mut self.early) {
            let Some(command) = self.pending.command(request) else { continue };
            match rules.fit_to_level(shared, cluster, command.clone()) {
                Ok(fitted) => self.pending.replace_parked(request, fitted),
                Err(reason) => {
                    let failure =
                        self.explain(&shared.options, request, Failure::Unsupported, reason);
                    self.fail_write(shared, request, failure);
                }
            }
        }
    }

    /// Removes and returns the details of why a write was rejected.
    pub(super) fn take_failure_reason(&mut self, request: RequestId) -> Option<String> {
        self.failure_reasons.remove(&request)
    }

    /// Stores the details of a failure for [`Self::take_failure_reason`], and returns the failure.
    fn explain(
        &mut self,
        options: &Options,
        request: RequestId,
        failure: Failure,
        reason: String,
    ) -> Failure {
        // The map is bounded, because the caller may never take the reasons.
        if self.failure_reasons.len() >= options.max_requests {
            self.failure_reasons.pop_first();
        }
        self.failure_reasons.insert(request, reason);
        failure
    }

    // ---- Appending and forwarding ---------------------------------------------------------------

    /// The leader to submit writes to. `None` if there is no leader, or writes must wait until the
    /// cluster's feature level is known or the members agree on the state imported from etcd.
    fn leader_for_writes(&self, node: &Node, rules: ProposalRules) -> Option<NodeId> {
        if rules.is_settling || !self.early.is_empty() {
            return None;
        }
        node.leader_id()
    }

    /// Submits the waiting writes: appends them if this member leads, and otherwise forwards them
    /// to the leader. A follower also asks the leader whether earlier writes were lost, when that
    /// is due.
    pub(super) fn offer_writes(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        rules: ProposalRules,
    ) {
        self.fit_early_writes(shared, cluster, rules);
        let Some(leader_id) = self.leader_for_writes(&shared.node, rules) else { return };
        let term = shared.node.current_term();
        if leader_id == shared.node.id() {
            for attempt in self.pending.offer(shared.now, term, usize::MAX) {
                self.append(shared, &attempt);
            }
            return;
        }
        let attempts = self.pending.offer(shared.now, term, shared.options.max_forwarded_bytes);
        self.forward(shared, leader_id, term, attempts);
        let attempts = self.pending.ask(shared.now, term, shared.options.forward_repeat_us);
        if !attempts.is_empty() {
            let incarnation = shared.identity.incarnation;
            let oldest_attempt = self.pending.oldest_attempt();
            let probe = ForwardProbe { term, incarnation, oldest_attempt, attempts };
            shared.send(leader_id, PeerMessage::ForwardProbe(probe));
        }
    }

    fn append(&mut self, shared: &mut Shared, attempt: &Attempt) {
        match shared.propose(attempt.command.clone()) {
            Ok(_) => {}
            // The write did not enter the log, so it is certainly not executed, and can be retried.
            Err(ProposeError::NotLeader { .. } | ProposeError::TransferInProgress { .. }) => {
                let later = shared.now.after(shared.options.forward_retry_us);
                self.pending.refused(attempt.number, later);
            }
            Err(ProposeError::TooManyUncommitted { .. }) => {
                self.fail_write(shared, attempt.request, Failure::TooManyRequests);
            }
            Err(ProposeError::TooLarge { .. }) => {
                self.fail_write(shared, attempt.request, Failure::TooLarge);
            }
        }
    }

    fn forward(&self, shared: &mut Shared, leader_id: NodeId, term: Term, attempts: Vec<Attempt>) {
        let oldest_attempt = self.pending.oldest_attempt();
        let incarnation = shared.identity.incarnation;
        for commands in batches(attempts, shared.options.max_forward_bytes) {
            let forward = Forward { term, incarnation, oldest_attempt, commands };
            shared.send(leader_id, PeerMessage::Forward(forward));
        }
    }

    /// Resends the forwarded writes that the leader has reported as missing.
    pub(super) fn on_forward_missing(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        lacked: &ForwardMissing,
    ) {
        if lacked.incarnation == shared.identity.incarnation && shared.is_leader(from, lacked.term)
        {
            let repeated = self.pending.repeat(lacked.term, &lacked.attempts);
            self.forward(shared, from, lacked.term, repeated);
        }
    }

    /// Handles the rejection of forwarded writes, which proves that these copies are in no log and
    /// never will be. A write is retried if the receiver was not the leader, and fails otherwise.
    pub(super) fn on_forward_refused(&mut self, shared: &mut Shared, refused: &ForwardRefused) {
        if refused.incarnation != shared.identity.incarnation {
            return;
        }
        for &attempt in &refused.attempts {
            match refused.why {
                ForwardRefusal::NotLeader => {
                    let later = shared.now.after(shared.options.forward_retry_us);
                    self.pending.refused(attempt, later);
                }
                ForwardRefusal::Overloaded => {
                    self.fail_attempt(shared, attempt, Failure::TooManyRequests);
                }
                ForwardRefusal::TooLarge => self.fail_attempt(shared, attempt, Failure::TooLarge),
                ForwardRefusal::NoSpace => self.fail_attempt(shared, attempt, Failure::NoSpace),
                ForwardRefusal::Unsupported => {
                    self.fail_attempt(shared, attempt, Failure::Unsupported);
                }
            }
        }
    }

    /// Handles a message with forwarded writes that was certainly not sent, so that the writes are
    /// retried after a delay.
    pub(super) fn on_forward_not_sent(&mut self, shared: &Shared, forward: &Forward) {
        let later = shared.now.after(shared.options.forward_retry_us);
        for proposal in forward.commands.iter().filter_map(command::decode_id) {
            self.pending.not_sent(proposal.attempt, later);
        }
    }

    pub(super) fn oldest_attempt_in(&self, term: Term) -> Option<u64> {
        self.pending.oldest_attempt_in(term)
    }

    pub(super) fn on_leader_unreachable(&mut self) {
        self.pending.on_unreachable();
    }

    // ---- Responding -----------------------------------------------------------------------------

    /// Whether a client of this member waits for the given proposal.
    pub(super) fn awaits(&self, proposal: ProposalId) -> bool {
        self.pending.awaits(proposal)
    }

    /// Responds to the client that waits for an applied entry, if any.
    pub(super) fn on_applied(&mut self, shared: &mut Shared, outcome: Outcome) {
        let Outcome { id, proposal, output, .. } = outcome;
        let request = self.pending.on_applied(shared.now, id.term, proposal);
        // If the request has timed out, its client already has a response.
        if let (Some(request), Some(output)) = (request, output) {
            shared.push(Job::Reply { request, reply: Reply::Write(output), index: id.index });
        }
    }

    /// Fails the writes that an installed snapshot, whose last entry has `term`, may contain.
    pub(super) fn on_state_replaced(&mut self, shared: &mut Shared, term: Term) {
        for request in self.pending.on_snapshot_installed(term) {
            shared.reply(request, Reply::Write(Err(Failure::TimedOutLeaderFailed)));
        }
    }

    /// Fails the writes that have timed out.
    pub(super) fn expire(&mut self, shared: &mut Shared) {
        for (request, failure) in self.pending.expire(shared.now, shared.node.leader_id().is_some())
        {
            shared.reply(request, Reply::Write(Err(failure)));
        }
    }

    fn fail_write(&mut self, shared: &mut Shared, request: RequestId, failure: Failure) {
        self.pending.remove(request);
        shared.reply(request, Reply::Write(Err(failure)));
    }

    fn fail_attempt(&mut self, shared: &mut Shared, attempt: u64, failure: Failure) {
        if let Some(request) = self.pending.request_of(attempt) {
            self.fail_write(shared, request, failure);
        }
    }
}

/// Divides the commands of `attempts` into messages of at most `max_bytes`, or of a single command.
fn batches(attempts: Vec<Attempt>, max_bytes: usize) -> Vec<Vec<Bytes>> {
    let mut messages = Vec::new();
    let mut commands = Vec::new();
    let mut bytes = 0;
    for attempt in attempts {
        if bytes > 0 && bytes + attempt.command.len() > max_bytes {
            messages.push(std::mem::take(&mut commands));
            bytes = 0;
        }
        bytes += attempt.command.len();
        commands.push(attempt.command);
    }
    if !commands.is_empty() {
        messages.push(commands);
    }
    messages
}
