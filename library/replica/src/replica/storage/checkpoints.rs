//! Takes checkpoints, and maintains their files: the state machine adopts new data files, and extra
//! checkpoints replace damaged and obsolete files.

use std::collections::BTreeSet;

use tenure_raft::{EntryId, Index, Node, RaftLog, Time};

use crate::Options;
use crate::checkpoint::job::CheckpointJob;
use crate::checkpoint::schedule::{CheckpointSchedule, ScheduleInputs};
use crate::disk_space::DiskSpace;
use crate::job::Job;
use crate::machine::schema::Schema;
use crate::machine::{FileId, Garbage};
use crate::message::Repair;
use crate::replica::shared::Shared;
use crate::state::{Slot, State};

/// The state for taking checkpoints: their schedule, and whether an extra checkpoint is needed to
/// replace damaged files or delete obsolete files.
#[derive(Clone, Debug)]
pub(super) struct Checkpoints {
    schedule: CheckpointSchedule,
    /// Whether checkpoints must wait until the cluster has a feature level. Without the schema of
    /// that level, a snapshot could have fields that older members lack.
    needs_feature_level: bool,
    /// The last entry of the checkpoint that a backup is reading, which must not be deleted.
    held: Option<EntryId>,
    /// The copy of the state that the last checkpoint was written from. It is kept until the live
    /// state machine has taken over its data files.
    saved: Option<Box<State>>,
    /// Whether another checkpoint is needed to replace damaged files or delete obsolete files.
    needs_checkpoint: bool,
    /// The data files that the application has reported as damaged since the last checkpoint began.
    damaged: BTreeSet<FileId>,
    /// The next time to ask the leader to append an entry. Two checkpoints cannot end at the same
    /// entry, so an idle member needs a new entry before it can take another checkpoint.
    ask_at: Option<Time>,
}

impl Checkpoints {
    /// Creates the state for a member whose newest checkpoint contains `state`. `schema` is that of
    /// this release.
    pub(super) fn new(state: &State, schema: &Schema) -> Self {
        Checkpoints {
            schedule: CheckpointSchedule::new(state.applied_index, state.size_bytes()),
            needs_feature_level: state.machine_type().feature_level > 1 && schema.state.is_known(),
            held: None,
            saved: None,
            needs_checkpoint: false,
            damaged: BTreeSet::new(),
            ask_at: None,
        }
    }

    pub(super) fn check_invariants(&self, log: &RaftLog) {
        let newest = log.snapshot().last_included.index;
        self.schedule.check_invariants(newest, log.last_applied());
        assert!(
            self.held.is_none_or(|held| held.index <= newest),
            "a backup reads only a durable checkpoint"
        );
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.ask_at.unwrap_or(Time::NEVER)
    }

    // ---- The schedule ---------------------------------------------------------------------------

    /// Records an applied entry, with the size of the state before and after it.
    pub(super) fn on_applied(&mut self, entry_bytes: u64, state_bytes: (u64, u64)) {
        self.schedule.on_applied(entry_bytes, state_bytes);
    }

    /// Restarts the schedule after a snapshot that ends at `index` has replaced the state.
    pub(super) fn reset(&mut self, index: Index, state_bytes: u64) {
        self.schedule.install(index, state_bytes);
    }

    /// Records that the disk has space for a checkpoint again.
    pub(super) fn on_space(&mut self) {
        self.schedule.on_space();
    }

    pub(super) fn request(&mut self) {
        self.schedule.request();
    }

    pub(super) fn is_due(&self, shared: &Shared, slot: &Slot, space: &DiskSpace) -> bool {
        let Some(state) = slot.state() else { return false };
        if self.is_saving() {
            return false;
        }
        if self.needs_feature_level && !state.has_feature_level() {
            return false;
        }
        let may_vote = |id| !shared.node.configuration().is_read_replica(id);
        let due = ScheduleInputs {
            is_held: shared.node.snapshots_sent_to(may_vote).next().is_some() && !space.is_short(),
            is_urgent: space.is_urgent(shared.now),
            is_short: space.is_short(),
            unsaved_bytes: slot.unsaved_bytes(),
            now: shared.now,
        };
        // After a restart, a database may be ahead of the log that has been replayed.
        self.schedule.is_due(state.applied_index, due, &shared.options)
            && !state.has_stored(state.applied_index.next())
    }

    // ---- Taking a checkpoint --------------------------------------------------------------------

