//! The member's disks: the writes to the log, checkpoints, snapshots from and for other members,
//! and disk space.
//!
//! [`checkpoints`] decides when a checkpoint is taken, and [`retention`] how much of the log is
//! kept after it. This module connects them, installs received snapshots, and handles low disk
//! space by reserving space in advance and by freeing it.

mod checkpoints;
mod chunk_reads;
mod commit_index;
mod copies;
mod replica_reads;
mod retention;

use tenure_raft::{
    EntryId, Envelope, Index, Node, NodeId, RaftLog, Snapshot, Time, Write, WriteToken,
};

use self::checkpoints::Checkpoints;
use self::chunk_reads::ChunkReads;
use self::commit_index::CommitIndex;
use self::copies::Copies;
use self::replica_reads::ReplicaReads;
use self::retention::Retention;
use super::shared::Shared;
use crate::Options;
use crate::checkpoint::job::{CheckpointJob, CopyDone};
use crate::disk_space::DiskSpace;
use crate::job::Job;
use crate::log::job::LogJob;
use crate::log::queue::LogQueue;
use crate::log::size::LogSize;
use crate::machine::FileId;
use crate::machine::schema::Schema;
use crate::message::{BackupProgress, PeerMessage, Repair};
use crate::state::{Slot, State};

/// The component of a replica that manages its log writes, checkpoints, snapshot transfers and disk
/// space.
#[derive(Clone, Debug)]
pub(super) struct Storage {
    log: LogQueue,
    commit_index: CommitIndex,
    replica_reads: ReplicaReads,
    retention: Retention,
    checkpoints: Checkpoints,
    /// Whether the state machine has a database.
    has_database: bool,
    copies: Copies,
    chunk_reads: ChunkReads,
    install: Option<Install>,
    space: DiskSpace,
}

/// The stage of installing a received snapshot, which replaces the state and the log.
#[derive(Clone, Debug)]
enum Install {
    /// The snapshot has arrived, and waits until the state machine can be lent to the checkpoint
    /// worker.
    Received { snapshot: Snapshot },
    /// The snapshot's state is loaded. Pending log writes must finish before the log is reset.
    WaitsForLog { snapshot: Snapshot, state: Box<State> },
    /// The log is being emptied, so that it continues after the snapshot.
    ResetsLog { snapshot: Snapshot, state: Box<State> },
    /// The checkpoint worker is verifying and loading the snapshot.
    Checking { snapshot: Snapshot },
}

/// A received snapshot that is durable, and whose last entry the log now continues from. The caller
/// must replace the current state with the snapshot's, and then call
/// [`Storage::on_state_replaced`].
#[must_use]
pub(super) struct Installed {
    pub(super) last_included: EntryId,
    pub(super) state: Box<State>,
}

impl Storage {
    /// Creates the storage of a member whose newest checkpoint contains `state`. `schema` is that
    /// of this release.
    pub(super) fn new(
        state: &State,
        log_size: LogSize,
        commit_index: Index,
        schema: &Schema,
    ) -> Self {
        Storage {
            log: LogQueue::default(),
            commit_index: CommitIndex::new(commit_index),
            replica_reads: ReplicaReads::default(),
            retention: Retention::new(log_size),
            checkpoints: Checkpoints::new(state, schema),
            has_database: state.machine_type().has_database,
            copies: Copies::default(),
            chunk_reads: ChunkReads::new(),
            install: None,
            space: DiskSpace::default(),
        }
    }

    /// Panics unless the log writes, the checkpoints and the install agree with Raft's `log`.
    pub(super) fn check_invariants(&self, log: &RaftLog) {
        self.log.check_invariants();
        self.checkpoints.check_invariants(log);
        self.retention.check_invariants(log);
        match self.install {
            None if self.log.is_idle() => {
                assert_eq!(log.persisted_index(), log.last_index(), "every entry is written");
            }
            None | Some(Install::Received { .. }) => {}
            Some(Install::WaitsForLog { .. }) => {
                assert!(!self.log.is_idle(), "a loaded snapshot waits only for log writes");
            }
            Some(Install::Checking { .. } | Install::ResetsLog { .. }) => {
                assert!(!self.is_saving(), "a state that is being replaced is not saved");
            }
        }
    }

