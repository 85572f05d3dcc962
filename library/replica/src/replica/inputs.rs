//! The inputs that come from the replica's surroundings: the time, the peers, and the results of
//! the workers. Each input is routed to the components that it concerns.

use tenure_raft::{Envelope, Index, Message, NodeId, Time};

use super::shared::Shared;
use super::{Halt, Replica};
use crate::apply::{ApplyDone, ApplyError};
use crate::checkpoint::job::{CheckpointDone, CheckpointOutcome};
use crate::identity::{GrantedClaim, Hello, Verdict};
use crate::job::Job;
use crate::log::job::LogDone;
use crate::machine::{Garbage, WallTime};
use crate::message::{Acknowledged, PeerMessage, TakeoverMessage};

impl Replica {
    // ---- Time -----------------------------------------------------------------------------------

    /// Advances the clock, and handles expired timeouts.
    pub fn on_time(&mut self, now: Time) {
        self.shared.observe(now);
        if self.halt.is_none() {
            self.peers.end_bootstrap_if_due(&mut self.shared);
        }
        self.peers.follow_leader(&self.shared.node, self.shared.now);
        if let Some(leader) = self.peers.doubt_leader(self.shared.now) {
            let bytes = self.health.test_bytes(self.shared.now);
            self.health.test_bandwidth(&mut self.shared, leader, bytes);
        }
        if let Some(leader) = self.peers.suspect_leader(self.shared.now) {
            self.on_unreachable(now, leader);
        }
        if !self.peers.is_bootstrapping() && self.next_raft_deadline() <= self.shared.now {
            self.shared.node.on_time(self.shared.now);
        }
        self.requests.expire(&mut self.shared, |request| self.membership.is_pending(request));
        self.membership.expire(&mut self.shared);
        self.requests.expire_extension(&mut self.shared);
        self.storage.expire_space_reports(self.shared.now);
        if self.health.next_round(&self.shared) <= self.shared.now {
            self.run_round();
        }
    }

    /// Reports a reading of the wall clock, which a leader writes into the commands that it
    /// appends. Without this call, the time continues from [`Options::unix_time`](crate::Options).
    pub fn on_wall_clock(&mut self, now: Time, wall_time: WallTime) {
        self.shared.observe(now);
        self.shared.wall_clock = (wall_time, now);
    }

    /// The time by which [`Replica::on_time`] must be called.
    pub fn next_deadline(&self) -> Time {
        let Shared { node, options, .. } = &self.shared;
        let deadlines = [
            self.next_raft_deadline(),
            self.requests.next_deadline(&self.shared, &self.slot, self.proposal_rules()),
            self.next_apply_deadline(),
            self.applier.resume_at(),
            if self.is_stalled() { Time::NEVER } else { self.stalls_at() },
            self.storage.next_deadline(options),
            self.integrity.next_deadline(node),
            self.membership.next_deadline(node, options),
            self.peers.next_deadline(&self.shared),
            self.health.next_round(&self.shared),
            self.placement.next_deadline(&self.shared),
            self.takeover.next_deadline(),
        ];
        deadlines.into_iter().min().unwrap_or(Time::NEVER)
    }

    /// Raft's next deadline or, while this member still waits for the other initial members of a
    /// new cluster, the end of that wait.
    fn next_raft_deadline(&self) -> Time {
        match self.peers.bootstrap_deadline() {
            Some(_) if self.halt.is_some() => Time::NEVER,
            Some(deadline) => deadline,
            None => self.postponed(self.shared.node.next_deadline()),
        }
    }

    /// Postpones a follower's election `deadline` by up to one election timeout, if an election is
    /// likely to do harm. Returns any other deadline of Raft unchanged.
    fn postponed(&self, deadline: Time) -> Time {
        let Shared { node, options, .. } = &self.shared;
        let timeout_us = options.raft.election_timeout_us;
        let latest = deadline.after(timeout_us);
        // Only a follower that could carry the load hurries to replace a silent leader.
        if self.peers.doubts_leader(node) && self.health.is_unproven(&self.shared) {
            return latest;
        }
        // A large message can fill a router's queue, which then drops the heartbeats.
        let received_at = self.peers.received_part_at(node);
        received_at.map_or(deadline, |at| at.after(timeout_us).clamp(deadline, latest))
    }

