//! Extends timers while no entry is committed, or while this member lags.
//!
//! A member sends a command that extends some timers to all voters. A leader appends the command,
//! and adds what its state machine can promise. Every voter responds without waiting for its disk.
//! [`extension_quorum`](crate::extension_quorum) decides which responses suffice.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Configuration, NodeId, RoleKind, Term, Time};

use super::at_stake::TimersAtStake;
use crate::FeatureLevel;
use crate::extension_quorum::{Testimony, Votes, confirmed_winner, may_promise, only_voters};
use crate::machine::Command;
use crate::message::{ExtendTimers, ExtendTimersReply, PeerMessage};
use crate::proposal::command::{self, Body, Conditions};
use crate::replica::shared::Shared;
use crate::request::{Failure, Reply, RequestId};
use crate::state::Slot;

/// The state for `Replica::extend_timers`, as a voter and as the member that asks.
#[derive(Clone, Default, Debug)]
pub(super) struct Extensions {
    pub(super) votes: Votes,
    at_stake: TimersAtStake,
    requests: BTreeMap<RequestId, Extension>,
}

/// A request of this member, until it has failed or its promise is taken.
#[derive(Clone, Default, Debug)]
struct Extension {
    deadline: Time,
    responses: BTreeMap<NodeId, Testimony>,
    promises: BTreeMap<NodeId, Bytes>,
    /// The voters of the last leader that has responded.
    voters: Option<Box<Configuration>>,
    /// The time of the latest entry that any responder has applied.
    applied_time: ClusterTime,
    /// The leader whose term the responses have confirmed.
    winner: Option<NodeId>,
}

impl Extensions {
    /// Creates the state for a member that starts in `term`, and so may have voted in that term.
    pub(super) fn new(term: Term) -> Extensions {
        let mut extensions = Extensions::default();
        extensions.votes.assume_vote(term);
        extensions
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.requests.values().map(|it| it.deadline).min().unwrap_or(Time::NEVER)
    }

    /// Sends a command that postpones timers of the state machine to all voters.
    pub(super) fn extend_timers(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        allowed_level: FeatureLevel,
        request: RequestId,
        command: &dyn Command,
        deadline: Time,
    ) {
        let Some(command) = command::encode(
            shared.machine_type,
            shared.own_proposal(),
            command,
            Conditions::default(),
        ) else {
            shared.reply(request, Reply::Read(Err(Failure::Undecodable)));
            return;
        };
        self.requests.insert(request, Extension { deadline, ..Extension::default() });
        let own_id = shared.node.id();
        let message =
            ExtendTimers { incarnation: shared.identity.incarnation, number: request, command };
        for to in shared.other_voters() {
            shared.send(to, PeerMessage::ExtendTimers(message.clone()));
        }
        if let Some(reply) = self.take_extension(shared, slot, allowed_level, message) {
            self.on_extension_reply(shared, own_id, reply);
        }
    }

    pub(super) fn on_extend_timers(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        allowed_level: FeatureLevel,
        from: NodeId,
        message: ExtendTimers,
    ) {
        if let Some(reply) = self.take_extension(shared, slot, allowed_level, message) {
            shared.send(from, PeerMessage::ExtendTimersReply(reply));
        }
    }

    /// Returns this member's response to a request to extend timers. A leader first appends the
    /// command, and returns `None` if it cannot.
    fn take_extension(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        allowed_level: FeatureLevel,
        message: ExtendTimers,
    ) -> Option<ExtendTimersReply> {
        let ExtendTimers { incarnation, number, command: bytes } = message;
        let mut promise = None;
        let mut voters = None;
        if shared.node.role() == RoleKind::Leader {
            let decoded = command::decode(shared.machine_type, &bytes, allowed_level);
            let Ok((id, Body::Machine(command))) = decoded else { return None };
            let is_valid = id.attempt == 0 && command.erased().is_valid();
            is_valid.then(|| shared.propose(bytes).ok())??;
            // The `BecameLeader` event may not have been polled yet.
            self.votes.on_elected(shared.node.current_term());
            promise = self.promise(shared, slot, allowed_level, command.erased());
            voters = Some(Box::new(only_voters(shared.node.configuration())));
        }
        let Testimony { voted_term, led_term, voters_hash } = self.votes.testify(&shared.node);
        let applied_time = shared.node.log().applied_time();
        Some(ExtendTimersReply {
            incarnation,
            number,
            voted_term,
            led_term,
            applied_time,
            voters_hash,
            promise,
            voters,
        })
    }

    fn promise(
        &mut self,
        shared: &Shared,
        slot: &Slot,
        allowed_level: FeatureLevel,
        command: &dyn Command,
    ) -> Option<Bytes> {
        // Without a digest of the log, the machine would not be told when the next term begins.
        slot.cluster().last_term()?;
        let machine = slot.machine().filter(|_| may_promise(&shared.node))?;
        let at_stake = self.at_stake.find(shared, allowed_level)?;
        machine.promise(command, shared.cluster_time(), slot.cluster().machine_level(), &at_stake)
    }

    pub(super) fn on_extension_reply(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        reply: ExtendTimersReply,
    ) {
        let ExtendTimersReply { number, voted_term, led_term, voters_hash, .. } = reply;
        let is_own = reply.incarnation == shared.identity.incarnation;
        let Some(it) = self.requests.get_mut(&number).filter(|it| is_own && it.winner.is_none())
        else {
            return;
        };
        // A duplicate of the request may have arrived in another term than the original.
        if it.responses.contains_key(&from) {
            return;
        }
        it.responses.insert(from, Testimony { voted_term, led_term, voters_hash });
        it.promises.extend(reply.promise.map(|promise| (from, promise)));
        it.voters = reply.voters.or(it.voters.take());
        it.applied_time = it.applied_time.max(reply.applied_time);
        // Without a promise, the caller relies on this member's own state. If only this member's
        // disk stalls, the request then fails, so that its clients move to another member.
        let tolerated_us = shared.options.raft.disk_stall_timeout_us;
        let is_behind = it.applied_time > shared.node.log().applied_time().after(tolerated_us);
        let configuration = it.voters.as_deref().unwrap_or(shared.node.configuration());
        it.winner = confirmed_winner(configuration, &it.responses)
            .filter(|winner| !is_behind || it.promises.contains_key(winner));
        if it.winner.is_some() {
            shared.reply(number, Reply::Read(Ok(())));
        }
    }

    pub(super) fn take_promise(&mut self, request: RequestId) -> Option<Bytes> {
        let mut extension = self.requests.remove(&request)?;
        extension.promises.remove(&extension.winner?)
    }

    /// Fails the requests that have timed out.
    pub(super) fn expire(&mut self, shared: &mut Shared) {
        let now = shared.now;
        for (request, extension) in self.requests.extract_if(.., |_, it| it.deadline <= now) {
            if extension.winner.is_none() {
                shared.reply(request, Reply::Read(Err(Failure::TimedOut)));
            }
        }
    }
}
