//! Takes and installs checkpoints, and creates the log's jobs: writes, the compaction of entries
//! that a checkpoint covers and no follower or continuous backup needs, and the reset after a
//! checkpoint is installed.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use tenure_raft::{ClusterTime, EntryId, Index, NodeId, Snapshot, Time};

use super::{Install, Replica};
use crate::Options;
use crate::checkpoint::job::{CheckpointDone, CheckpointJob, CheckpointOutcome};
use crate::checkpoint::schedule::ScheduleInputs;
use crate::identity::IdentityFault;
use crate::job::Job;
use crate::log::job::LogJob;
use crate::log::size::LogSize;
use crate::machine::{Notice, StateMachine, StateReplaced};
use crate::message::BackupProgress;
use crate::request::{Failure, Reply};
use crate::state::{Position, State};

/// The reads of checkpoint chunks for followers, limited to one in flight for each follower.
///
/// If a member becomes leader repeatedly while its disk is stalled, Raft requests a chunk each
/// time, and only the last request still needs a response.
#[derive(Clone, Debug)]
pub(super) struct ChunkReads<M> {
    /// The followers with a read in flight, each with the job that is queued behind that read, if
    /// any.
    reading: BTreeMap<NodeId, Option<CheckpointJob<M>>>,
}

impl<M> ChunkReads<M> {
    pub(super) fn new() -> Self {
        ChunkReads { reading: BTreeMap::new() }
    }

    /// Returns `job` if it can begin now. If a read for the follower is in flight, queues `job` in
    /// place of any job queued before.
    pub(super) fn begin(&mut self, to: NodeId, job: CheckpointJob<M>) -> Option<CheckpointJob<M>> {
        match self.reading.entry(to) {
            Entry::Vacant(vacant) => {
                vacant.insert(None);
                Some(job)
            }
            Entry::Occupied(mut occupied) => {
                occupied.insert(Some(job));
                None
            }
        }
    }

    /// Records that the read for the follower `to` has finished. Returns the queued job, if any.
    pub(super) fn end(&mut self, to: NodeId) -> Option<CheckpointJob<M>> {
        let next = self.reading.remove(&to)?;
        next.and_then(|job| self.begin(to, job))
    }
}