    /// Starts a checkpoint of the applied state. The `copied` checkpoints have a copy of the
    /// database, whose removal would take too long while the worker has the state.
    pub(super) fn take_checkpoint(
        &mut self,
        shared: &mut Shared,
        slot: &mut Slot,
        copied: Vec<EntryId>,
        withholds_damaged: bool,
    ) {
        let snapshot = shared.node.log().applied_snapshot();
        let Some(state) = slot.lend(shared.now) else { return };
        assert_eq!(
            state.applied_index, snapshot.last_included.index,
            "a checkpoint is named after the last entry of its state"
        );
        assert!(self.saved.is_none(), "the files of the last checkpoint were adopted");
        self.schedule.begin(state.applied_index);
        let sent = [self.in_use(&shared.node), copied].concat();
        self.needs_checkpoint = false;
        let damaged = std::mem::take(&mut self.damaged).into_iter().collect();
        let job = CheckpointJob::Take { snapshot, state, sent, damaged, withholds_damaged };
        shared.push(Job::Checkpoint(job));
    }

    /// Records that the running checkpoint is durable. `saved` is the copy of the state that it was
    /// written from, if the machine implements `fork`.
    pub(super) fn on_taken(&mut self, saved: Option<Box<State>>) {
        self.saved = saved;
        self.schedule.finish();
    }

    /// Records that the running checkpoint has failed for lack of space.
    pub(super) fn on_not_taken(&mut self, now: Time, options: &Options) {
        self.schedule.fail(now, options);
    }

    /// Whether a checkpoint is being written, or the state machine has not switched to the new
    /// checkpoint's data files yet. A copy of the state that is made during this time would have
    /// the old files.
    pub(super) fn is_saving(&self) -> bool {
        self.schedule.is_running() || self.saved.is_some()
    }

    /// Protects the newest checkpoint from deletion and returns its last entry, if it covers
    /// `index`. Otherwise requests a new checkpoint.
    pub(super) fn hold(&mut self, node: &Node, index: Index) -> Option<EntryId> {
        let newest = node.log().snapshot().last_included;
        self.held = (newest.index >= index).then_some(newest);
        if self.held.is_none() && !self.is_saving() {
            self.schedule.request();
        }
        self.held
    }

    /// The checkpoints that a follower or a backup is reading.
    pub(super) fn in_use(&self, node: &Node) -> Vec<EntryId> {
        node.snapshots_sent().chain(self.held).collect()
    }

    pub(super) fn release(&mut self) {
        self.held = None;
    }

    // ---- Maintaining the files ------------------------------------------------------------------

    /// Records that a checkpoint is needed to replace damaged files or delete obsolete files.
    pub(super) fn request_upkeep(&mut self) {
        self.needs_checkpoint = true;
    }

    pub(super) fn report_damage(&mut self, id: FileId) {
        self.damaged.insert(id);
        self.needs_checkpoint = true;
    }

    pub(super) fn needs_upkeep(&self, slot: &Slot) -> bool {
        self.needs_checkpoint || slot.machine().is_some_and(|machine| machine.needs_snapshot())
    }

    /// Switches the live state machine to the data files of the last checkpoint. The files come
    /// from `saved`, the copy of the state that wrote the checkpoint.
    pub(super) fn adopt_files(&mut self, shared: &mut Shared, slot: &mut Slot) {
        if let Some(state) = slot.state_mut()
            && let Some(saved) = self.saved.take()
        {
            // This fork keeps the data that the machine releases alive, so that it is freed in the
            // background.
            let before = state.machine.fork();
            state.machine.adopt_files(&saved.machine);
            shared.push(Job::Discard(Garbage::new((before, saved))));
        }
    }

    /// Requests a checkpoint if one is needed to replace damaged files or delete obsolete files. If
    /// that checkpoint has to wait for a new log entry, returns a request for one, which must be
    /// sent to the leader.
    pub(super) fn maintain_files(&mut self, shared: &Shared, slot: &Slot) -> Option<Repair> {
        let applied = shared.node.log().last_applied();
        let is_wanted = !self.is_saving() && self.needs_upkeep(slot);
        if is_wanted {
            self.schedule.request();
        }
        if !is_wanted || !self.schedule.covers(applied) {
            self.ask_at = None;
        } else if self.ask_at.is_none_or(|at| at <= shared.now) {
            self.ask_at = Some(shared.now.after(shared.options.forward_repeat_us));
            return Some(Repair::NeedsEntry(applied));
        }
        None
    }
}
