//! The work that follows the inputs: the loop that turns Raft's effects into jobs, and the steps
//! that involve more than one component.
//!
//! The order of the steps determines the order of the jobs.

use tenure_raft::{Effect, Entry, Envelope, Event, Index, LogSlice, Message, NodeId, Time};

use super::applier::{FastEntry, Remedy, compare_interval_us};
use super::proposal_rules::ProposalRules;
use super::storage::{Installed, unsaved_limit_bytes};
use super::{Halt, Replica};
use crate::apply::Outcome;
use crate::checkpoint::job::CheckpointJob;
use crate::identity::IdentityFault;
use crate::job::Job;
use crate::log::job::LogJob;
use crate::machine::{Effects, Garbage, Notice, StateReplaced};
use crate::membership::cluster_state::ClusterCommand;
use crate::message::{PeerMessage, Repair};
use crate::options::EarlyCommit;
use crate::placement::types::Impediment;
use crate::proposal::command::Body;
use crate::request::Reply;
use crate::skip;
use crate::state::State;

/// The minimum interval between the database transactions of a follower that has no requests, in
/// microseconds. A transaction writes whole pages, so a few large ones cost less than many small.
const TRANSACTION_INTERVAL_US: u64 = 10_000;

impl Replica {
    /// Returns the next job. After one or more inputs, call it until it returns `None`.
    #[must_use]
    pub fn poll_job(&mut self) -> Option<Job> {
        if !self.shared.has_jobs() {
            self.work();
        }
        // These steps may lend the state machine to a worker, so they wait until the caller has
        // taken all other jobs: it needs the machine to serve the read replies.
        if !self.shared.has_jobs() && self.halt.is_none() {
            self.storage.maintain_copies(&mut self.shared, &mut self.slot);
            self.checkpoint_if_due();
            if !self.applier.is_trial() {
                self.storage.begin_install(&mut self.shared, &mut self.slot);
            }
            self.apply_slow_entries();
            self.try_upgrade();
        }
        let job = self.shared.pop_job();
        if let Some(Job::Log(job)) = &job {
            self.health.on_log_job(self.shared.now, job);
        }
        job
    }

    /// Processes the inputs received so far, and queues the resulting jobs.
    fn work(&mut self) {
        self.integrity.match_log(&mut self.shared, self.slot.cluster());
        self.publish_if_needed();
        // This waits while the apply worker has a fork, which is about to replace the state.
        if !self.applier.is_running() {
            self.storage.adopt_files(&mut self.shared, &mut self.slot);
        }
        self.apply_fast_entries();
        self.maintain_repairs();
        self.decide_early_commit();
        self.offer_writes();
        self.requests.ask_for_reads(&mut self.shared);
        loop {
            while let Some(effect) = self.shared.node.poll_effect() {
                self.on_effect(effect);
            }
            self.serve_reads();
            self.membership.send_change_requests(&mut self.shared);
            // The entries just applied may have made the feature level known, which unblocks early
            // writes.
            let has_early_writes =
                self.requests.has_early_writes() && self.proposal_rules().knows_level;
            if has_early_writes {
                self.offer_writes();
            }
            let has_raised = has_early_writes
                | self.settle()
                | self.raise_level()
                | self.propose_leader_command();
            let has_fired = self.run_timers() | self.maintain_files() | self.prompt_comparison();
            let has_changed = self.membership.run_change_tasks(&mut self.shared, &self.slot);
            if !has_changed && !has_raised && !has_fired {
                break;
            }
        }
        self.membership.respond_to_done_changes(&mut self.shared, self.slot.cluster());
        self.storage.maintain_disk_space(&mut self.shared, &self.slot);
        self.peers.send_acknowledged(&mut self.shared, self.storage.archived());
        self.maintain_record();
        self.storage.release_held_log(&mut self.shared, &self.slot);
        self.storage.advance_commit_index(&self.shared);
        if let Some(installed) = self.storage.give_log_work(&mut self.shared) {
            self.finish_install(installed);
        }
        self.peers.follow_leader(&self.shared.node, self.shared.now);
    }