impl<M: StateMachine> Replica<M> {
    /// Handles the result of a job of the checkpoint worker.
    pub fn on_checkpoint_done(&mut self, now: Time, outcome: CheckpointOutcome<M>) {
        self.shared.observe(now);
        let CheckpointOutcome { done, mut state } = outcome;
        if !matches!(done, CheckpointDone::Installed { .. })
            && let Some(lent) = state.take_if(|state| !state.is_fork)
        {
            self.replace_state(*lent);
        }
        match done {
            CheckpointDone::Taken { snapshot, base_cursor, holds_obsolete_files, .. } => {
                self.upkeep.saved = state;
                self.upkeep.needs_checkpoint |= holds_obsolete_files;
                self.checkpoint.finish();
                self.peers.update_pins(&self.shared.node);
                self.space.on_reserve_used();
                self.forget_changes(base_cursor);
                let covered = snapshot.last_included.index.0;
                self.shared.node.on_snapshot_taken(self.shared.now, snapshot);
                self.compact_log(covered);
            }
            CheckpointDone::NotTaken { .. } => {
                self.checkpoint.fail(self.shared.now, &self.shared.options);
                self.space.on_reserve_used();
            }
            CheckpointDone::Loaded { to, snapshot, chunk, .. } => {
                self.shared.push_all(self.loads.end(to).map(Job::Checkpoint));
                self.shared.node.on_snapshot_chunk_loaded(self.shared.now, to, snapshot, chunk);
            }
            CheckpointDone::Unavailable { to, last_included, unreadable } => {
                self.shared.push_all(self.loads.end(to).map(Job::Checkpoint));
                self.upkeep.needs_checkpoint |= unreadable.is_some();
                self.shared.node.on_snapshot_unavailable(self.shared.now, to, last_included);
            }
            CheckpointDone::Stored { last_included } => {
                self.pause.prolong(self.shared.now, &self.shared.options);
                self.shared.node.on_snapshot_chunk_stored(self.shared.now, last_included);
            }
            CheckpointDone::Installed { last_included } => {
                let Some(Install::Checking { snapshot }) = self.install.take() else {
                    panic!("a checkpoint is installed when Raft asks for it only");
                };
                assert_eq!(
                    snapshot.last_included, last_included,
                    "the snapshot that was asked for"
                );
                let state = state.expect("an installed checkpoint has a state");
                self.install = Some(Install::WaitsForLog { snapshot, state });
            }
            CheckpointDone::Damaged { last_included }
            | CheckpointDone::CannotFollow { last_included } => {
                self.install = None;
                self.shared.node.on_snapshot_damaged(self.shared.now, last_included);
            }
            CheckpointDone::OtherLog { last_included } => {
                self.install = None;
                self.shared.node.on_snapshot_damaged(self.shared.now, last_included);
                // The fault must name a leader. If there is none, the next leader sends a snapshot
                // again.
                if let Some(leader) = self.shared.node.leader_id() {
                    self.halt_permanently(IdentityFault::OtherLog(leader));
                }
            }
            CheckpointDone::NotKept { last_included, .. } => {
                self.install = None;
                self.space.on_reserve_used();
                self.shared.node.on_snapshot_damaged(self.shared.now, last_included);
            }
            CheckpointDone::Reserved { bytes } => self.on_reserved(bytes),
            CheckpointDone::Scrubbed { is_complete, damage } => {
                self.integrity.on_scrubbed(self.shared.now, &self.shared.options, is_complete);
                self.upkeep.needs_checkpoint |= damage.is_some();
            }
            CheckpointDone::RepairServed { to, response } => {
                self.integrity.on_repair_served(&mut self.shared, to, response);
            }
        }
    }

    pub(super) fn checkpoint_if_due(&mut self) {
        if self.is_checkpoint_due() {
            if self.space.is_urgent(self.shared.now) {
                self.space.on_urgent(self.shared.now, &self.shared.options);
            }
            self.take_checkpoint();
        }
    }

    pub(super) fn is_checkpoint_due(&self) -> bool {
        let Some(state) = self.slot.state() else { return false };
        if self.install.is_some() || self.is_saving() {
            return false;
        }
        // Without the cluster's schema, a snapshot could have fields that older members lack.
        if !state.has_feature_level()
            && M::FEATURE_LEVEL > 1
            && self.levels.schema().state.is_known()
        {
            return false;
        }
        let due = ScheduleInputs {
            is_held: self.shared.node.snapshots_sent().next().is_some() && !self.space.is_short(),
            is_urgent: self.space.is_urgent(self.shared.now),
            is_short: self.space.is_short(),
            unsaved_bytes: self.slot.unsaved_bytes(),
            now: self.shared.now,
        };
        // After a restart, a machine with its own storage may be ahead of the log that has been
        // replayed.
        self.checkpoint.is_due(state.applied_index, due, &self.shared.options)
            && !state.has_stored(state.applied_index.next())
    }

    /// Hands a completely received snapshot to the checkpoint worker for installation, once the
    /// state machine is available.
    pub(super) fn begin_install(&mut self) {
        if let Some(Install::Received { snapshot }) = &self.install
            && !self.is_saving()
            && let Some(state) = self.slot.lend()
        {
            self.shared.push(Job::Checkpoint(CheckpointJob::Install {
                snapshot: snapshot.clone(),
                state,
            }));
            self.install = Some(Install::Checking { snapshot: snapshot.clone() });
        }
    }

    /// Requests a checkpoint, which is taken as soon as it would cover a new entry.
    pub fn request_checkpoint(&mut self) {
        self.checkpoint.request();
    }