    pub(super) fn next_deadline(&self, options: &Options) -> Time {
        self.space
            .next_deadline(options)
            .min(self.checkpoints.next_deadline())
            .min(self.commit_index_due_at())
            .min(self.copies.next_deadline())
    }

    /// Records an applied entry, with the size of the state before and after it.
    pub(super) fn on_applied(&mut self, index: Index, entry_bytes: u64, state_bytes: (u64, u64)) {
        self.checkpoints.on_applied(entry_bytes, state_bytes);
        self.retention.on_applied(index, entry_bytes);
    }

    // ---- The log --------------------------------------------------------------------------------

    pub(super) fn persist(&mut self, write: Write) {
        assert!(
            write.entries.is_empty() || !matches!(self.install, Some(Install::ResetsLog { .. })),
            "no entry of the old log is written after its reset"
        );
        self.log.push(write);
    }

    /// Completes the log write in flight. Returns the Raft messages that waited for it to be
    /// durable.
    pub(super) fn on_written(&mut self, token: WriteToken) -> Vec<Envelope> {
        self.log.complete(token)
    }

    /// Has Raft's commit index stored soon, as far as the log is durable.
    pub(super) fn advance_commit_index(&mut self, shared: &Shared) {
        // The leader of an earlier term may lack these entries, so the term is stored first.
        if shared.options.detect_forks && !self.log.has_queued_hard_state() {
            let log = shared.node.log();
            self.commit_index.advance(shared.now, log.commit_index().min(log.persisted_index()));
        }
    }

    /// The time at which the commit index needs a write of its own. A busy log has no such time:
    /// the next write carries the index, and would have to wait for another sync.
    fn commit_index_due_at(&self) -> Time {
        if self.log.is_idle() { self.commit_index.due_at() } else { Time::NEVER }
    }

    pub(super) fn store_commit_index(&mut self, shared: &mut Shared) {
        self.commit_index.on_submitted();
        shared.push(Job::Log(LogJob::StoreCommitIndex(self.commit_index.index())));
    }

    /// Runs `job`, which reads entries for the follower `to`. A read replica waits for its turn.
    pub(super) fn read_log(&mut self, shared: &mut Shared, to: NodeId, job: LogJob) {
        if shared.node.configuration().is_read_replica(to) {
            self.replica_reads.push(to, job);
            shared.push_all(self.replica_reads.begin_next().map(Job::Log));
        } else {
            shared.push(Job::Log(job));
        }
    }

    pub(super) fn on_log_read(&mut self, shared: &mut Shared, to: NodeId) {
        self.replica_reads.end(to);
        shared.push_all(self.replica_reads.begin_next().map(Job::Log));
    }

    /// Gives the log worker its next write or, when no write is left, the job that empties the log
    /// for a received snapshot. If the log already has that snapshot's last entry, it is only
    /// compacted, and the snapshot is returned as installed.
    pub(super) fn give_log_work(&mut self, shared: &mut Shared) -> Option<Installed> {
        let max_bytes = shared.options.max_write_bytes;
        if let Some(write) = self.log.next_write(max_bytes, self.commit_index.index()) {
            self.commit_index.on_submitted();
            shared.push(Job::Log(write));
            return None;
        }
        if self.commit_index_due_at() <= shared.now {
            self.store_commit_index(shared);
        }
        // The log is reset after all writes have finished: no earlier write may follow the reset.
        if self.log.is_idle() && matches!(self.install, Some(Install::WaitsForLog { .. })) {
            let Some(Install::WaitsForLog { snapshot, state }) = self.install.take() else {
                return None;
            };
            let start = snapshot.last_included;
            if shared.node.log().matches(start) {
                // The log has the snapshot's last entry, so the snapshot was sent because apply was
                // paused. The entries after it are acknowledged, and must stay.
                shared.push(Job::Log(LogJob::Compact { through: start }));
                return Some(Installed { last_included: start, state });
            }
            self.install = Some(Install::ResetsLog { snapshot, state });
            shared.push(Job::Log(LogJob::Reset { start }));
        }
        None
    }

    /// Compacts the part of the log that was held for a lagging follower, once no follower needs
    /// it.
    pub(super) fn release_held_log(&mut self, shared: &mut Shared, slot: &Slot) {
        self.retention.release_held_log(shared, slot, &self.space);
    }

