//! The stages of a test, in the order in which a Raft is usually written.

/// A part of Raft to test. Each stage also has the faults and checks of the required stages
/// before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// Network faults, pauses and early timeouts, without clients (paper §5.2).
    Election,
    /// Writes during the faults, and reads after them (paper §5.3 and §5.4).
    Replication,
    /// Crashes, also between two lines of output.
    Persistence,
    /// Log compaction and InstallSnapshot (paper §7).
    Snapshots,
    /// Reads and compare-and-set during the faults (paper §8).
    KeyValue,
    /// Optional: clients repeat their requests, which must take effect only once (paper §8).
    Sessions,
    /// Optional: a connected majority makes progress while other links are cut, which takes PreVote
    /// and CheckQuorum (thesis §9.6 and §6.2).
    Availability,
    /// Optional: membership changes, learners, leadership transfers, and groups of one or two.
    Membership,
}

impl Stage {
    /// All stages, in order.
    pub const ALL: [Stage; 8] = [
        Stage::Election,
        Stage::Replication,
        Stage::Persistence,
        Stage::Snapshots,
        Stage::KeyValue,
        Stage::Sessions,
        Stage::Availability,
        Stage::Membership,
    ];

    /// Whether a correct Raft may lack what the stage tests.
    pub fn is_optional(self) -> bool {
        self > Stage::KeyValue
    }

    /// Whether this stage has the faults of `other`.
    pub(crate) fn includes(self, other: Stage) -> bool {
        self == other || (self > other && !other.is_optional())
    }

    /// Returns the stage that has this name.
    pub fn named(name: &str) -> Option<Stage> {
        Stage::ALL.into_iter().find(|stage| stage.name() == name)
    }

    /// Returns the stage's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Election => "election",
            Stage::Replication => "replication",
            Stage::Persistence => "persistence",
            Stage::Snapshots => "snapshots",
            Stage::KeyValue => "kv",
            Stage::Sessions => "sessions",
            Stage::Availability => "availability",
            Stage::Membership => "membership",
        }
    }
}
