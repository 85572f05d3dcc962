//! Clients' requests from their arrival to their response, and the state machine's timers.
//!
//! - [`writes`] has the writes of this member's clients, and [`forwarded`] those that a leader
//!   receives from other members.
//! - Linearizable reads are handled here: all waiting reads share one read index, and are served
//!   once that index is applied (thesis §6.4).
//! - [`timers`] has the commands that the state machine itself asks for, and [`extension`] the
//!   requests that extend its timers while nothing is committed.

mod at_stake;
mod extension;
mod forwarded;
mod grace;
mod timers;
mod writes;

use bytes::Bytes;
use tenure_raft::{Envelope, Index, NodeId, ReadId, Term, Time};

use self::extension::Extensions;
use self::forwarded::ForwardedWrites;
use self::timers::Timers;
use self::writes::Writes;
use super::proposal_rules::ProposalRules;
use super::shared::Shared;
use crate::apply::Outcome;
use crate::disk_space::DiskSpace;
use crate::machine::Command;
use crate::membership::cluster_state::ClusterState;
use crate::message::{
    ExtendTimers, ExtendTimersReply, Forward, ForwardMissing, ForwardProbe, ForwardRefused,
};
use crate::pending_reads::PendingReads;
use crate::proposal::command::ProposalId;
use crate::proposal::encoded::EncodedWrite;
use crate::proposal::pending::WriteTimes;
use crate::request::{Failure, Reply, RequestId};
use crate::state::Slot;
use crate::{FeatureLevel, Identity, Options};

/// The pending writes, reads and timers.
#[derive(Clone, Debug)]
pub(super) struct Requests {
    next_id: u64,
    writes: Writes,
    forwarded: ForwardedWrites,
    reads: PendingReads,
    timers: Timers,
    extensions: Extensions,
}

impl Requests {
    /// Creates the state for a member that starts in `term`.
    pub(super) fn new(identity: &Identity, term: Term) -> Requests {
        Requests {
            next_id: 1,
            writes: Writes::new(identity),
            forwarded: ForwardedWrites::default(),
            reads: PendingReads::default(),
            timers: Timers::default(),
            extensions: Extensions::new(term),
        }
    }

    /// Assigns the id of a new request of any kind.
    pub(super) fn next_request(&mut self) -> RequestId {
        let request = RequestId(self.next_id);
        self.next_id += 1;
        request
    }

    /// The numbers of pending writes and of pending reads, in that order.
    pub(super) fn pending(&self) -> (usize, usize) {
        (self.writes.len(), self.reads.len())
    }

    pub(super) fn write_times(&self) -> WriteTimes {
        self.writes.times()
    }

    pub(super) fn check_invariants(&self) {
        self.writes.check_invariants();
        self.forwarded.check_invariants();
        self.reads.check_invariants();
    }

    pub(super) fn next_deadline(&self, shared: &Shared, slot: &Slot, rules: ProposalRules) -> Time {
        let deadlines = [
            self.writes.next_deadline(&shared.node, &shared.options, rules),
            self.reads.next_deadline(),
            self.next_read_request(shared),
            self.timers.next_deadline(shared, slot),
            self.extensions.next_deadline(),
        ];
        deadlines.into_iter().min().unwrap_or(Time::NEVER)
    }

    /// Fails the writes and reads that have timed out. A read for which `is_change` returns true
    /// gets no response here: it is the first step of a membership change, which times out
    /// separately.
    pub(super) fn expire(&mut self, shared: &mut Shared, is_change: impl Fn(RequestId) -> bool) {
        self.writes.expire(shared);
        for request in self.reads.expire(shared.now) {
            if is_change(request) {
                continue;
            }
            let failure = if shared.node.leader_id().is_none() {
                Failure::NoLeader
            } else {
                Failure::TimedOut
            };
            shared.reply(request, Reply::Read(Err(failure)));
        }
    }

    // ---- Writes of this member's clients --------------------------------------------------------

    /// Accepts or rejects a client's write, and returns the id of its request.
    pub(super) fn propose(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        rules: ProposalRules,
        write: EncodedWrite,
    ) -> RequestId {
        let request = self.next_request();
        let taken = self.writes.take_write(shared, cluster, rules, request, write);
        if let Err(failure) = taken {
            shared.reply(request, Reply::Write(Err(failure)));
        }
        request
    }

    pub(super) fn take_failure_reason(&mut self, request: RequestId) -> Option<String> {
        self.writes.take_failure_reason(request)
    }

    /// Whether any write waits until the cluster's feature level is known.
    pub(super) fn has_early_writes(&self) -> bool {
        self.writes.has_early_writes()
    }

    /// Appends the waiting writes, or forwards them to the leader.
    pub(super) fn offer_writes(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        rules: ProposalRules,
    ) {
        self.writes.offer_writes(shared, cluster, rules);
    }

    pub(super) fn on_forward_missing(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        lacked: &ForwardMissing,
    ) {
        self.writes.on_forward_missing(shared, from, lacked);
    }

    pub(super) fn on_forward_refused(&mut self, shared: &mut Shared, refused: &ForwardRefused) {
        self.writes.on_forward_refused(shared, refused);
    }

    pub(super) fn on_forward_not_sent(&mut self, shared: &Shared, forward: &Forward) {
        self.writes.on_forward_not_sent(shared, forward);
    }

    pub(super) fn on_leader_unreachable(&mut self) {
        self.writes.on_leader_unreachable();
    }

    /// The number of this member's oldest unfinished attempt, if it is for the leader of `term`.
    pub(super) fn oldest_attempt_in(&self, term: Term) -> Option<u64> {
        self.writes.oldest_attempt_in(term)
    }