    /// Protects the newest checkpoint from deletion until
    /// [`release_checkpoint`](Self::release_checkpoint), and returns its last entry. The checkpoint
    /// can be read with [`CheckpointJob::Load`].
    ///
    /// Returns `None` if the newest checkpoint does not cover `index`. A new checkpoint is then
    /// taken soon.
    pub fn hold_checkpoint(&mut self, index: Index) -> Option<EntryId> {
        let newest = self.shared.node.log().snapshot().last_included;
        self.held_checkpoint = Some(newest).filter(|newest| newest.index >= index);
        if self.held_checkpoint.is_none() && !self.is_saving() {
            self.checkpoint.request();
        }
        self.held_checkpoint
    }

    /// Allows the checkpoint that [`hold_checkpoint`](Self::hold_checkpoint) has protected to be
    /// deleted again.
    pub fn release_checkpoint(&mut self) {
        self.held_checkpoint = None;
    }

    /// Returns the position of the applied state, and the current cluster time. Returns `None`
    /// while the state machine is lent to a worker, and until the cluster has a history id and any
    /// inherited state is settled.
    pub fn position(&self) -> Option<(Position, ClusterTime)> {
        Some((self.slot.state()?.position()?, self.shared.cluster_time()))
    }

    /// The progress of the continuous backup, as far as this member knows.
    pub fn archived(&self) -> &BackupProgress {
        &self.archived
    }

    /// Records the progress of the continuous backup, and compacts the entries that it no longer
    /// needs.
    ///
    /// A leader passes the progress on to its followers, because any of them may become the next
    /// leader. It uses a message, because a log entry would have to be backed up in turn.
    pub fn on_archived(&mut self, archived: BackupProgress) {
        let has_advanced = self.archived.index < archived.index;
        self.archived = archived;
        if has_advanced && self.install.is_none() {
            self.compact_log(self.shared.node.log().snapshot().last_included.index.0);
        }
    }

    /// Returns the last index that may be compacted without losing entries that the continuous
    /// backup needs, given a checkpoint at `covered`.
    ///
    /// Writes take priority: the backup gets a gap rather than letting the log exceed
    /// `max_unarchived_bytes` or fill the disk.
    fn unneeded_by_archive(&self, covered: u64) -> Index {
        let max_bytes =
            if self.space.is_short() { 0 } else { self.shared.options.max_unarchived_bytes };
        if max_bytes == 0 {
            return Index(covered);
        }
        self.archived.index.max(Index(self.log_size.start_of(covered, max_bytes)))
    }

    /// Starts a checkpoint of the applied state.
    fn take_checkpoint(&mut self) {
        let snapshot = self.shared.node.log().applied_snapshot();
        let Some(state) = self.slot.lend() else { return };
        self.checkpoint.begin(state.applied_index);
        let sent = self.shared.node.snapshots_sent().chain(self.held_checkpoint).collect();
        self.upkeep.needs_checkpoint = false;
        let damaged = std::mem::take(&mut self.upkeep.damaged).into_iter().collect();
        let withholds_damaged = self.integrity.is_repair_hopeless(&self.shared.node);
        let job = CheckpointJob::Take { snapshot, state, sent, damaged, withholds_damaged };
        self.shared.push(Job::Checkpoint(job));
    }

    /// Compacts the part of the log that was held for a lagging follower, once no follower needs
    /// it.
    pub(super) fn release_held_log(&mut self) {
        let covered = self.shared.node.log().snapshot().last_included.index.0;
        let usual = self.usual_start(covered);
        let is_needed =
            self.shared.node.oldest_needed_index().is_some_and(|needed| needed.0 <= usual);
        if self.is_log_held && !is_needed {
            self.compact_log(covered);
        }
    }

    /// Returns the index through which the log is compacted after a checkpoint at `covered`, if no
    /// follower is far behind. If the disk is low on space, that is `covered` itself.
    fn usual_start(&self, covered: u64) -> u64 {
        if self.space.is_short() {
            return covered;
        }
        let Options { catch_up_entries, catch_up_bytes, .. } = self.shared.options;
        covered
            .saturating_sub(catch_up_entries)
            .max(self.log_size.start_of(covered, catch_up_bytes))
    }

