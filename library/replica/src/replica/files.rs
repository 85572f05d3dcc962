//! Maintenance of checkpoint files: the state machine adopts new data files, the scrub finds
//! damaged files, and extra checkpoints replace damaged and obsolete files.

use std::collections::BTreeSet;

use tenure_raft::Time;

use super::Replica;
use crate::job::Job;
use crate::machine::{FileId, Garbage, StateMachine};
use crate::message::Repair;
use crate::state::State;

/// The pending maintenance of checkpoint files.
#[derive(Clone, Debug)]
pub(super) struct Upkeep<M> {
    /// The fork that the last checkpoint has saved, until the state machine has adopted its files.
    pub(super) saved: Option<Box<State<M>>>,
    /// Whether another checkpoint is needed to replace damaged files or delete obsolete files.
    pub(super) needs_checkpoint: bool,
    /// The data files reported with [`Replica::report_damage`] since the last checkpoint began.
    pub(super) damaged: BTreeSet<FileId>,
    /// The next time to request a new entry from the leader, while a needed checkpoint waits for
    /// one.
    ask_at: Option<Time>,
}

impl<M> Upkeep<M> {
    pub(super) fn new() -> Self {
        Upkeep { saved: None, needs_checkpoint: false, damaged: BTreeSet::new(), ask_at: None }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.ask_at.unwrap_or(Time::NEVER)
    }
}

impl<M: StateMachine> Replica<M> {
    /// Reports that the application could not read a data file of the state machine. A checkpoint
    /// is taken soon, and lists the file as [damaged](crate::FileInfo::is_damaged).
    pub fn report_damage(&mut self, id: FileId) {
        self.upkeep.damaged.insert(id);
        self.upkeep.needs_checkpoint = true;
    }

    /// Whether a checkpoint is needed to maintain the state machine's files.
    pub fn needs_upkeep(&self) -> bool {
        self.upkeep.needs_checkpoint
            || self.slot.machine().is_some_and(M::CAPABILITIES.needs_snapshot)
    }

    /// Whether a checkpoint is being written, or the state machine has not adopted its files yet. A
    /// fork that is made during this time would have the old files.
    pub(super) fn is_saving(&self) -> bool {
        self.checkpoint.is_running() || self.upkeep.saved.is_some()
    }

    /// Lets the state machine adopt the files of the fork that the last checkpoint has saved. Waits
    /// while the apply worker has a fork, because that fork is about to replace the state.
    pub(super) fn adopt_files(&mut self) {
        if !self.applying.is_running
            && let Some(state) = self.slot.state_mut()
            && let Some(saved) = self.upkeep.saved.take()
        {
            // This fork keeps the data that the machine releases alive, so that it is freed in the
            // background.
            let before = state.machine.fork();
            (M::CAPABILITIES.adopt_files)(&mut state.machine, &saved.machine);
            self.shared.push(Job::Discard(Garbage::new((before, saved))));
        }
    }

    /// Starts the next step of the scrub when it is due, and requests a checkpoint if the files
    /// need one. Returns whether an entry may have been proposed.
    pub(super) fn maintain_files(&mut self) -> bool {
        self.integrity.scrub_if_due(&mut self.shared);
        let applied = self.shared.node.log().last_applied();
        let is_wanted = !self.is_saving() && self.needs_upkeep();
        if is_wanted {
            self.checkpoint.request();
        }
        if !is_wanted || !self.checkpoint.covers(applied) {
            self.upkeep.ask_at = None;
        } else if self.upkeep.ask_at.is_none_or(|at| at <= self.shared.now) {
            self.upkeep.ask_at = Some(self.shared.now.after(self.shared.options.forward_repeat_us));
            self.ask_leader(Repair::NeedsEntry(applied));
            return true;
        }
        false
    }
}
