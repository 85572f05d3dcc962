//! The rules that the tester checks.

/// A rule that a run can violate. [`Rule::statement`] has the definitions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rule {
    /// The first property of the paper's figure 3.
    ElectionSafety,
    /// The second property of figure 3.
    LeaderAppendOnly,
    /// The third property of figure 3.
    LogMatching,
    /// The fourth property of figure 3.
    LeaderCompleteness,
    /// The fifth property of figure 3.
    StateMachineSafety,
    /// The guarantee for clients (paper §8).
    Linearizability,
    /// The rule of figure 2 for `votedFor`.
    OneVotePerTerm,
    /// The rule of figure 2 for becoming the leader.
    MajorityVote,
    /// The rule of figure 2 for `currentTerm`.
    MonotonicTerm,
    /// The rule of figure 2 for `commitIndex`.
    MonotonicCommit,
    /// The leader's first condition for committing (paper §5.3).
    MajorityCommit,
    /// The leader's second condition for committing (paper §5.4.2).
    CurrentTermCommit,
    /// The meaning of `matchIndex` in figure 2.
    MatchIndex,
    /// The meaning of `lastApplied` in figure 2.
    ReplicaConsistency,
    /// The voter's comparison of logs (paper §5.4.1).
    ElectionRestriction,
    /// The persistent state of figure 2.
    Durability,
    /// The rule of figure 2 for a response with a newer term.
    NewerTerm,
    /// The rule of figure 2 for starting an election.
    ElectionTimer,
    /// The remedy for split votes (paper §5.2).
    RandomizedTimeout,
    /// The meaning of a membership change (paper §6).
    Membership,
    /// Progress after the repair of all faults.
    Liveness,
    /// The bound on the length of the log (paper §7).
    LogCompaction,
    /// The bound on elections in a healthy cluster.
    Stability,
    /// The bound on messages in a healthy cluster.
    Traffic,
    /// The format of a node's output.
    Protocol,
    /// The failure of a node's process.
    Exit,
    /// The limit on the real time of a step.
    Hang,
    /// The limits on a node's output.
    Flood,
    /// The reproducibility of a run.
    Determinism,
}

impl Rule {
    /// The guarantees of Raft: the properties of figure 3, and linearizability.
    pub const GUARANTEES: [Rule; 6] = [
        Rule::ElectionSafety,
        Rule::LeaderAppendOnly,
        Rule::LogMatching,
        Rule::LeaderCompleteness,
        Rule::StateMachineSafety,
        Rule::Linearizability,
    ];

    /// The rules of figure 2, from which the guarantees follow. A bug violates them sooner and
    /// more often than it violates a guarantee.
    pub const INVARIANTS: [Rule; 14] = [
        Rule::OneVotePerTerm,
        Rule::MajorityVote,
        Rule::MonotonicTerm,
        Rule::MonotonicCommit,
        Rule::MajorityCommit,
        Rule::CurrentTermCommit,
        Rule::MatchIndex,
        Rule::ReplicaConsistency,
        Rule::ElectionRestriction,
        Rule::Durability,
        Rule::NewerTerm,
        Rule::ElectionTimer,
        Rule::RandomizedTimeout,
        Rule::Membership,
    ];

    /// The rules about progress, and its cost.
    pub const PROGRESS: [Rule; 4] =
        [Rule::Liveness, Rule::LogCompaction, Rule::Stability, Rule::Traffic];

