//! The leader's handling of the writes that other members forward to it.
//!
//! [`forward_dedup`](crate::proposal::forward_dedup) ensures that a forwarded write is executed at
//! most once.

use bytes::Bytes;
use tenure_raft::{NodeId, ProposeError, RoleKind, Term};

use crate::FeatureLevel;
use crate::disk_space::DiskSpace;
use crate::membership::cluster_state::ClusterCommand;
use crate::message::{
    Forward, ForwardMissing, ForwardProbe, ForwardRefusal, ForwardRefused, PeerMessage,
};
use crate::proposal::command::{self, Body, ProposalId};
use crate::proposal::forward_dedup::{ForwardDedup, ForwardStatus};
use crate::replica::shared::Shared;

/// The writes that other members have forwarded to this member as their leader.
#[derive(Clone, Default, Debug)]
pub(super) struct ForwardedWrites {
    dedup: ForwardDedup,
}

impl ForwardedWrites {
    pub(super) fn check_invariants(&self) {
        self.dedup.check_invariants();
    }

    pub(super) fn is_missing(&self, term: Term, from: NodeId, attempt: u64) -> bool {
        self.dedup.is_missing(term, from, attempt)
    }

    /// Handles writes that a peer has forwarded to this member as the leader of a term.
    pub(super) fn on_forward(
        &mut self,
        shared: &mut Shared,
        space: &DiskSpace,
        allowed_level: FeatureLevel,
        from: NodeId,
        forward: Forward,
    ) {
        let Forward { term, incarnation, oldest_attempt, commands } = forward;
        let leads = shared.node.role() == RoleKind::Leader && shared.node.current_term() == term;
        if leads {
            self.dedup.lead(term);
        }
        if !self.dedup.begin(term, from, incarnation, oldest_attempt) {
            return;
        }
        let mut refused = Vec::new();
        for command in commands {
            let Some(proposal) = command::decode_id(&command) else { continue };
            if (proposal.member, proposal.incarnation) != (from, incarnation) {
                continue;
            }
            if let Some(why) =
                self.take_forwarded(shared, space, allowed_level, proposal, command, leads)
            {
                refused.push((proposal.attempt, why));
            }
        }
        refuse_forwards(shared, from, term, incarnation, &refused);
    }

    /// Appends a forwarded write to the log, unless it is a duplicate. Returns the reason if the
    /// write is rejected. A duplicate always has the same outcome as the original.
    fn take_forwarded(
        &mut self,
        shared: &mut Shared,
        space: &DiskSpace,
        allowed_level: FeatureLevel,
        proposal: ProposalId,
        command: Bytes,
        leads: bool,
    ) -> Option<ForwardRefusal> {
        let ProposalId { member, attempt, .. } = proposal;
        match self.dedup.status(member, attempt) {
            ForwardStatus::New => {}
            ForwardStatus::Refused(why) => return Some(why),
            ForwardStatus::Appended | ForwardStatus::Abandoned => return None,
        }
        if !self.dedup.has_space(member, shared.options.max_requests) {
            return None;
        }
        if leads && let Some(why) = validate_forwarded(shared, space, allowed_level, &command) {
            self.dedup.refuse(member, attempt, why);
            return Some(why);
        }
        // An attempt is valid for one term only. If that term is over, the attempt is rejected even
        // if this member leads a later term.
        let proposed = if leads { Some(shared.propose(command)) } else { None };
        let why = match proposed {
            Some(Ok(_)) => {
                self.dedup.take(member, attempt);
                return None;
            }
            Some(Err(ProposeError::NotLeader { .. } | ProposeError::TransferInProgress { .. }))
            | None => ForwardRefusal::NotLeader,
            Some(Err(ProposeError::TooManyUncommitted { .. })) => ForwardRefusal::Overloaded,
            Some(Err(ProposeError::TooLarge { .. })) => ForwardRefusal::TooLarge,
        };
        self.dedup.refuse(member, attempt, why);
        Some(why)
    }

    /// Handles a follower's query about its forwarded writes: responds with those that this leader
    /// has not received, and those that it has rejected.
    pub(super) fn on_forward_probe(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        probe: ForwardProbe,
    ) {
        let ForwardProbe { term, incarnation, oldest_attempt, attempts } = probe;
        let leads = shared.node.role() == RoleKind::Leader && shared.node.current_term() == term;
        if leads {
            self.dedup.lead(term);
        }
        if !self.dedup.begin(term, from, incarnation, oldest_attempt) {
            return;
        }
        let mut lacked = Vec::new();
        let mut refused = Vec::new();
        for attempt in attempts {
            match self.dedup.status(from, attempt) {
                ForwardStatus::New if leads => lacked.push(attempt),
                ForwardStatus::New if self.dedup.has_space(from, shared.options.max_requests) => {
                    // The attempt is for a term that this member no longer leads.
                    self.dedup.refuse(from, attempt, ForwardRefusal::NotLeader);
                    refused.push((attempt, ForwardRefusal::NotLeader));
                }
                // The earlier refusal was lost.
                ForwardStatus::Refused(why) => refused.push((attempt, why)),
                ForwardStatus::New | ForwardStatus::Appended | ForwardStatus::Abandoned => {}
            }
        }
        refuse_forwards(shared, from, term, incarnation, &refused);
        if !lacked.is_empty() {
            let message =
                PeerMessage::ForwardMissing(ForwardMissing { term, incarnation, attempts: lacked });
            shared.send(from, message);
        }
    }
}

/// Validates a forwarded command, and returns the reason if the leader must reject it. The sender
/// has validated it too, but may run another release or have other limits.
fn validate_forwarded(
    shared: &Shared,
    space: &DiskSpace,
    allowed_level: FeatureLevel,
    command: &Bytes,
) -> Option<ForwardRefusal> {
    match command::decode(shared.machine_type, command, allowed_level) {
        Ok((_, Body::Machine(decoded))) if decoded.erased().is_valid() => {
            // A command with a `without_space` substitute is accepted: the sender knows of full
            // disks too, and has already substituted it if necessary (`take_write`).
            let is_refused = decoded.erased().needs_space()
                && space.refuses_puts(&shared.node)
                && decoded.erased().without_space().is_none();
            is_refused.then_some(ForwardRefusal::NoSpace)
        }
        Ok((_, Body::Cluster(ClusterCommand::CloseSession(_))))
            if shared.machine_type.has_sessions() =>
        {
            None
        }
        Ok(_) | Err(_) => Some(ForwardRefusal::Unsupported),
    }
}

/// Tells the member `to` which of its forwarded writes were rejected, with one message for each
/// reason.
fn refuse_forwards(
    shared: &mut Shared,
    to: NodeId,
    term: Term,
    incarnation: u64,
    refused: &[(u64, ForwardRefusal)],
) {
    let reasons = [
        ForwardRefusal::NotLeader,
        ForwardRefusal::Overloaded,
        ForwardRefusal::TooLarge,
        ForwardRefusal::NoSpace,
        ForwardRefusal::Unsupported,
    ];
    for why in reasons {
        let of_kind = refused.iter().filter(|(_, other)| *other == why);
        let attempts: Vec<u64> = of_kind.map(|&(attempt, _)| attempt).collect();
        if !attempts.is_empty() {
            let message =
                PeerMessage::ForwardRefused(ForwardRefused { term, incarnation, attempts, why });
            shared.send(to, message);
        }
    }
}