    /// Compacts the log, given that a checkpoint covers it up to `covered`. Some covered entries
    /// are kept: a few for followers that are slightly behind, and more, within limits, for a
    /// lagging follower or the continuous backup.
    pub(super) fn compact_log(&mut self, covered: u64) {
        let usual = self.usual_start(covered);
        let needed = self
            .shared
            .node
            .oldest_needed_index()
            .map_or(usual, |needed| needed.previous().0.min(usual));
        let is_short = self.space.is_short();
        let max_held_bytes =
            if is_short { 0 } else { self.shared.options.held_log_bytes(self.slot.size_bytes()) };
        let through = Index(self.log_size.start_of(covered, max_held_bytes).max(needed));
        self.is_log_held = through.0 < usual;
        let through = through.min(self.unneeded_by_archive(covered));
        let log = self.shared.node.log();
        if through <= log.start().index {
            return;
        }
        let Some(term) = log.term_at(through) else { return };
        self.shared.node.compact_log(through);
        self.log_size.forget_through(through.0);
        let through = EntryId::new(through, term);
        self.shared.push(Job::Log(LogJob::Compact { through }));
    }

    pub(super) fn give_log_work(&mut self) {
        if let Some(write) = self.log.next_write(self.shared.options.max_write_bytes) {
            self.shared.push(Job::Log(write));
            return;
        }
        // The log is reset after all writes have finished: no earlier write may follow the reset.
        if self.log.is_idle() && matches!(self.install, Some(Install::WaitsForLog { .. })) {
            let Some(Install::WaitsForLog { snapshot, state }) = self.install.take() else {
                return;
            };
            let start = snapshot.last_included;
            if self.shared.node.log().matches(start) {
                // The log has the snapshot's last entry, so the snapshot was sent because apply was
                // paused. The entries after it are acknowledged, and must stay.
                self.shared.push(Job::Log(LogJob::Compact { through: start }));
                return self.finish_install(&snapshot, *state);
            }
            self.install = Some(Install::ResetsLog { snapshot, state });
            self.shared.push(Job::Log(LogJob::Reset { start }));
        }
    }

    pub(super) fn finish_install(&mut self, snapshot: &Snapshot, state: State<M>) {
        let last_included = snapshot.last_included;
        assert!(
            !self.applying.is_running,
            "a snapshot is installed while nothing is being executed"
        );
        self.takeover.on_state_replaced(state.cluster.inheritance);
        self.replace_state(state);
        self.shared.push(Job::Notice(Notice::new(last_included.index, StateReplaced)));
        self.catch_up.on_applied(last_included);
        self.checkpoint.install(last_included.index, self.slot.size_bytes());
        self.log_size = LogSize::new(last_included.index.0, self.shared.options.log_mark_bytes());
        self.is_log_held = false;
        self.membership.advance_version();
        self.shared.node.on_snapshot_installed(self.shared.now, last_included);
        for request in self.writes.on_snapshot_installed(last_included.term) {
            self.shared.reply(request, Reply::Write(Err(Failure::TimedOutLeaderFailed)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_chunk_read_per_follower_at_a_time_and_the_latest_request_is_next() {
        let [one, other] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let load = |to, offset| CheckpointJob::Load {
            to,
            last_included: EntryId::default(),
            above: Index(0),
            offset,
            max_bytes: 9,
        };
        let offset = |job: Option<CheckpointJob<()>>| match job {
            Some(CheckpointJob::Load { offset, .. }) => Some(offset),
            _ => None,
        };
        let mut loads = ChunkReads::new();
        assert_eq!(offset(loads.begin(one, load(one, 1))), Some(1));
        assert_eq!(offset(loads.begin(other, load(other, 2))), Some(2));
        assert_eq!(offset(loads.begin(one, load(one, 3))), None);
        assert_eq!(offset(loads.begin(one, load(one, 4))), None);
        assert_eq!(offset(loads.end(one)), Some(4));
        assert_eq!(offset(loads.end(other)), None);
        assert_eq!(offset(loads.end(one)), None);
        assert_eq!(offset(loads.begin(one, load(one, 5))), Some(5));
    }
}
