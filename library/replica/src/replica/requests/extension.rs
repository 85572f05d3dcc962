//! Extends timers during a disk stall, when no entry can be committed.
//!
//! A member sends a command that extends some timers to all voters. A leader appends the command,
//! and every voter responds without waiting for its disk. The member waits for responses from a
//! quorum. That quorum must include the winner of the latest term in which any responder has voted
//! or has entries, and must be a quorum of the winner's own configuration, as for a read (thesis
//! §6.4).
//!
//! No later leader existed when the member sent its request, since the first such leader would have
//! needed a vote from that quorum. So one of two things is certain: the command that the winner has
//! appended will be committed, or a new leader is elected after the request.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, Envelope, Message, NodeId, Quorum, RoleKind, Term, Time};

use crate::FeatureLevel;
use crate::machine::Command;
use crate::message::{ExtendTimers, ExtendTimersReply, PeerMessage};
use crate::proposal::command::{self, Body, Conditions};
use crate::record::encode_configuration;
use crate::replica::shared::Shared;
use crate::request::{Failure, Reply, RequestId};

/// The state for `Replica::extend_timers`: the latest terms in which this member has voted and led,
/// which it reports in its responses, and its own pending request.
#[derive(Clone, Default, Debug)]
pub(super) struct Extensions {
    /// An upper bound on the terms in which this member has granted a vote or won an election. The
    /// current term cannot be used instead, because a campaign raises it even if the disk never
    /// stores it.
    voted_term: Term,
    /// The last term that this member has led since its start, or 0.
    led_term: Term,
    pending: Option<Pending>,
}

#[derive(Clone, Debug)]
struct Pending {
    request: RequestId,
    deadline: Time,
    replies: BTreeMap<NodeId, ExtendTimersReply>,
}

impl Extensions {
    /// Creates the state for a member that starts in `term`, and so may have voted in that term.
    pub(super) fn new(term: Term) -> Extensions {
        Extensions { voted_term: term, ..Extensions::default() }
    }

    pub(super) fn on_send(&mut self, envelope: &Envelope) {
        if matches!(envelope.message, Message::RequestVoteReply { granted: true }) {
            self.voted_term = self.voted_term.max(envelope.term);
        }
    }

    pub(super) fn assume_vote(&mut self, term: Term) {
        self.voted_term = self.voted_term.max(term);
    }

    pub(super) fn on_elected(&mut self, term: Term) {
        (self.voted_term, self.led_term) = (self.voted_term.max(term), term);
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.pending.as_ref().map_or(Time::NEVER, |pending| pending.deadline)
    }

    /// Sends a command that postpones timers of the state machine to all voters. An earlier request
    /// that is still pending fails.
    pub(super) fn extend_timers(
        &mut self,
        shared: &mut Shared,
        allowed_level: FeatureLevel,
        request: RequestId,
        command: &dyn Command,
    ) {
        self.fail_extension(shared);
        let Some(command) = command::encode(
            shared.machine_type,
            shared.own_proposal(),
            command,
            Conditions::default(),
        ) else {
            shared.reply(request, Reply::Read(Err(Failure::Undecodable)));
            return;
        };
        let deadline = shared.now.after(shared.options.raft.election_timeout_us / 2);
        self.pending = Some(Pending { request, deadline, replies: BTreeMap::new() });
        let own_id = shared.node.id();
        let message =
            ExtendTimers { incarnation: shared.identity.incarnation, number: request, command };
        for to in shared.other_voters() {
            shared.send(to, PeerMessage::ExtendTimers(message.clone()));
        }
        if let Some(reply) = self.take_extension(shared, allowed_level, message) {
            self.on_extension_reply(shared, own_id, reply);
        }
    }

    pub(super) fn on_extend_timers(
        &mut self,
        shared: &mut Shared,
        allowed_level: FeatureLevel,
        from: NodeId,
        message: ExtendTimers,
    ) {
        if let Some(reply) = self.take_extension(shared, allowed_level, message) {
            shared.send(from, PeerMessage::ExtendTimersReply(reply));
        }
    }

    /// Returns this member's response to a request to extend timers. A leader first appends the
    /// command, and returns `None` if it cannot.
    fn take_extension(
        &mut self,
        shared: &mut Shared,
        allowed_level: FeatureLevel,
        message: ExtendTimers,
    ) -> Option<ExtendTimersReply> {
        let ExtendTimers { incarnation, number, command } = message;
        if shared.node.role() == RoleKind::Leader {
            let decoded = command::decode(shared.machine_type, &command, allowed_level);
            let is_valid = match decoded {
                Ok((id, Body::Machine(it))) => id.attempt == 0 && it.erased().is_valid(),
                Ok((_, Body::Cluster(_))) | Err(_) => false,
            };
            is_valid.then(|| shared.propose(command).ok())??;
            // The `BecameLeader` event may not have been polled yet.
            self.on_elected(shared.node.current_term());
        }
        let Extensions { voted_term, led_term, .. } = *self;
        // The leader that wrote the last entry may have been elected under an earlier
        // configuration, without a vote from the current quorum.
        let voted_term = voted_term.max(shared.node.log().last().term);
        let applied_time = shared.node.log().applied_time();
        let voters_hash = voters_hash(shared.node.configuration());
        Some(ExtendTimersReply {
            incarnation,
            number,
            voted_term,
            led_term,
            applied_time,
            voters_hash,
        })
    }

    pub(super) fn on_extension_reply(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        reply: ExtendTimersReply,
    ) {
        let is_awaited = |pending: &&mut Pending| {
            (shared.identity.incarnation, pending.request) == (reply.incarnation, reply.number)
        };
        let Some(Pending { request, replies, .. }) = self.pending.as_mut().filter(is_awaited)
        else {
            return;
        };
        replies.insert(from, reply);
        let has_quorum = quorum_value(shared.node.configuration(), Quorum::Commit, |id| {
            replies.contains_key(&id)
        });
        let latest_term = replies.values().map(|it| it.voted_term).max();
        let own_voters = voters_hash(shared.node.configuration());
        let has_winner = replies
            .values()
            .any(|it| Some(it.led_term) == latest_term && it.voters_hash == own_voters);
        // If only this member's disk stalls, the request fails, so that its clients move to another
        // member.
        let tolerated_us = shared
            .node
            .log()
            .applied_time()
            .0
            .saturating_add(shared.options.raft.disk_stall_timeout_us);
        let is_behind = replies.values().any(|it| it.applied_time.0 > tolerated_us);
        if has_quorum && has_winner && !is_behind {
            let request = *request;
            self.pending = None;
            shared.reply(request, Reply::Read(Ok(())));
        }
    }

    /// Fails the pending request if it has timed out.
    pub(super) fn expire(&mut self, shared: &mut Shared) {
        if self.next_deadline() <= shared.now {
            self.fail_extension(shared);
        }
    }

    fn fail_extension(&mut self, shared: &mut Shared) {
        if let Some(Pending { request, .. }) = self.pending.take() {
            shared.reply(request, Reply::Read(Err(Failure::TimedOut)));
        }
    }
}

/// Returns a checksum of a configuration's voters, which is equal for configurations with the same
/// quorums.
fn voters_hash(configuration: &Configuration) -> u32 {
    let voters = configuration.voters.clone();
    let old_voters = configuration.old_voters.clone();
    crc32c::crc32c(&encode_configuration(&Configuration {
        voters,
        old_voters,
        ..Configuration::default()
    }))
}