    /// Compacts the log as far as the newest checkpoint allows.
    fn compact_log(&mut self, shared: &mut Shared, slot: &Slot) {
        let covered = shared.node.log().snapshot().last_included.index.0;
        self.retention.compact_log(shared, slot, &self.space, covered);
    }

    /// Estimates the size of the applied entries after `index`, in bytes.
    pub(super) fn log_bytes_after(&self, index: Index) -> u64 {
        self.retention.bytes_after(index)
    }

    pub(super) fn archived(&self) -> &BackupProgress {
        self.retention.archived()
    }

    pub(super) fn on_archived(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        archived: BackupProgress,
    ) {
        let has_advanced = self.retention.set_archived(archived);
        if has_advanced && !self.is_installing() {
            self.compact_log(shared, slot);
        }
    }

    // ---- Checkpoints ----------------------------------------------------------------------------

    /// Requests a checkpoint, which is due as soon as it would cover a new entry.
    pub(super) fn request_checkpoint(&mut self) {
        self.checkpoints.request();
    }

    pub(super) fn is_checkpoint_due(&self, shared: &Shared, slot: &Slot) -> bool {
        !self.is_installing()
            && !self.copies.delays_checkpoint()
            && self.checkpoints.is_due(shared, slot, &self.space)
    }

    /// Starts the checkpoint that is due. With `withholds_damaged`, followers may be sent that
    /// checkpoint without its damaged files.
    pub(super) fn begin_checkpoint(
        &mut self,
        shared: &mut Shared,
        slot: &mut Slot,
        withholds_damaged: bool,
    ) {
        assert!(!self.is_installing(), "a state that is being replaced is not saved");
        if self.space.is_urgent(shared.now) {
            self.space.on_urgent(shared.now, &shared.options);
        }
        self.checkpoints.take_checkpoint(shared, slot, self.copies.ids(), withholds_damaged);
    }

    /// Reports a durable checkpoint to Raft, and compacts the log. `saved` is the copy of the state
    /// that the checkpoint was written from, if the machine implements `fork`.
    pub(super) fn on_checkpoint_taken(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        snapshot: Snapshot,
        saved: Option<Box<State>>,
    ) {
        self.checkpoints.on_taken(saved);
        self.space.on_reserve_used();
        let covered = snapshot.last_included.index.0;
        shared.node.on_snapshot_taken(shared.now, snapshot);
        self.retention.compact_log(shared, slot, &self.space, covered);
    }

    pub(super) fn on_checkpoint_not_taken(&mut self, now: Time, options: &Options) {
        self.checkpoints.on_not_taken(now, options);
        self.space.on_reserve_used();
    }

    /// Whether a checkpoint is being written, or the state machine has not switched to the new
    /// checkpoint's data files yet.
    pub(super) fn is_saving(&self) -> bool {
        self.checkpoints.is_saving()
    }

    /// Whether apply must wait for a checkpoint, as backpressure: the state machine holds too much
    /// data in memory (`unsaved_bytes`), which a running or due checkpoint will move to files.
    pub(super) fn blocks_apply(&self, shared: &Shared, slot: &Slot) -> bool {
        slot.unsaved_bytes() >= unsaved_limit_bytes(&shared.options)
            && (self.is_saving() || self.is_checkpoint_due(shared, slot))
    }

    pub(super) fn hold_checkpoint(&mut self, node: &Node, index: Index) -> Option<EntryId> {
        let held = self.checkpoints.hold(node, index)?;
        if !self.make_sendable(node, held) {
            self.checkpoints.release();
            return None;
        }
        Some(held)
    }

    pub(super) fn release_checkpoint(&mut self) {
        self.checkpoints.release();
    }

    // ---- The checkpoints' files -----------------------------------------------------------------

    /// Records that a checkpoint is needed to replace damaged files or delete obsolete files.
    pub(super) fn request_upkeep(&mut self) {
        self.checkpoints.request_upkeep();
    }

    pub(super) fn report_damage(&mut self, id: FileId) {
        self.checkpoints.report_damage(id);
    }

    pub(super) fn needs_upkeep(&self, slot: &Slot) -> bool {
        self.checkpoints.needs_upkeep(slot)
    }

    pub(super) fn adopt_files(&mut self, shared: &mut Shared, slot: &mut Slot) {
        self.checkpoints.adopt_files(shared, slot);
    }

