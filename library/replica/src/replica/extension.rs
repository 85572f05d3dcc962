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

use super::Replica;
use crate::machine::StateMachine;
use crate::message::{ExtendTimers, ExtendTimersReply, PeerMessage};
use crate::proposal::command::{self, Body, Conditions};
use crate::record::encode_configuration;
use crate::request::{Failure, Reply, RequestId};

/// The state for timer extensions: the terms that this member reports as a voter, and its own
/// pending request.
#[derive(Clone, Default, Debug)]
pub(super) struct Extensions {
    /// An upper bound on the terms in which this member has sent a vote or won an election. The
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

    pub(super) fn on_elected(&mut self, term: Term) {
        (self.voted_term, self.led_term) = (self.voted_term.max(term), term);
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.pending.as_ref().map_or(Time::NEVER, |pending| pending.deadline)
    }
}

impl<M: StateMachine> Replica<M> {
    /// Proposes a command that extends timers, without waiting for any disk.
    ///
    /// This is useful only for a state machine that restarts those timers in each new term. The
    /// command must be harmless if it is applied late or twice.
    ///
    /// The result always arrives as a [`Reply::Read`]. Success means that the command will be
    /// applied or a new term begins after this call, and that this member's state is at most a few
    /// seconds behind. A further call makes a pending call fail.
    pub fn extend_timers(&mut self, now: Time, command: &M::Command) -> RequestId {
        self.shared.observe(now);
        self.fail_extension();
        let request = self.next_request();
        let Some(command) =
            command::encode::<M>(self.shared.own_proposal(), command, Conditions::default())
        else {
            self.shared.reply(request, Reply::Read(Err(Failure::Undecodable)));
            return request;
        };
        let deadline = self.shared.now.after(self.shared.options.raft.election_timeout_us / 2);
        self.extensions.pending = Some(Pending { request, deadline, replies: BTreeMap::new() });
        let own_id = self.shared.node.id();
        let message = ExtendTimers { boot: self.shared.identity.boot, number: request, command };
        for to in self.shared.other_voters() {
            self.shared.send(to, PeerMessage::ExtendTimers(message.clone()));
        }
        if let Some(reply) = self.take_extension(message) {
            self.on_extension_reply(own_id, reply);
        }
        request
    }

    pub(super) fn on_extend_timers(&mut self, from: NodeId, message: ExtendTimers) {
        if let Some(reply) = self.take_extension(message) {
            self.shared.send(from, PeerMessage::ExtendTimersReply(reply));
        }
    }

    /// Returns this member's response to a request to extend timers. A leader first appends the
    /// command, and returns `None` if it cannot.
    fn take_extension(&mut self, message: ExtendTimers) -> Option<ExtendTimersReply> {
        let ExtendTimers { boot, number, command } = message;
        if self.shared.node.role() == RoleKind::Leader {
            let decoded = command::decode::<M>(&command, self.allowed_level());
            let is_valid = match decoded {
                Ok((id, Body::Machine(it))) => id.attempt == 0 && (M::CAPABILITIES.is_valid)(&it),
                Ok((_, Body::Cluster(_))) | Err(_) => false,
            };
            is_valid.then(|| self.shared.node.propose(self.shared.now, command).ok())??;
            // The `BecameLeader` event may not have been polled yet.
            self.extensions.on_elected(self.shared.node.current_term());
        }
        let Extensions { voted_term, led_term, .. } = self.extensions;
        // The leader that wrote the last entry may have been elected under an earlier
        // configuration, without a vote from the current quorum.
        let voted_term = voted_term.max(self.shared.node.log().last().term);
        let applied_time = self.shared.node.log().applied_time();
        let voters_hash = voters_hash(self.shared.node.configuration());
        Some(ExtendTimersReply { boot, number, voted_term, led_term, applied_time, voters_hash })
    }

    pub(super) fn on_extension_reply(&mut self, from: NodeId, reply: ExtendTimersReply) {
        let is_awaited = |pending: &&mut Pending| {
            (self.shared.identity.boot, pending.request) == (reply.boot, reply.number)
        };
        let Some(Pending { request, replies, .. }) =
            self.extensions.pending.as_mut().filter(is_awaited)
        else {
            return;
        };
        replies.insert(from, reply);
        let has_quorum = quorum_value(self.shared.node.configuration(), Quorum::Commit, |id| {
            replies.contains_key(&id)
        });
        let latest_term = replies.values().map(|it| it.voted_term).max();
        let own_voters = voters_hash(self.shared.node.configuration());
        let has_winner = replies
            .values()
            .any(|it| Some(it.led_term) == latest_term && it.voters_hash == own_voters);
        // If only this member's disk stalls, the request fails, so that its clients move to another
        // member.
        let tolerated_us = self
            .shared
            .node
            .log()
            .applied_time()
            .0
            .saturating_add(self.shared.options.raft.disk_stall_timeout_us);
        let is_behind = replies.values().any(|it| it.applied_time.0 > tolerated_us);
        if has_quorum && has_winner && !is_behind {
            let request = *request;
            self.extensions.pending = None;
            self.shared.reply(request, Reply::Read(Ok(())));
        }
    }

    pub(super) fn fail_extension(&mut self) {
        if let Some(Pending { request, .. }) = self.extensions.pending.take() {
            self.shared.reply(request, Reply::Read(Err(Failure::TimedOut)));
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