    /// Returns the rule's name, such as `Election Safety`.
    pub fn name(self) -> &'static str {
        self.texts().0
    }

    /// Returns the rule's definition in a sentence, with its source.
    pub fn statement(self) -> &'static str {
        self.texts().1
    }

    #[expect(clippy::too_many_lines, reason = "a table")]
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Rule::ElectionSafety => {
                ("Election Safety", "No term has two leaders (figure 3, §5.2).")
            }
            Rule::LeaderAppendOnly => {
                ("Leader Append-Only", "A leader's log only grows (figure 3, §5.3).")
            }
            Rule::LogMatching => (
                "Log Matching",
                "An index and a term identify an entry, and all entries before it (figure \
                 3, §5.3).",
            ),
            Rule::LeaderCompleteness => (
                "Leader Completeness",
                "A leader has every entry that was committed in an earlier term (figure 3, §5.4).",
            ),
            Rule::StateMachineSafety => (
                "State Machine Safety",
                "All nodes commit and apply the same entry at each index (figure 3, §5.4.3).",
            ),
            Rule::Linearizability => (
                "Linearizability",
                "Each request takes effect once, at one instant before its response (§8).",
            ),
            Rule::OneVotePerTerm => (
                "One Vote per Term",
                "A node votes for at most one candidate in a term (figure 2, §5.2).",
            ),
            Rule::MajorityVote => (
                "Majority Vote",
                "A leader has the votes of a majority of the nodes in its term (figure 2, §5.2).",
            ),
            Rule::MonotonicTerm => {
                ("Monotonic Term", "A running node's currentTerm never decreases (figure 2).")
            }
            Rule::MonotonicCommit => {
                ("Monotonic Commit", "A running node's commitIndex never decreases (figure 2).")
            }
            Rule::MajorityCommit => (
                "Majority Commit",
                "A committed entry is on a majority of the nodes, and stays there (figure \
                 2, §5.3).",
            ),
            Rule::CurrentTermCommit => (
                "Current-Term Commit",
                "A leader counts replicas only for entries of its own term (figure 8, §5.4.2).",
            ),
            Rule::MatchIndex => (
                "Match Index",
                "A follower's log equals the leader's up to its matchIndex (figure 2, §5.3).",
            ),
            Rule::ReplicaConsistency => (
                "Replica Consistency",
                "A state machine is the result of exactly the entries up to lastApplied (§2, §7).",
            ),
            Rule::ElectionRestriction => (
                "Election Restriction",
                "A node votes only for a candidate whose log is as up-to-date as its own (§5.4.1).",
            ),
            Rule::Durability => (
                "Durability",
                "Terms, votes and entries are on disk before anybody relies on them (figure 2).",
            ),
            Rule::NewerTerm => (
                "Newer Term",
                "A node adopts a newer term from a reply, as it does from a request, and has no \
                 vote in it yet (figure 2).",
            ),
            Rule::ElectionTimer => (
                "Election Timer",
                "Only the current leader, a granted vote or a new term postpones an \
                 election (§5.2).",
            ),
            Rule::RandomizedTimeout => (
                "Randomized Timeout",
                "A node draws a new random timeout for each election (§5.2).",
            ),
            Rule::Membership => (
                "Membership",
                "The log determines the configuration, which changes exactly as requested (§6).",
            ),
            Rule::Liveness => (
                "Liveness",
                "A connected majority elects a leader, keeps it, and serves requests (§5.6).",
            ),
            Rule::LogCompaction => (
                "Log Compaction",
                "A node takes a snapshot when its log has snapshot_entries applied entries (§7).",
            ),
            Rule::Stability => (
                "Stability",
                "Without faults, heartbeats arrive before the shortest election timeout (§5.6).",
            ),
            Rule::Traffic => (
                "Traffic",
                "Without faults, a leader sends only new entries and periodic heartbeats (§5.3).",
            ),
            Rule::Protocol => (
                "Protocol",
                "For each input, stdout gets messages in JSON, and then one idle with the node's \
                 state. All other output belongs on stderr.",
            ),
            Rule::Exit => ("Exit", "A node runs until its stdin is closed."),
            Rule::Hang => {
                ("Hang", "A node ends its output for each input with idle, and flushes stdout.")
            }
            Rule::Flood => ("Flood", "A node sends a bounded number of messages, of bounded size."),
            Rule::Determinism => (
                "Determinism",
                "A node's output depends only on its input since init: not on real time, unseeded \
                 random numbers, global variables, threads, files, or the order of a hash map.",
            ),
        }
    }
}

/// The violation of a rule, which ends a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The time of the violation, in milliseconds.
    pub at_ms: u64,
    /// The violated rule.
    pub rule: Rule,
    /// The explanation, in a sentence without a final period. It may quote a node's output.
    pub cause: String,
}

/// A rule that a checker found violated, with the explanation.
pub(crate) type Finding = (Rule, String);
