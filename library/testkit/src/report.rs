//! What a run reports: how much has happened, or which rule was broken.

use std::fmt::Debug;

/// Statistics of one or more runs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Report {
    /// Proposals that returned an output.
    pub outputs: u64,
    /// Linearizable reads.
    pub reads: u64,
    /// Processes that crashed.
    pub crashes: u64,
    /// Machines that lost power.
    pub power_losses: u64,
    /// Network partitions.
    pub partitions: u64,
    /// Members that were added or removed.
    pub membership_changes: u64,
    /// Snapshots that a follower received and installed.
    pub snapshots_installed: u64,
    /// Commands of a session that were proposed again.
    pub retries: u64,
    /// Members that were restarted with the new release.
    pub upgrades: u64,
    /// Members that were restarted with the old release after the new one.
    pub rollbacks: u64,
}

impl Report {
    pub(crate) fn add(&mut self, other: &Report) {
        self.outputs += other.outputs;
        self.reads += other.reads;
        self.crashes += other.crashes;
        self.power_losses += other.power_losses;
        self.partitions += other.partitions;
        self.membership_changes += other.membership_changes;
        self.snapshots_installed += other.snapshots_installed;
        self.retries += other.retries;
        self.upgrades += other.upgrades;
        self.rollbacks += other.rollbacks;
    }
}

/// A rule that a run has broken. An `entry` gives its index and its command; a `diff` is a unified
/// diff of two values.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Violation {
    /// Two machines have different states or outputs after the same entries.
    #[error(
        "replicas disagree after {entry}, so `apply` is not deterministic (the order of a hash table? a clock? randomness?) or a snapshot \
         has lost something\n{diff}"
    )]
    Diverged {
        /// The last entry.
        entry: String,
        /// From the reference to the member.
        diff: String,
    },
    /// `load` does not restore what `save` was called on.
    #[error("`save` and `load` do not restore the state after {entry}\n{diff}")]
    Snapshot {
        /// The last entry.
        entry: String,
        /// From the saved state to the loaded one, or the error.
        diff: String,
    },
    /// An [invariant](crate::Simulation::invariant) does not hold.
    #[error("the invariant {name:?} does not hold after {entry}\n{diff}")]
    Invariant {
        /// Its name.
        name: &'static str,
        /// The entry that has broken it.
        entry: String,
        /// What that entry has changed.
        diff: String,
    },
    /// A timer stays expired, so the leader would propose its command forever.
    #[error("the timer does not advance: `next_timer` is still in the past after {entry}")]
    Timer {
        /// The last entry.
        entry: String,
    },
    /// The [two releases](crate::Simulation::upgrade_to) cannot run side by side.
    #[error("the upgrade is not safe: {0}")]
    Upgrade(String),
    /// A second run with the same seed, one second later, ended in a different state.
    #[error(
        "the same seed gave a different state one second later: does the state machine read a clock?\n{diff}"
    )]
    NotRepeatable {
        /// From the last state of the first run to that of the second.
        diff: String,
    },
    /// A response contradicts the log or the order in real time.
    #[error("the history is not linearizable: {0}")]
    NotLinearizable(String),
    /// A member has panicked, had to stop or did not start, or a command cannot be encoded.
    #[error("{0}")]
    Stopped(String),
    /// The cluster did not recover after the faults.
    #[error("the cluster makes no progress without faults")]
    Stuck,
}

/// A unified diff of two named values.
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