    /// Requests a checkpoint if one is needed to replace damaged files or delete obsolete files. If
    /// that checkpoint has to wait for a new log entry, returns a request for one, which must be
    /// sent to the leader.
    pub(super) fn maintain_files(&mut self, shared: &Shared, slot: &Slot) -> Option<Repair> {
        self.checkpoints.maintain_files(shared, slot)
    }

    // ---- A database -----------------------------------------------------------------------------

    /// Whether entries must wait before they are applied to a database. Like the stored commit
    /// index, a receipt proves a commit after a restart, so the term is stored first.
    pub(super) fn blocks_transactions(&self) -> bool {
        self.has_database && !self.log.is_hard_state_durable()
    }

    /// Whether the checkpoint can be read for a follower or a backup. If it lacks a copy of the
    /// database, one is made, and the reader must ask again.
    pub(super) fn make_sendable(&mut self, node: &Node, checkpoint: EntryId) -> bool {
        !self.has_database || self.copies.request(node, checkpoint)
    }

    /// Removes the copies of the database that have no readers, and begins a requested copy.
    pub(super) fn maintain_copies(&mut self, shared: &mut Shared, slot: &mut Slot) {
        if !self.has_database {
            return;
        }
        self.copies.remove_unused(shared, &self.checkpoints.in_use(&shared.node));
        let Some(state) = slot.state() else { return };
        if self.copies.is_due(shared.now) && !self.is_installing() {
            if state.has_stored(shared.node.log().snapshot().last_included.index.next()) {
                self.checkpoints.request();
            } else {
                self.copies.begin(shared, slot);
            }
        }
    }

    pub(super) fn on_copy_done(&mut self, shared: &Shared, done: &CopyDone) {
        self.copies.on_done(shared, done);
        self.space.on_reserve_used();
        if let CopyDone::Written { len_bytes, .. } = done {
            self.retention.on_database_copied(*len_bytes);
        }
    }

    pub(super) fn on_copy_lost(&mut self, shared: &mut Shared, checkpoint: EntryId) {
        self.copies.discard(shared, checkpoint);
    }

    // ---- Sending snapshots ----------------------------------------------------------------------

    /// Runs `job`, which reads a snapshot chunk for the follower `to`, once no other read for that
    /// follower is in flight.
    pub(super) fn read_chunk(&mut self, shared: &mut Shared, to: NodeId, job: CheckpointJob) {
        shared.push_all(self.chunk_reads.begin(to, job).map(Job::Checkpoint));
    }

    /// Records that the read of a snapshot chunk for the follower `to` has ended, successfully or
    /// not.
    pub(super) fn on_chunk_read(&mut self, shared: &mut Shared, to: NodeId) {
        shared.push_all(self.chunk_reads.end(to).map(Job::Checkpoint));
    }

    // ---- Installing a snapshot ------------------------------------------------------------------

    pub(super) fn is_installing(&self) -> bool {
        self.install.is_some()
    }

    pub(super) fn on_snapshot_received(&mut self, snapshot: Snapshot) {
        assert!(!self.is_installing(), "one snapshot is installed at a time");
        self.install = Some(Install::Received { snapshot });
    }

    /// Hands a completely received snapshot to the checkpoint worker for installation, once the
    /// state machine is available.
    pub(super) fn begin_install(&mut self, shared: &mut Shared, slot: &mut Slot) {
        if let Some(Install::Received { snapshot }) = &self.install
            && !self.is_saving()
            && let Some(state) = slot.lend(shared.now)
        {
            shared.push(Job::Checkpoint(CheckpointJob::Install {
                snapshot: snapshot.clone(),
                state,
            }));
            self.install = Some(Install::Checking { snapshot: snapshot.clone() });
        }
    }

    /// Records that the checkpoint worker has verified the snapshot, and loaded `state` from it.
    pub(super) fn on_snapshot_loaded(&mut self, last_included: EntryId, state: Box<State>) {
        let Some(Install::Checking { snapshot }) = self.install.take() else {
            panic!("a checkpoint is installed when Raft asks for it only");
        };
        assert_eq!(snapshot.last_included, last_included, "the snapshot that was asked for");
        self.install = Some(Install::WaitsForLog { snapshot, state });
    }

