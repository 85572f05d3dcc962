//! The checks that this member's data is intact and the same as its peers', and the repair of
//! damage.
//!
//! - The scrub verifies the checksums of the newest checkpoint's files.
//! - [`repair`] requests damaged data from the peers, and serves their requests.
//! - [`consistency_check`] compares the members' states.
//! - [`log_check`] matches a follower's log against its leader's.

mod consistency_check;
mod log_check;
mod repair;

use bytes::Bytes;
use tenure_raft::{Envelope, Node, NodeId, Term, Time};

use self::consistency_check::ConsistencyCheck;
use self::log_check::LogCheck;
use self::repair::Repairs;
use super::shared::Shared;
use crate::Options;
use crate::apply::Outcome;
use crate::checkpoint::job::CheckpointJob;
use crate::identity::IdentityFault;
use crate::job::Job;
use crate::membership::cluster_state::ClusterState;
use crate::message::LogMatch;
use crate::state::Slot;

/// The maximum delay after the start before the checksums of the checkpoint's files are first
/// verified (the scrub), in microseconds. It is short because recovery does not verify the data
/// files.
const FIRST_SCRUB_US: u64 = 10_000_000;

/// The pause between two steps of the scrub, in microseconds. The scrub verifies the checksums of
/// the checkpoint's files, 1 MiB in each step.
const SCRUB_PAUSE_US: u64 = 50_000;

/// The component of a replica that checks its data for damage and for differences from its peers,
/// and repairs damage.
#[derive(Clone, Debug)]
pub(super) struct Integrity {
    /// The time for the next step of the scrub, which verifies the checksums of the checkpoint's
    /// files; `Time::NEVER` while a step runs, or if the scrub is disabled.
    scrub_at: Time,
    repairs: Repairs,
    consistency_check: ConsistencyCheck,
    log_check: LogCheck,
}

impl Integrity {
    pub(super) fn new(now: Time, options: &Options) -> Integrity {
        let interval_us = options.scrub_interval_us;
        let scrub_at =
            if interval_us == 0 { Time::NEVER } else { now.after(interval_us.min(FIRST_SCRUB_US)) };
        Integrity {
            scrub_at,
            repairs: Repairs::default(),
            consistency_check: ConsistencyCheck::default(),
            log_check: LogCheck::new(),
        }
    }

    pub(super) fn next_deadline(&self, node: &Node) -> Time {
        self.scrub_at.min(self.repairs.next_deadline()).min(self.log_check.next_deadline(node))
    }

    // ---- The scrub ------------------------------------------------------------------------------

    /// Starts the next step of verifying the checksums of the checkpoint's files, when it is due.
    pub(super) fn scrub_if_due(&mut self, shared: &mut Shared) {
        if self.scrub_at <= shared.now {
            self.scrub_at = Time::NEVER;
            shared.push(Job::Checkpoint(CheckpointJob::Scrub));
        }
    }

    /// Schedules the next step of verifying the checkpoint's files: soon, or after
    /// `scrub_interval_us` if all files have been verified (`is_complete`).
    pub(super) fn on_scrubbed(&mut self, now: Time, options: &Options, is_complete: bool) {
        let interval_us = options.scrub_interval_us;
        self.scrub_at =
            now.after(if is_complete { interval_us } else { SCRUB_PAUSE_US.min(interval_us) });
    }

    // ---- Repairs --------------------------------------------------------------------------------

    pub(super) fn is_repair_overdue(&self) -> bool {
        self.repairs.is_overdue()
    }

    /// Whether no voter has a good copy of the data that is damaged on this member, so that
    /// snapshots may be sent without that data.
    pub(super) fn is_repair_hopeless(&self, node: &Node) -> bool {
        self.repairs.is_hopeless(node)
    }

    /// Repairs damaged data of the state machine with the peers' responses to its repair requests.
    /// Returns whether anything was repaired.
    pub(super) fn repair(&mut self, slot: &mut Slot) -> bool {
        self.repairs.use_responses(slot)
    }

    pub(super) fn request_repair_if_due(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        has_progressed: bool,
    ) {
        self.repairs.request_if_due(shared, slot, has_progressed);
    }

    pub(super) fn on_repair_request(
        &mut self,
        shared: &mut Shared,
        slot: &mut Slot,
        from: NodeId,
        request: Bytes,
    ) {
        self.repairs.on_request(shared, slot, from, request);
    }

    pub(super) fn on_repair_served(
        &mut self,
        shared: &mut Shared,
        to: NodeId,
        response: Option<Bytes>,
    ) {
        self.repairs.on_served(shared, to, response);
    }

    pub(super) fn on_repair_response(&mut self, from: NodeId, response: Bytes) {
        self.repairs.on_response(from, response);
    }

    // ---- Comparing states -----------------------------------------------------------------------

    /// Records an applied entry. If the members compare their states after it, reports this
    /// member's hash to the leader, unless the entry was recovered at the start.
    pub(super) fn on_applied(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        outcome: &Outcome,
        is_recovered: bool,
    ) {
        self.consistency_check.on_applied(outcome);
        if let Some(hash) = outcome.state_hash.filter(|_| !is_recovered) {
            self.consistency_check.note_state(shared, cluster, outcome.id.index.0, hash);
        }
    }

    /// The time at which this leader must append an entry, so that the states are compared once in
    /// `interval_us`. Any other entry will do, so the time need not be met exactly.
    pub(super) fn next_comparison(&self, shared: &Shared, interval_us: Option<u64>) -> Time {
        self.consistency_check.next_entry_at(shared, interval_us)
    }

    pub(super) fn on_state_hash(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        from: NodeId,
        index: u64,
        hash: u64,
    ) {
        self.consistency_check.on_state_hash(shared, cluster, from, index, hash);
    }

    // ---- Comparing logs -------------------------------------------------------------------------

    /// Whether this member's log has yet to be matched against its latest leader's.
    pub(super) fn is_log_unmatched(&self) -> bool {
        self.log_check.is_pending()
    }

    pub(super) fn hold_until_matched(&mut self, envelope: Envelope) {
        self.log_check.hold(envelope);
    }

    /// Returns the held message of the leader, once the logs are matched.
    pub(super) fn release_if_matched(&mut self) -> Option<Envelope> {
        self.log_check.release()
    }

    /// Whether this member's log was matched against that of `leader`, in `term`.
    pub(super) fn has_matched(&self, shared: &Shared, term: Term, leader: NodeId) -> bool {
        !shared.options.detect_forks || self.log_check.has_matched(term, leader)
    }

    pub(super) fn match_log(&mut self, shared: &mut Shared, cluster: &ClusterState) {
        self.log_check.request_if_due(shared, cluster);
    }

    /// Handles a message that matches two logs. After an error the member must stop permanently.
    pub(super) fn on_log_match(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        from: NodeId,
        message: LogMatch,
    ) -> Result<(), IdentityFault> {
        self.log_check.on_message(shared, cluster, from, message)
    }

    pub(super) fn on_peer_restarted(&mut self, peer: NodeId) {
        self.log_check.on_restarted(peer);
        self.consistency_check.on_restarted();
    }
}