    /// Whether a client waits for this member's output of the given proposal.
    pub(super) fn awaits(&self, proposal: ProposalId) -> bool {
        self.writes.awaits(proposal)
    }

    pub(super) fn on_applied(&mut self, shared: &mut Shared, outcome: Outcome) {
        self.writes.on_applied(shared, outcome);
    }

    /// Records that a snapshot, whose last entry has `term`, has replaced the state.
    pub(super) fn on_state_replaced(&mut self, shared: &mut Shared, term: Term) {
        self.writes.on_state_replaced(shared, term);
    }

    // ---- Writes that other members forward ------------------------------------------------------

    pub(super) fn on_forward(
        &mut self,
        shared: &mut Shared,
        space: &DiskSpace,
        allowed_level: FeatureLevel,
        from: NodeId,
        forward: Forward,
    ) {
        self.forwarded.on_forward(shared, space, allowed_level, from, forward);
    }

    pub(super) fn on_forward_probe(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        probe: ForwardProbe,
    ) {
        self.forwarded.on_forward_probe(shared, from, probe);
    }

    /// Whether this member, as the leader of `term`, has not received an attempt of `from`.
    pub(super) fn lacks_forward(&self, term: Term, from: NodeId, attempt: u64) -> bool {
        self.forwarded.is_missing(term, from, attempt)
    }

    // ---- Reads ----------------------------------------------------------------------------------

    /// Whether another read may be added.
    pub(super) fn accepts_reads(&self, options: &Options) -> bool {
        self.reads.len() < options.max_requests
    }

    pub(super) fn add_read(&mut self, shared: &Shared, request: RequestId) {
        self.reads.insert(shared.now.after(shared.options.request_timeout_us), request);
    }

    /// Requests a read index for the waiting reads, if that is due.
    pub(super) fn ask_for_reads(&mut self, shared: &mut Shared) {
        if self.reads.next_request_at(&shared.options) <= shared.now
            && let Ok(read) = shared.node.read_index(shared.now)
        {
            self.reads.asked(shared.now, read);
        }
    }

    /// The time at which the next read index request is due. Returns `Time::NEVER` if it is already
    /// due: Raft has then rejected the request, and it is retried after the next input.
    fn next_read_request(&self, shared: &Shared) -> Time {
        let due = self.reads.next_request_at(&shared.options);
        if due > shared.now { due } else { Time::NEVER }
    }

    pub(super) fn on_read_ready(&mut self, read: ReadId, index: Index) {
        self.reads.on_ready(read, index);
    }

    pub(super) fn on_read_failed(&mut self, read: ReadId) {
        self.reads.on_failed(read);
    }

    /// Removes and returns the reads that a state at the index `applied` can serve.
    pub(super) fn take_ready_reads(&mut self, applied: Index) -> Vec<RequestId> {
        self.reads.take_ready(applied)
    }

    // ---- Timers ---------------------------------------------------------------------------------

    /// As the leader, proposes the command for the state machine's expired timer, or an empty entry
    /// that records the time, if either is due. Returns whether it did.
    pub(super) fn run_timers(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        rules: ProposalRules,
    ) -> bool {
        self.timers.run_timers(shared, slot, rules)
    }

    /// As the leader, proposes the state machine's `leader_command`. Returns whether it did.
    pub(super) fn propose_leader_command(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        rules: ProposalRules,
    ) -> bool {
        self.timers.propose_leader_command(shared, slot, rules)
    }

    /// Records that commands of other members have been waiting for `wait_us`, which delays timers.
    pub(super) fn on_remote_wait(&mut self, shared: &Shared, wait_us: u64) {
        self.timers.grace.record(shared.now, &shared.options.raft, wait_us);
    }

    /// The longest recent wait of a command, which delays timers, in microseconds.
    pub(super) fn longest_wait_us(&self) -> u64 {
        self.timers.grace.longest_wait_us()
    }

    pub(super) fn take_timer_delay_us(&mut self) -> Option<u64> {
        self.timers.take_delay_us()
    }

    // ---- Extending timers -----------------------------------------------------------------------

    /// Sends a command that postpones timers of the state machine to all voters, and returns the id
    /// of the request.
    pub(super) fn extend_timers(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        allowed_level: FeatureLevel,
        command: &dyn Command,
        deadline: Time,
    ) -> RequestId {
        let request = self.next_request();
        self.extensions.extend_timers(shared, slot, allowed_level, request, command, deadline);
        request
    }

    pub(super) fn take_promise(&mut self, request: RequestId) -> Option<Bytes> {
        self.extensions.take_promise(request)
    }

    pub(super) fn on_extend_timers(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        allowed_level: FeatureLevel,
        from: NodeId,
        message: ExtendTimers,
    ) {
        self.extensions.on_extend_timers(shared, slot, allowed_level, from, message);
    }

    pub(super) fn on_extension_reply(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        reply: ExtendTimersReply,
    ) {
        self.extensions.on_extension_reply(shared, from, reply);
    }

    /// Records that a former process of this member may have voted in `term`.
    pub(super) fn assume_vote(&mut self, term: Term) {
        self.extensions.votes.assume_vote(term);
    }

    pub(super) fn expire_extension(&mut self, shared: &mut Shared) {
        self.extensions.expire(shared);
    }

    /// Records the term if an outgoing Raft message grants a vote, because this member reports the
    /// last term in which it voted in each `ExtendTimersReply`.
    pub(super) fn on_raft_send(&mut self, envelope: &Envelope) {
        self.extensions.votes.on_send(envelope);
    }

    pub(super) fn on_elected(&mut self, term: Term) {
        self.extensions.votes.on_elected(term);
    }
}