    /// Gives up a received snapshot, and reports that to Raft.
    pub(super) fn abort_install(&mut self, shared: &mut Shared, last_included: EntryId) {
        self.install = None;
        shared.node.on_snapshot_damaged(shared.now, last_included);
    }

    /// Gives up a received snapshot for which the disk had no space.
    pub(super) fn on_snapshot_not_kept(&mut self, shared: &mut Shared, last_included: EntryId) {
        self.space.on_reserve_used();
        self.abort_install(shared, last_included);
    }

    /// Handles the completed reset of the log, which now continues after the entry `start`. Returns
    /// the received snapshot that ends at that entry.
    pub(super) fn on_log_reset(&mut self, start: EntryId) -> Installed {
        let Some(Install::ResetsLog { snapshot, state }) = self.install.take() else {
            panic!("the log is reset for a snapshot only");
        };
        assert_eq!(snapshot.last_included, start, "the log is reset to the snapshot");
        Installed { last_included: start, state }
    }

    /// Records that a snapshot which ends at `index` has replaced the state.
    pub(super) fn on_state_replaced(&mut self, options: &Options, slot: &Slot, index: Index) {
        self.checkpoints.reset(index, slot.size_bytes());
        self.retention.reset(index, options);
    }

    // ---- Disk space -----------------------------------------------------------------------------

    /// The disk space status of this member and its peers.
    pub(super) fn space(&self) -> &DiskSpace {
        &self.space
    }

    /// Reserves space for the next checkpoint, and reports a lack of space to the peers.
    pub(super) fn maintain_disk_space(&mut self, shared: &mut Shared, slot: &Slot) {
        let needed_bytes = needed_bytes(slot, &shared.options);
        if let Some(bytes) = self.space.next_reservation(shared.now, needed_bytes, &shared.options)
        {
            shared.push(Job::Checkpoint(CheckpointJob::Reserve { bytes }));
        }
        let is_news = self.space.reassess(needed_bytes);
        if is_news && self.space.is_short() {
            if self.retention.holds_log_for_archive(&shared.node, &shared.options) {
                self.space.tolerate(shared.now, &shared.options);
            }
            // Free the entries that are usually kept for followers.
            self.compact_log(shared, slot);
        }
        let is_news = self.space.end_tolerance(shared.now) || is_news;
        let is_news = self.space.assess_quota(slot.size_bytes(), &shared.options) || is_news;
        if let Some(is_short) = self.space.next_report(shared.now, is_news, &shared.options) {
            shared.broadcast(&PeerMessage::DiskSpace { is_short });
        }
    }

    /// Handles the checkpoint worker's report that it has reserved `bytes` of disk space. If that
    /// is too little, the log worker is asked to delete files that it keeps for future segments.
    pub(super) fn on_reserved(&mut self, shared: &mut Shared, slot: &Slot, bytes: u64) {
        let needed_bytes = needed_bytes(slot, &shared.options);
        let is_too_little =
            self.space.on_reserved(shared.now, bytes, needed_bytes, &shared.options);
        if is_too_little && self.space.begin_giving_up() {
            shared.push(Job::Log(LogJob::GiveUpSpares));
        }
        if bytes >= needed_bytes {
            self.checkpoints.on_space();
        }
    }

    pub(super) fn on_spares_deleted(&mut self) {
        self.space.on_gave_up();
    }

    pub(super) fn on_log_space(&mut self, is_lacking: bool) {
        self.space.on_log_space(is_lacking);
    }

    pub(super) fn on_space_report(&mut self, shared: &Shared, from: NodeId, is_short: bool) {
        self.space.on_report(shared.now, from, is_short, &shared.options);
    }

    pub(super) fn expire_space_reports(&mut self, now: Time) {
        self.space.expire(now);
    }
}

/// The maximum disk space that the next checkpoint needs, in bytes, including the margin for writes
/// that are still accepted during a shortage.
fn needed_bytes(slot: &Slot, options: &Options) -> u64 {
    slot.snapshot_bytes() + options.reserve_bytes
}

/// The limit on the state machine's `unsaved_bytes` (memory that a checkpoint would free) at which
/// apply waits for a checkpoint.
pub(super) fn unsaved_limit_bytes(options: &Options) -> u64 {
    options.max_unsaved_bytes.saturating_mul(3)
}