    // ---- Peers ----------------------------------------------------------------------------------

    /// Decides whether to accept a peer, given its handshake message on a connection in either
    /// direction. After [`Verdict::Stop`] the member [halts](Self::halt).
    pub fn on_hello(&mut self, peer: &Hello) -> Verdict {
        self.judge_hello(peer, false)
    }

    /// Like [`Self::on_hello`], for the response of the process at a member's listed address. Its
    /// word counts even if it has another id.
    pub fn on_dialed_hello(&mut self, peer: &Hello) -> Verdict {
        self.judge_hello(peer, true)
    }

    fn judge_hello(&mut self, peer: &Hello, was_dialed: bool) -> Verdict {
        if let Some(fault) = &self.record().fault {
            return Verdict::Stop(fault.clone());
        }
        let history_id = self.history_id();
        let verdict = self.peers.on_hello(&self.shared, self.slot.cluster(), peer, was_dialed);
        if self.history_id() != history_id {
            self.membership.advance_version();
        }
        if verdict == Verdict::Accept
            && self.pinned_incarnation(peer.from) != Some(peer.incarnation)
        {
            self.integrity.on_peer_restarted(peer.from);
        }
        if let Verdict::Stop(fault) = &verdict {
            self.halt_permanently(fault.clone());
        }
        verdict
    }

    /// Records a peer's data directory and current start in this member's `MemberRecord`. Call it
    /// after both sides have accepted the handshake, and only for a process that runs at the peer's
    /// address or [claims](GrantedClaim) its id. Nothing may be sent on the connection until that
    /// record [is durable](Self::is_pinned).
    pub fn on_connected(&mut self, peer: &Hello) {
        self.peers.on_connected(&self.shared.node, peer);
    }

    /// Reports that all other voters have accepted this process in place of the member's former
    /// one. A process that is not at the member's listed address must get no messages before.
    pub fn on_claim_granted(&mut self, claim: GrantedClaim) {
        self.requests.assume_vote(claim.term);
        self.peers.on_claim_granted(claim);
    }

    /// Handles a message from the peer `from`.
    pub fn on_peer(&mut self, now: Time, from: NodeId, message: PeerMessage) {
        self.shared.observe(now);
        if !self.listens_to(now, from, &message) {
            return;
        }
        // A member goes on probing after it has stopped leading, which must not delay a failover.
        if !matches!(message, PeerMessage::Placement(_)) {
            self.peers.on_message(self.shared.now, from);
        }
        match message {
            PeerMessage::Raft(envelope) => self.step_raft(from, envelope),
            PeerMessage::Forward(forward) => {
                self.health.on_forward_bytes(self.shared.now, from);
                let level = self.levels.allowed_level(self.slot.cluster());
                self.requests.on_forward(
                    &mut self.shared,
                    self.storage.space(),
                    level,
                    from,
                    forward,
                );
            }
            PeerMessage::ForwardRefused(refused) => {
                self.requests.on_forward_refused(&mut self.shared, &refused);
            }
            PeerMessage::ForwardProbe(probe) => {
                self.requests.on_forward_probe(&mut self.shared, from, probe);
            }
            PeerMessage::ForwardMissing(lacked) => {
                self.requests.on_forward_missing(&mut self.shared, from, &lacked);
            }
            PeerMessage::ChangeMembers(asked) => {
                self.membership.on_change_members(&mut self.shared, from, asked);
            }
            PeerMessage::MembersChanged(changed) => {
                self.membership.on_members_changed(&mut self.shared, changed);
            }
            PeerMessage::DiskSpace { is_short } => {
                self.storage.on_space_report(&self.shared, from, is_short);
            }
            PeerMessage::Acknowledged(acknowledged) => self.on_acknowledged(from, acknowledged),
            PeerMessage::LogMatch(message) => {
                let cluster = self.slot.cluster();
                let checked = self.integrity.on_log_match(&mut self.shared, cluster, from, message);
                match checked {
                    Ok(()) => self.step_held_message(),
                    Err(fault) => self.halt_permanently(fault),
                }
            }
            PeerMessage::StateHash { index, hash } => {
                let cluster = self.slot.cluster();
                self.integrity.on_state_hash(&mut self.shared, cluster, from, index, hash);
            }
            PeerMessage::Takeover(TakeoverMessage::StateQuery(query)) => {
                self.takeover.on_state_query(&mut self.shared, &self.slot, from, query);
            }
            PeerMessage::Takeover(TakeoverMessage::StateReport(report)) => {
                self.takeover.on_state_report(&mut self.shared, self.slot.cluster(), from, report);
            }
            PeerMessage::Repair(repair) => self.on_repair(from, repair),
            PeerMessage::Placement(message) => self.on_placement_message(from, message),
            PeerMessage::ExtendTimers(message) => {
                let level = self.levels.allowed_level(self.slot.cluster());
                self.requests.on_extend_timers(&mut self.shared, &self.slot, level, from, message);
            }
            PeerMessage::ExtendTimersReply(reply) => {
                self.requests.on_extension_reply(&mut self.shared, from, reply);
            }
        }
    }

