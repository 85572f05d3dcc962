//! Decides when a state machine's database is copied, and when a copy is removed.
//!
//! A copy is added to a checkpoint that exists already, and needs no new entry. Otherwise a leader
//! could not serve the very follower that it needs for a quorum.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Node, Time};

use crate::checkpoint::job::{CheckpointJob, CopyDone, CopyJob};
use crate::job::Job;
use crate::replica::shared::Shared;
use crate::state::Slot;

/// The number of election timeouts for which a copy without readers is kept, so that a follower can
/// resume its transfer. A failed copy is retried after the same time.
const PAUSE_TIMEOUTS: u64 = 10;
/// The maximum number of times that the delay doubles after consecutive failures.
const MAX_DOUBLINGS: u32 = 4;

/// The copies of the database on this member's disk, and the demand for another.
#[derive(Clone, Default, Debug)]
pub(super) struct Copies {
    /// The time at which each copy is removed unless it has a reader, by its checkpoint.
    expiries: BTreeMap<EntryId, Time>,
    /// The checkpoint with a new copy that no reader has turned to yet.
    unread: Option<EntryId>,
    is_requested: bool,
    jobs_in_flight: usize,
    /// The earliest time for the next copy, after a failure.
    not_before: Time,
    doublings: u32,
}

impl Copies {
    /// The checkpoints that have a copy.
    pub(super) fn ids(&self) -> Vec<EntryId> {
        self.expiries.keys().copied().collect()
    }

    pub(super) fn next_deadline(&self) -> Time {
        let first = self.expiries.values().min().copied();
        if self.jobs_in_flight == 0 { first.unwrap_or(Time::NEVER) } else { Time::NEVER }
    }

    /// Whether the next checkpoint must wait. Behind a job for a copy, it would keep the state from
    /// all requests; and a reader begins only with the newest checkpoint.
    pub(super) fn delays_checkpoint(&self) -> bool {
        self.jobs_in_flight > 0 || self.unread.is_some()
    }

    /// Returns whether the checkpoint has a copy. If the newest checkpoint has none, requests one.
    pub(super) fn request(&mut self, node: &Node, checkpoint: EntryId) -> bool {
        let exists = self.expiries.contains_key(&checkpoint);
        let is_newest = checkpoint == node.log().snapshot().last_included;
        self.is_requested |= !exists && is_newest && self.jobs_in_flight == 0;
        exists
    }

    pub(super) fn is_due(&self, now: Time) -> bool {
        self.is_requested && self.jobs_in_flight == 0 && self.not_before <= now
    }

    /// Copies the database, which must not have changed since the newest checkpoint.
    pub(super) fn begin(&mut self, shared: &mut Shared, slot: &mut Slot) {
        let Some(state) = slot.lend(shared.now) else { return };
        self.is_requested = false;
        self.submit(shared, CopyJob::OpenView(state));
        self.submit(shared, CopyJob::Write);
    }

    /// Removes the copies that have been without readers for long, or whose space a new copy needs.
    pub(super) fn remove_unused(&mut self, shared: &mut Shared, in_use: &[EntryId]) {
        if self.jobs_in_flight > 0 {
            return;
        }
        for checkpoint in self.ids() {
            if in_use.contains(&checkpoint) {
                self.expiries.insert(checkpoint, shared.now.after(pause_us(shared)));
            } else if self.is_requested || self.expiries[&checkpoint] <= shared.now {
                self.discard(shared, checkpoint);
            }
        }
        self.unread.take_if(|it| in_use.contains(it) || !self.expiries.contains_key(it));
    }

    /// Removes the copy of a checkpoint, if it has one.
    pub(super) fn discard(&mut self, shared: &mut Shared, checkpoint: EntryId) {
        if self.expiries.remove(&checkpoint).is_some() {
            self.submit(shared, CopyJob::Remove(checkpoint));
        }
    }

    pub(super) fn on_done(&mut self, shared: &Shared, done: &CopyDone) {
        self.jobs_in_flight -= 1;
        match *done {
            CopyDone::Written { last_included, .. } => {
                self.expiries.insert(last_included, shared.now.after(pause_us(shared)));
                self.doublings = 0;
                self.unread = Some(last_included);
            }
            CopyDone::NotWritten { .. } => {
                self.not_before = shared.now.after(pause_us(shared) << self.doublings);
                self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
            }
            CopyDone::ViewOpened | CopyDone::Removed => {}
        }
    }

    fn submit(&mut self, shared: &mut Shared, job: CopyJob) {
        self.jobs_in_flight += 1;
        shared.push(Job::Checkpoint(CheckpointJob::Copy(job)));
    }
}

fn pause_us(shared: &Shared) -> u64 {
    PAUSE_TIMEOUTS * shared.options.raft.election_timeout_us
}
