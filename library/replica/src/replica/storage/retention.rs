//! Decides how much of the log is kept, and compacts the entries that a checkpoint covers and no
//! follower or continuous backup needs.
//!
//! A read replica is never kept more than `catch_up_bytes`, which the log may keep in any case. If
//! it lags further, it is sent the changes between checkpoints until it is within that distance.

use tenure_raft::{EntryId, Index, Node, RaftLog};

use crate::Options;
use crate::disk_space::DiskSpace;
use crate::job::Job;
use crate::log::job::LogJob;
use crate::log::size::LogSize;
use crate::message::BackupProgress;
use crate::replica::shared::Shared;
use crate::state::Slot;

/// The size of the log, and the reasons for keeping entries that a checkpoint covers.
#[derive(Clone, Debug)]
pub(super) struct Retention {
    log_size: LogSize,
    /// Whether more of the log is kept than usual, because a lagging follower needs it.
    is_log_held: bool,
    /// Whether more entries are kept than usual, because a lagging read replica needs them.
    is_held_for_replica: bool,
    archived: BackupProgress,
    /// The size of the last copy of the state machine's database, in bytes.
    database_bytes: u64,
}

/// The last log indexes that the responsive followers no longer need.
struct Unneeded {
    /// The index for the voters, and for the learners that may become voters.
    by_voters: u64,
    by_replicas: u64,
}

impl Unneeded {
    fn up_to(limit: u64, node: &Node) -> Unneeded {
        let is_replica = |id| node.configuration().is_read_replica(id);
        let before = |needed: Option<Index>| needed.map_or(limit, |it| it.previous().0.min(limit));
        Unneeded {
            by_voters: before(node.oldest_index_needed_by(|id| !is_replica(id))),
            by_replicas: before(node.oldest_index_needed_by(is_replica)),
        }
    }
}

impl Retention {
    pub(super) fn new(log_size: LogSize) -> Retention {
        Retention {
            log_size,
            is_log_held: false,
            is_held_for_replica: false,
            archived: BackupProgress::default(),
            database_bytes: 0,
        }
    }

    pub(super) fn check_invariants(&self, log: &RaftLog) {
        assert_eq!(
            self.log_size.last_index(),
            log.last_applied().0,
            "the log's size counts exactly the applied entries"
        );
    }

    pub(super) fn on_applied(&mut self, index: Index, entry_bytes: u64) {
        self.log_size.add(index.0, entry_bytes);
    }

    pub(super) fn on_database_copied(&mut self, len_bytes: u64) {
        self.database_bytes = len_bytes;
    }

    /// Restarts with an empty log after a snapshot that ends at `index`.
    pub(super) fn reset(&mut self, index: Index, options: &Options) {
        self.log_size = LogSize::new(index.0, options.log_mark_bytes());
        self.is_log_held = false;
        self.is_held_for_replica = false;
    }

    /// Estimates the size of the applied entries after `index`, in bytes.
    pub(super) fn bytes_after(&self, index: Index) -> u64 {
        self.log_size.bytes_after(index.0)
    }

    /// Compacts the log, given that a checkpoint covers it up to `covered`. Some covered entries
    /// are kept: a few for followers that are slightly behind, and more, within limits, for a
    /// lagging follower or the continuous backup.
    pub(super) fn compact_log(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
        space: &DiskSpace,
        covered: u64,
    ) {
        let usual = self.usual_start(&shared.options, space, covered);
        let Unneeded { by_voters, by_replicas } = Unneeded::up_to(usual, &shared.node);
        let is_short = space.is_short();
        let state_bytes = slot.size_bytes().max(self.database_bytes);
        let max_held_bytes = if is_short { 0 } else { shared.options.held_log_bytes(state_bytes) };
        let through = Index(self.log_size.start_of(covered, max_held_bytes).max(by_voters));
        self.is_log_held = through.0 < usual;
        let replica_bytes = max_held_bytes.min(shared.options.catch_up_bytes);
        let for_replicas = self.log_size.start_of(covered, replica_bytes).max(by_replicas);
        self.is_held_for_replica = for_replicas < usual;
        let through = through.min(Index(for_replicas));
        let through = through.min(self.unneeded_by_archive(&shared.options, space, covered));
        let log = shared.node.log();
        if through <= log.start().index {
            return;
        }
        assert!(
            through <= log.snapshot().last_included.index,
            "only entries in a durable checkpoint are deleted"
        );
        let Some(term) = log.term_at(through) else { return };
        shared.node.compact_log(through);
        self.log_size.forget_through(through.0);
        let through = EntryId::new(through, term);
        shared.push(Job::Log(LogJob::Compact { through }));
    }

    /// Compacts the part of the log that was held for a lagging follower, once no follower needs
    /// it.
    pub(super) fn release_held_log(&mut self, shared: &mut Shared, slot: &Slot, space: &DiskSpace) {
        if !self.is_log_held && !self.is_held_for_replica {
            return;
        }
        let covered = shared.node.log().snapshot().last_included.index.0;
        let usual = self.usual_start(&shared.options, space, covered);
        let Unneeded { by_voters, by_replicas } = Unneeded::up_to(usual, &shared.node);
        if self.is_log_held && by_voters == usual
            || self.is_held_for_replica && by_replicas == usual
        {
            self.compact_log(shared, slot, space, covered);
        }
    }

    /// Returns the index through which the log is compacted after a checkpoint at `covered`, if no
    /// follower is far behind. If the disk is low on space, that is `covered` itself.
    fn usual_start(&self, options: &Options, space: &DiskSpace, covered: u64) -> u64 {
        if space.is_short() {
            return covered;
        }
        let Options { catch_up_entries, catch_up_bytes, .. } = *options;
        covered
            .saturating_sub(catch_up_entries)
            .max(self.log_size.start_of(covered, catch_up_bytes))
    }

    // ---- The continuous backup ------------------------------------------------------------------

    pub(super) fn archived(&self) -> &BackupProgress {
        &self.archived
    }

    /// Records the progress of the continuous backup. Returns whether it needs fewer entries now.
    pub(super) fn set_archived(&mut self, archived: BackupProgress) -> bool {
        let has_advanced = self.archived.index < archived.index;
        self.archived = archived;
        has_advanced
    }

    /// Returns the last index that may be compacted without losing entries that the continuous
    /// backup needs, given a checkpoint at `covered`.
    ///
    /// Writes take priority: the backup gets a gap rather than letting the log exceed
    /// `max_backup_lag_bytes` or fill the disk.
    fn unneeded_by_archive(&self, options: &Options, space: &DiskSpace, covered: u64) -> Index {
        let max_bytes = if space.is_short() { 0 } else { options.max_backup_lag_bytes };
        if max_bytes == 0 {
            return Index(covered);
        }
        self.archived.index.max(Index(self.log_size.start_of(covered, max_bytes)))
    }

    /// Whether the entries that are kept only for the continuous backup are larger than
    /// `reserve_bytes`. If so, discarding them ends a shortage of disk space, and clients' writes
    /// need not be rejected.
    pub(super) fn holds_log_for_archive(&self, node: &Node, options: &Options) -> bool {
        let log = node.log();
        let start =
            self.log_size.start_of(log.snapshot().last_included.index.0, options.reserve_bytes);
        options.max_backup_lag_bytes > 0 && log.start().index.max(self.archived.index).0 < start
    }
}
