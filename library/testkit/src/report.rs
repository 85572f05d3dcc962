//! The results of a run: statistics if it passes, and otherwise the violated rule.

use std::fmt::{Debug, Display};

use tenure_raft::NodeId;

/// Statistics of one or more runs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The number of proposals that returned an output.
    pub outputs: u64,
    /// The number of successful linearizable reads.
    pub reads: u64,
    /// The number of process crashes, not counting power losses.
    pub crashes: u64,
    /// The number of times that a machine lost power.
    pub power_losses: u64,
    /// The number of crashes at random moments inside a database's methods.
    pub database_crashes: u64,
    /// The number of network partitions.
    pub partitions: u64,
    /// The number of times that a process was paused.
    pub pauses: u64,
    /// The number of times that a clock changed its rate or jumped.
    pub clock_changes: u64,
    /// The number of times that a disk stalled.
    pub disk_stalls: u64,
    /// The number of injected I/O errors.
    pub disk_errors: u64,
    /// The number of times that a member's disks were filled.
    pub full_disks: u64,
    /// The number of disks that were corrupted or lost.
    pub damaged_disks: u64,
    /// The number of membership changes that a leader accepted.
    pub membership_changes: u64,
    /// The number of snapshots that followers received and installed.
    pub snapshots_installed: u64,
    /// The number of times that a command was proposed again with the same session or key.
    pub retries: u64,
    /// The number of commands that were refused, because their session or key belongs to another.
    pub mismatches: u64,
    /// The number of times that a member restarted from a checkpoint of several files. A state
    /// machine without incremental snapshots has such checkpoints only for its idempotency keys.
    pub incremental_restarts: u64,
    /// The number of installed snapshots that consisted of several files at their sender.
    pub incremental_snapshots: u64,
    /// The number of restarts that switched a member back to an earlier version of this library.
    pub library_rollbacks: u64,
    /// The number of restarts that switched a member from the old release to the new release.
    pub upgrades: u64,
    /// The number of restarts that switched a member from the new release back to the old release.
    pub rollbacks: u64,
}

impl Report {
    pub(crate) fn add(&mut self, other: &Report) {
        self.outputs += other.outputs;
        self.reads += other.reads;
        self.crashes += other.crashes;
        self.power_losses += other.power_losses;
        self.partitions += other.partitions;
        self.pauses += other.pauses;
        self.clock_changes += other.clock_changes;
        self.disk_stalls += other.disk_stalls;
        self.disk_errors += other.disk_errors;
        self.full_disks += other.full_disks;
        self.damaged_disks += other.damaged_disks;
        self.membership_changes += other.membership_changes;
        self.snapshots_installed += other.snapshots_installed;
        self.retries += other.retries;
        self.mismatches += other.mismatches;
        self.incremental_restarts += other.incremental_restarts;
        self.incremental_snapshots += other.incremental_snapshots;
        self.library_rollbacks += other.library_rollbacks;
        self.upgrades += other.upgrades;
        self.rollbacks += other.rollbacks;
    }
}

/// A correctness failure that a simulation run has found. Each field `entry` describes a log entry
/// by its index and command, and each field `diff` is a unified diff of two values.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Violation {
    /// A member's state or output differs from that of a fault-free instance of the state machine
    /// that has applied the same entries.
    #[error(
        "replicas disagree after {entry}, so `apply` is not deterministic (the order of a hash \
         table? a clock? randomness?) or a snapshot or a receipt has lost something\n{diff}"
    )]
    Diverged {
        /// The entry after which the difference was found.
        entry: String,
        /// The diff from the expected state or output to the member's.
        diff: String,
    },
    /// `load` does not restore the state that `save` was called on.
    #[error("`save` and `load` do not restore the state after {entry}\n{diff}")]
    Snapshot {
        /// The last entry that was applied before the snapshot.
        entry: String,
        /// The diff from the saved state to the loaded state, or the error of `save` or `load`.
        diff: String,
    },
    /// A crash leaves a database whose data and receipts do not belong together.
    #[error(
        "after a crash, the database's data does not match its receipts, so commands would be \
         applied twice or lost: `write` and `load` must be atomic\n{diff}"
    )]
    NotAtomic {
        /// The diff from the state that the receipts stand for to that of the reopened database,
        /// or a description of the receipts.
        diff: String,
    },
    /// A database breaks another rule of its trait.
    #[error("the database breaks its contract: {rule}\n{diff}")]
    Contract {
        /// The broken rule.
        rule: &'static str,
        /// The diff from the expected value to the database's, or an error message.
        diff: String,
    },
    /// A view of a database does not save the state in which it was opened.
    #[error("a view that was opened before {entry} does not save the state of that time\n{diff}")]
    NotIsolated {
        /// The entry that was committed while the view was open.
        entry: String,
        /// The diff from the expected state to the loaded state, or an error message.
        diff: String,
    },
    /// An [invariant](crate::Simulation::invariant) does not hold.
    #[error("the invariant {name:?} does not hold after {entry}\n{diff}")]
    Invariant {
        /// The name of the invariant.
        name: &'static str,
        /// The entry that broke the invariant.
        entry: String,
        /// The diff between the states before and after the entry that broke the invariant.
        diff: String,
    },
    /// A timer of the state machine is still expired at the end of the run, so the leader would
    /// propose the timer's command forever.
    #[error("the timer does not advance: `next_timer` is still in the past after {entry}")]
    Timer {
        /// The last committed entry.
        entry: String,
    },
    /// The [two releases](crate::Simulation::upgrade_to) cannot run side by side.
    #[error("the upgrade is not safe: {0}")]
    Upgrade(String),
    /// A second run with the same seed, one second later, ended in a different state.
    #[error(
        "the same seed gave a different state one second later: does the state machine read a \
         clock?\n{diff}"
    )]
    NotRepeatable {
        /// The diff from the final state of the first run to the final state of the second run.
        diff: String,
    },
    /// A response contradicts the log or the real-time order of the requests.
    #[error("the history is not linearizable: {0}")]
    NotLinearizable(String),
    /// A session or an idempotency key has failed to tell a retry from a new command.
    #[error("a command is not applied exactly once: {0}")]
    Retry(String),
    /// A member panicked, had to stop or failed to start, or a command could not be encoded or
    /// decoded.
    #[error("{0}")]
    Stopped(String),
    /// The cluster did not recover after the faults.
    #[error("the cluster makes no progress without faults")]
    Stuck,
}

/// Returns a function that reports an error as the failure of the member `id`.
pub(crate) fn stopped<E: Display>(id: NodeId) -> impl Fn(E) -> Violation {
    move |error| Violation::Stopped(format!("member {} fails: {error}", id.as_u64()))
}

/// Returns a unified diff of the `Debug` output of two named values.
pub(crate) fn diff(
    (first_name, first): (&str, &dyn Debug),
    (second_name, second): (&str, &dyn Debug),
) -> String {
    let first = format!("{first:#?}\n");
    let second = format!("{second:#?}\n");
    similar::TextDiff::from_lines(&first, &second)
        .unified_diff()
        .header(first_name, second_name)
        .to_string()
}