    fn step_raft(&mut self, from: NodeId, envelope: Envelope) {
        if envelope.from != from {
            return;
        }
        self.takeover.on_raft_message(&envelope.message);
        self.health.on_raft_message(&self.shared);
        self.placement.on_raft_message(&self.shared, &envelope);
        let changes_log = matches!(
            envelope.message,
            Message::AppendEntries { .. } | Message::InstallSnapshot { .. }
        ) && envelope.term >= self.shared.node.current_term();
        if !changes_log || self.integrity.has_matched(&self.shared, envelope.term, from) {
            return self.shared.node.step(self.shared.now, envelope);
        }
        // Raft only learns who leads, from a notice that commits nothing.
        let message = Message::CommitNotice { commit_index: Index(0) };
        self.shared.node.step(self.shared.now, Envelope { message, ..envelope });
        self.integrity.match_log(&mut self.shared, self.slot.cluster());
        self.integrity.hold_until_matched(envelope);
        self.step_held_message();
    }

    fn step_held_message(&mut self) {
        if let Some(envelope) = self.integrity.release_if_matched() {
            self.shared.node.step(self.shared.now, envelope);
        }
    }

    /// Handles the leader's report of each member's last durable index, and of the backup's
    /// progress.
    fn on_acknowledged(&mut self, from: NodeId, acknowledged: Acknowledged) {
        let Acknowledged { term, members, archived } = acknowledged;
        if !self.shared.is_leader(from, term) {
            return;
        }
        // A leader that has just started may not know the backup's progress, which its followers
        // do.
        if archived.index.0 > 0 {
            self.on_archived(*archived);
        }
        // The indexes of another log say nothing about this one.
        if self.integrity.has_matched(&self.shared, term, from)
            && let Some(halt) = self.peers.on_acknowledged(&mut self.shared, from, &members)
        {
            self.halt = Some(halt);
        }
    }

    /// Reports that more bytes of a [bulk](PeerMessage::is_bulk) message from `peer` have arrived.
    /// Call it about once per heartbeat interval while such a message is incomplete, so that a slow
    /// link is not taken for a silent one.
    pub fn on_receiving(&mut self, now: Time, peer: NodeId) {
        self.shared.observe(now);
        // Heartbeats may be waiting behind these bytes, in a router's queue.
        self.peers.on_message(self.shared.now, peer);
        self.health.on_forward_bytes(self.shared.now, peer);
        if self.shared.node.leader_id() == Some(peer) {
            self.health.on_received(self.shared.now);
            self.peers.on_receiving(self.shared.now, peer);
        }
    }