    fn on_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Persist(write) => {
                self.health.on_appended(self.shared.now, &write.entries);
                self.storage.persist(write);
            }
            Effect::Send(envelope) => self.send_raft(envelope),
            Effect::Apply(entries) => self.on_committed(entries),
            Effect::ReadReady { read, index } => self.requests.on_read_ready(read, index),
            Effect::ReadFailed { read } => self.requests.on_read_failed(read),
            Effect::LoadEntries { to, first, last, max_bytes } => {
                let job = LogJob::Read { to, first, last, max_bytes };
                self.storage.read_log(&mut self.shared, to, job);
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes } => {
                if !self.takeover.may_send_snapshot(&mut self.shared, self.slot.cluster(), to)
                    || !self.storage.make_sendable(&self.shared.node, last_included)
                {
                    return self.shared.node.on_snapshot_unavailable(
                        self.shared.now,
                        to,
                        last_included,
                    );
                }
                let job = CheckpointJob::Load { to, last_included, above, offset, max_bytes };
                self.storage.read_chunk(&mut self.shared, to, job);
            }
            Effect::StoreSnapshotChunk { snapshot, chunk } => {
                self.shared
                    .push(Job::Checkpoint(CheckpointJob::Store { snapshot: *snapshot, chunk }));
            }
            Effect::InstallSnapshot(snapshot) => self.storage.on_snapshot_received(*snapshot),
            Effect::Event(event) => {
                if let Event::ConfigurationChanged { .. } = event {
                    self.membership.advance_version();
                }
                if let Event::BecameLeader { term, .. } = event {
                    self.requests.on_elected(term);
                }
                self.health.on_event(self.shared.now, &event);
                self.placement.on_event(&self.shared, &event);
                self.shared.push(Job::Event(event));
            }
        }
    }

    pub(super) fn send_raft(&mut self, mut envelope: Envelope) {
        let skipped = self.slot.cluster().skipped();
        if let Message::AppendEntries { slice, .. } = &mut envelope.message
            && skipped.last().is_some_and(|&index| index > slice.prev().index)
        {
            let mut entries = slice.entries().to_vec();
            skip::mark_all(&mut entries, skipped);
            *slice = LogSlice::parse(slice.prev(), entries).expect("only payloads have changed");
        }
        self.requests.on_raft_send(&envelope);
        self.shared.send(envelope.to, PeerMessage::Raft(envelope));
    }

    // ---- Applying -------------------------------------------------------------------------------

    /// Queues committed entries, and applies as many as possible.
    fn on_committed(&mut self, entries: Vec<Entry>) {
        if entries.first().is_some_and(|first| first.id.index == Index(1)) {
            self.takeover.inherit_empty_state(&self.shared, &mut self.slot);
        }
        let awaits = |id| self.requests.awaits(id);
        self.applier.enqueue(&self.shared, self.slot.cluster(), entries, awaits);
        self.apply_fast_entries();
    }

    /// Applies committed entries in the event loop, up to the first slow entry.
    fn apply_fast_entries(&mut self) {
        let mut last_applied = None;
        let mut effects = Effects::default();
        while let Some(entry) = self.next_fast_entry() {
            if let Some((_, Body::Cluster(command))) = &entry.decoded
                && !self.admits(entry.index, command)
            {
                break;
            }
            let index = entry.index;
            let outcome = self.applier.apply_fast_entry(
                &mut self.shared,
                &mut self.slot,
                entry,
                &mut effects,
            );
            match outcome {
                Ok(outcome) => {
                    last_applied = Some(index);
                    self.on_applied(outcome);
                }
                Err(error) => self.halt = Some(Halt::Apply(error)),
            }
        }
        if let Some(index) = last_applied {
            self.shared.node.on_applied(self.shared.now, index);
        }
        if !self.applier.is_running()
            && self.applier.has_entries()
            && (self.takeover.is_rejected() || self.applier.report_refusal(&mut self.shared))
        {
            self.pause_apply();
        }
    }

    /// Returns the next entry to apply in the event loop, or `None` if there is none or apply must
    /// wait, for example for a checkpoint. Halts this member if it cannot execute the entry.
    fn next_fast_entry(&mut self) -> Option<FastEntry> {
        if self.halt.is_some()
            || !self.applier.is_ready()
            || self.storage.blocks_apply(&self.shared, &self.slot)
            || self.takeover.is_rejected()
        {
            return None;
        }
        match self.applier.next_fast_entry(&self.shared, &self.slot) {
            Ok(entry) => entry,
            Err(not_understood) => {
                self.halt = Some(Halt::NotUnderstood(not_understood));
                None
            }
        }
    }

    /// Whether the change to the cluster's metadata at `index`, which is the next entry, may be
    /// applied.
    fn admits(&mut self, index: Index, command: &ClusterCommand) -> bool {
        let admission = self.takeover.admit(&mut self.shared, &self.slot, index, command);
        if admission.needs_checkpoint {
            self.storage.request_checkpoint();
        }
        admission.is_admitted
    }

    /// Hands a slow entry, and all entries queued after it, to the apply worker.
    fn apply_slow_entries(&mut self) {
        if self.next_apply_deadline() <= self.shared.now {
            let max_unsaved_bytes = unsaved_limit_bytes(&self.shared.options);
            self.applier.begin_job(&mut self.shared, &mut self.slot, max_unsaved_bytes, None);
        }
    }

    /// Hands a migration to the apply worker for its trial, if one is due.
    fn try_upgrade(&mut self) {
        if !self.applier.is_running()
            && self.may_lend_for_apply()
            && let Some(entry) = self.upgrade_trial.begin(&self.shared)
        {
            self.applier.begin_job(&mut self.shared, &mut self.slot, u64::MAX, Some(entry));
        }
    }

    fn may_lend_for_apply(&self) -> bool {
        self.slot.state().is_some()
            && !self.storage.blocks_apply(&self.shared, &self.slot)
            && !self.storage.blocks_transactions()
    }

    /// The time at which a slow entry can be handed to the apply worker.
    pub(super) fn next_apply_deadline(&self) -> Time {
        let Some(at) = self.applier.slow_at() else { return Time::NEVER };
        let is_leader = self.shared.node.leader_id() == Some(self.shared.node.id());
        if !self.may_lend_for_apply() {
            Time::NEVER
        } else if self.shared.machine_type.has_database && !is_leader && self.pending() == (0, 0) {
            at.max(self.applier.job_began_at().after(TRANSACTION_INTERVAL_US))
        } else {
            at
        }
    }

    /// Passes the outcome of an applied entry to each component that it concerns.
    pub(super) fn on_applied(&mut self, outcome: Outcome) {
        let id = outcome.id;
        self.applier.on_applied(id);
        let is_recovered = self.applier.is_recovered(id.index);
        self.integrity.on_applied(&mut self.shared, self.slot.cluster(), &outcome, is_recovered);
        if self.slot.cluster().skipped().last() == Some(&id.index) {
            // Until then, a restart of all members would need the reports of all again.
            self.storage.request_checkpoint();
        }
        self.storage.on_applied(id.index, outcome.entry_bytes as u64, outcome.state_bytes);
        if outcome.changes_cluster {
            self.membership.advance_version();
            self.check_cluster_state();
        }
        self.requests.on_applied(&mut self.shared, outcome);
    }

    /// Pauses apply because the next entry cannot be applied.
    pub(super) fn pause_apply(&mut self) {
        match self.applier.pause(&mut self.shared) {
            Some(Remedy::Snapshot(index)) => self.ask_leader(Repair::NeedsSnapshot(index)),
            Some(Remedy::OtherLeader(index)) => {
                self.give_way_for(Impediment::CannotApply(index));
            }
            None => {}
        }
    }

    /// Replaces the state; the old one is freed in the background.
    pub(super) fn replace_state(&mut self, state: State) {
        if let Some(before) = self.slot.replace(state) {
            self.shared.push(Job::Discard(Garbage::new(before)));
        }
        self.check_cluster_state();
    }

    /// Replaces the state with that of a received snapshot.
    pub(super) fn finish_install(&mut self, installed: Installed) {
        let Installed { last_included, state } = installed;
        assert!(
            !self.applier.is_running(),
            "a snapshot is installed while nothing is being executed"
        );
        self.takeover.on_state_replaced(state.cluster.inheritance);
        self.replace_state(*state);
        self.shared.push(Job::Notice(Notice::new(last_included.index, StateReplaced)));
        self.applier.on_applied(last_included);
        self.storage.on_state_replaced(&self.shared.options, &self.slot, last_included.index);
        self.membership.advance_version();
        self.shared.node.on_snapshot_installed(self.shared.now, last_included);
        self.requests.on_state_replaced(&mut self.shared, last_included.term);
    }

    // ---- Requests -------------------------------------------------------------------------------

    /// Collects the conditions for proposing a command from the components that determine them.
    pub(super) fn proposal_rules(&self) -> ProposalRules {
        let cluster = self.slot.cluster();
        // A member that is still inheriting does not wait for the level, because the predecessor's
        // log has no levels.
        let has_caught_up = self.applier.has_caught_up();
        let knows_level = self.levels.knows_level(self.shared.machine_type, cluster, has_caught_up)
            || self.takeover.is_inheriting(&self.shared.node);
        ProposalRules {
            allowed_level: self.levels.allowed_level(cluster),
            knows_level,
            has_schema: !self.levels.schema().is_empty(),
            lacks_space: self.storage.space().refuses_puts(&self.shared.node),
            is_settling: self.is_settling(),
        }
    }

    fn decide_early_commit(&mut self) {
        let is_wanted = match self.shared.options.early_commit {
            EarlyCommit::Off => false,
            EarlyCommit::Auto => self.health.favors_early_commit(),
            EarlyCommit::Always => true,
        };
        // Reads wait for the announced entries, which a full disk might never store.
        let is_enabled = is_wanted && !self.storage.space().is_any_voter_short(&self.shared.node);
        self.shared.node.set_early_commit(self.shared.now, is_enabled);
    }

    fn settle(&mut self) -> bool {
        let settled = self.takeover.settle(&mut self.shared, &self.slot);
        settled.unwrap_or_else(|why| self.give_way_for(why))
    }

    fn is_settling(&self) -> bool {
        self.takeover.is_settling(&self.shared.node, self.slot.cluster())
    }

    fn offer_writes(&mut self) {
        let rules = self.proposal_rules();
        self.requests.offer_writes(&mut self.shared, self.slot.cluster(), rules);
    }

    /// Responds to the reads whose read index is applied. If such a read was the first step of a
    /// membership change, lets that change begin instead.
    fn serve_reads(&mut self) {
        if self.any_machine().is_none() || self.is_settling() || self.integrity.is_log_unmatched() {
            return;
        }
        let ready = self.requests.take_ready_reads(self.shared.node.log().last_applied());
        if ready.is_empty() {
            return;
        }
        self.applier.on_read();
        for request in ready {
            if !self.membership.begin_change(&mut self.shared, self.slot.cluster(), request) {
                self.shared.reply(request, Reply::Read(Ok(())));
            }
        }
    }

    /// Requests a change that publishes this member's attributes, if that is due.
    fn publish_if_needed(&mut self) {
        if let Some(change) = self.membership.due_publication(&self.shared) {
            let request = self.requests.next_request();
            self.membership.begin_publication(&self.shared, request, change);
        }
    }

    fn raise_level(&mut self) -> bool {
        let wanted = self.levels.next_raise(
            &self.shared,
            self.slot.cluster(),
            self.membership.own_info(),
            self.peers.record(),
            self.upgrade_trial.has_failed(self.shared.now),
        );
        let raise = self.upgrade_trial.review(&mut self.shared, wanted);
        raise.is_some_and(|raise| self.levels.append(&mut self.shared, raise))
    }

    /// Appends an empty entry if the members' states are due for a comparison. A leader wakes up
    /// for its heartbeats, so this needs no deadline. Returns whether an entry was appended.
    fn prompt_comparison(&mut self) -> bool {
        let interval_us = compare_interval_us(&self.shared, self.slot.cluster());
        self.integrity.next_comparison(&self.shared, interval_us) <= self.shared.now
            && !self.storage.space().refuses_puts(&self.shared.node)
            && self.shared.node.propose_nothing(self.shared.now).is_ok()
    }

    fn run_timers(&mut self) -> bool {
        let rules = self.proposal_rules();
        self.requests.run_timers(&mut self.shared, &self.slot, rules)
    }

    fn propose_leader_command(&mut self) -> bool {
        let rules = self.proposal_rules();
        self.requests.propose_leader_command(&mut self.shared, &self.slot, rules)
    }

    // ---- Maintenance ----------------------------------------------------------------------------

    fn checkpoint_if_due(&mut self) {
        if self.storage.is_checkpoint_due(&self.shared, &self.slot) {
            let withholds_damaged = self.integrity.is_repair_hopeless(&self.shared.node);
            self.storage.begin_checkpoint(&mut self.shared, &mut self.slot, withholds_damaged);
        }
    }

    /// Starts the next step of verifying the checkpoint's checksums when it is due, and requests a
    /// checkpoint if files are damaged or obsolete. Returns whether an entry may have been
    /// proposed.
    fn maintain_files(&mut self) -> bool {
        self.integrity.scrub_if_due(&mut self.shared);
        let Some(request) = self.storage.maintain_files(&self.shared, &self.slot) else {
            return false;
        };
        self.ask_leader(request);
        true
    }

    /// Repairs damaged data with the peers' responses, resumes apply if it was paused and may now
    /// continue, and requests the data that is still damaged.
    fn maintain_repairs(&mut self) {
        // A fork that is about to replace the state, or its files, would undo the repair.
        let is_settled = !self.applier.is_running()
            && !self.storage.is_saving()
            && !self.storage.is_installing();
        let is_repaired = is_settled && self.integrity.repair(&mut self.slot);
        self.applier.resume_if_due(&mut self.shared, is_repaired);
        self.integrity.request_repair_if_due(&mut self.shared, &self.slot, is_repaired);
    }

    /// Sends a repair message to the leader, or handles it directly if this member leads.
    fn ask_leader(&mut self, request: Repair) {
        match self.shared.node.leader_id() {
            Some(to) if to == self.shared.node.id() => self.on_repair(to, request),
            Some(to) => self.shared.send(to, PeerMessage::Repair(request)),
            None => {}
        }
    }

    pub(super) fn on_repair(&mut self, from: NodeId, message: Repair) {
        let log = self.shared.node.log();
        match message {
            Repair::Request(request) => {
                self.integrity.on_repair_request(&mut self.shared, &mut self.slot, from, request);
            }
            Repair::Response(response) => self.integrity.on_repair_response(from, response),
            Repair::NeedsSnapshot(index) if index <= log.snapshot().last_included.index => {
                self.shared.node.send_snapshot(self.shared.now, from);
            }
            Repair::NeedsSnapshot(index) if index <= log.last_applied() => {
                self.storage.request_checkpoint();
            }
            // An error means that this member no longer leads, and the sender retries.
            Repair::NeedsEntry(index) if index == log.last_index() => {
                let _ = self.shared.node.propose_nothing(self.shared.now);
            }
            Repair::NeedsSnapshot(_) | Repair::NeedsEntry(_) => {}
            Repair::Refusal { entry, is_skipped } => {
                let cluster = self.slot.cluster();
                self.applier.refusals.on_report(&mut self.shared, cluster, from, entry, is_skipped);
            }
        }
    }

    /// Copies the history id from the applied state to the member's persistent metadata, and has
    /// the metadata saved if it has changed.
    pub(super) fn maintain_record(&mut self) {
        let history_id = self.history_id();
        self.peers.maintain_record(&mut self.shared, self.slot.cluster());
        if self.history_id() != history_id {
            self.membership.advance_version();
        }
    }

    // ---- Halting --------------------------------------------------------------------------------

    /// Halts this member if its release is incompatible with the cluster's feature level.
    pub(super) fn check_level(&mut self) {
        if let Err(incompatible) = self.levels.check(self.slot.cluster()) {
            self.halt = Some(Halt::Incompatible(incompatible));
        }
    }

    /// Halts this member if the cluster state marks it as diverged, or records that no quorum
    /// agrees on a state.
    pub(super) fn check_consistency(&mut self) {
        if self.slot.cluster().has_diverged(self.shared.node.id()) {
            self.halt = Some(Halt::Diverged);
        } else if self.slot.cluster().disagrees {
            self.halt = Some(Halt::Disagreement);
        }
    }

    /// Halts this member, and keeps it from starting again.
    pub(super) fn halt_permanently(&mut self, fault: IdentityFault) {
        self.halt = Some(self.peers.store_fault(&mut self.shared, fault));
    }
}