    /// Reports that the connection to a peer has broken.
    pub fn on_unreachable(&mut self, now: Time, peer: NodeId) {
        self.shared.observe(now);
        self.peers.update_pins(&self.shared.node);
        self.shared.node.on_unreachable(self.shared.now, peer);
        self.peers.on_unreachable(peer);
        self.placement.on_unreachable(peer);
        if self.shared.node.leader_id() == Some(peer) {
            self.requests.on_leader_unreachable();
        }
    }

    /// Reports that the messages to `peer` take a new path, because the old one has lost some.
    /// Unlike [`on_unreachable`](Self::on_unreachable), this casts no doubt on the peer.
    pub fn on_rerouted(&mut self, now: Time, peer: NodeId) {
        self.shared.observe(now);
        // A follower that was cut off has forgotten its leader by now.
        if self.shared.node.leader_id().is_none_or(|leader| leader == peer) {
            self.requests.on_leader_unreachable();
        } else {
            // A leader resends its entries. Other roles ignore a peer that does not lead.
            self.shared.node.on_unreachable(self.shared.now, peer);
        }
    }

    /// Reports that a message was not sent, and never will be.
    pub fn on_not_sent(&mut self, now: Time, message: PeerMessage) {
        self.shared.observe(now);
        match message {
            PeerMessage::Forward(forward) => {
                self.requests.on_forward_not_sent(&self.shared, &forward);
            }
            PeerMessage::Raft(envelope) => self.shared.node.on_not_sent(self.shared.now, &envelope),
            // These messages need no action: requests are retried, and reports are repeated.
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardProbe(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
            | PeerMessage::DiskSpace { .. }
            | PeerMessage::Acknowledged(_)
            | PeerMessage::LogMatch(_)
            | PeerMessage::Repair(_)
            | PeerMessage::Takeover(_)
            | PeerMessage::ExtendTimers(_)
            | PeerMessage::Placement(_)
            | PeerMessage::ExtendTimersReply(_)
            | PeerMessage::StateHash { .. } => {}
        }
    }

    // ---- Workers --------------------------------------------------------------------------------

    /// Handles the result of a job of the log worker.
    pub fn on_log_done(&mut self, now: Time, done: LogDone) {
        self.shared.observe(now);
        self.health.on_log_done(self.shared.now, &done);
        match done {
            LogDone::Written(token) => {
                for envelope in self.storage.on_written(token) {
                    self.send_raft(envelope);
                }
                self.shared.node.on_persisted(self.shared.now, token);
            }
            LogDone::Read { to, entries } => {
                self.storage.on_log_read(&mut self.shared, to);
                self.shared.node.on_entries_loaded(self.shared.now, to, entries);
            }
            LogDone::Compacted | LogDone::CommitIndexStored => {}
            LogDone::GaveUpSpares => self.storage.on_spares_deleted(),
            LogDone::Space { is_lacking } => self.storage.on_log_space(is_lacking),
            LogDone::Reset { start } => {
                let installed = self.storage.on_log_reset(start);
                self.finish_install(installed);
            }
        }
    }

    /// Handles the result of a job of the checkpoint worker.
    pub fn on_checkpoint_done(&mut self, now: Time, outcome: CheckpointOutcome) {
        self.shared.observe(now);
        let CheckpointOutcome { done, mut state } = outcome;
        if !matches!(done, CheckpointDone::Installed { .. })
            && let Some(lent) = state.take_if(|state| !state.is_fork)
        {
            self.replace_state(*lent);
        }
        match done {
            CheckpointDone::Taken { snapshot, base_cursor, holds_obsolete_files, .. } => {
                if holds_obsolete_files {
                    self.storage.request_upkeep();
                }
                self.peers.update_pins(&self.shared.node);
                self.applier.forget_changes(&mut self.slot, base_cursor);
                self.storage.on_checkpoint_taken(&mut self.shared, &self.slot, snapshot, state);
            }
            CheckpointDone::NotTaken { .. } => {
                self.storage.on_checkpoint_not_taken(self.shared.now, &self.shared.options);
            }
            CheckpointDone::Loaded { to, snapshot, chunk, .. } => {
                self.storage.on_chunk_read(&mut self.shared, to);
                self.shared.node.on_snapshot_chunk_loaded(self.shared.now, to, snapshot, chunk);
            }
            CheckpointDone::Unavailable { to, last_included, unreadable } => {
                self.storage.on_chunk_read(&mut self.shared, to);
                if unreadable.is_some() {
                    self.storage.on_copy_lost(&mut self.shared, last_included);
                    self.storage.request_upkeep();
                }
                self.shared.node.on_snapshot_unavailable(self.shared.now, to, last_included);
            }
            CheckpointDone::Stored { last_included } => {
                self.health.on_received(self.shared.now);
                self.applier.prolong_pause(self.shared.now, &self.shared.options);
                self.shared.node.on_snapshot_chunk_stored(self.shared.now, last_included);
            }
            CheckpointDone::Installed { last_included } => {
                let state = state.expect("an installed checkpoint has a state");
                self.storage.on_snapshot_loaded(last_included, state);
            }
            CheckpointDone::Damaged { last_included }
            | CheckpointDone::CannotFollow { last_included } => {
                self.storage.abort_install(&mut self.shared, last_included);
            }
            CheckpointDone::NotKept { last_included, .. } => {
                self.storage.on_snapshot_not_kept(&mut self.shared, last_included);
            }
            CheckpointDone::Reserved { bytes } => {
                self.storage.on_reserved(&mut self.shared, &self.slot, bytes);
            }
            CheckpointDone::Scrubbed { is_complete, damage } => {
                self.integrity.on_scrubbed(self.shared.now, &self.shared.options, is_complete);
                if damage.is_some() {
                    self.storage.request_upkeep();
                }
            }
            CheckpointDone::Copy(done) => self.storage.on_copy_done(&self.shared, &done),
            CheckpointDone::RepairServed { to, response } => {
                self.integrity.on_repair_served(&mut self.shared, to, response);
            }
        }
    }

    /// Handles the result of a [`Job::Apply`]. Entries that the worker has not
    /// applied are queued again.
    pub fn on_apply_done(&mut self, now: Time, done: ApplyDone) {
        self.shared.observe(now);
        let ApplyDone { state, outcomes, effects, remaining, trial, error } = done;
        if let Some(error) = &error
            && (self.shared.machine_type.has_database
                || matches!(error, ApplyError::Upgrade { .. } | ApplyError::Incompatible(_)))
        {
            // No read may see the rest of a failed transaction or upgrade.
            self.shared.push(Job::Discard(Garbage::new(state)));
            self.halt = Some(Halt::Apply(error.clone()));
            return;
        }
        self.replace_state(*state);
        self.applier.end_job(&mut self.shared, &mut self.slot, effects, remaining);
        if let Some(result) = trial {
            self.upgrade_trial.end(&mut self.shared, result);
        }
        let last_applied = outcomes.last().map(|outcome| outcome.id.index);
        for outcome in outcomes {
            self.on_applied(outcome);
        }
        if let Some(index) = last_applied {
            self.shared.node.on_applied(self.shared.now, index);
        }
        match error {
            Some(ApplyError::NotUnderstood(error)) => self.halt = Some(Halt::NotUnderstood(error)),
            Some(ApplyError::Unreadable { .. }) => self.pause_apply(),
            Some(
                ApplyError::Database(_) | ApplyError::Upgrade { .. } | ApplyError::Incompatible(_),
            )
            | None => {}
        }
    }

    /// Handles the result of a [`Job::MeasureSchedulingDelay`],
    /// in microseconds.
    pub fn on_scheduling_delay(&mut self, delay_us: u64) {
        self.health.on_scheduling_delay(delay_us);
    }

    /// Reports that a [`Job::SaveRecord`] has finished.
    pub fn on_record_saved(&mut self) {
        self.peers.on_record_saved();
    }
}
