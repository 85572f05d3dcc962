//! The rules for whole servers. docs/internals/server-simulation.md says where each is stated. A
//! run of real processes checks those that its clients can judge.

/// Declares the enum `Rule`, with the list of its variants and their names.
macro_rules! rules {
    ($($variant:ident = $name:literal,)*) => {
        /// A property that must hold in every run.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Rule { $(#[doc = concat!("The rule `", $name, "`.")] $variant,)* }

        impl Rule {
            /// All rules.
            pub const ALL: &[Rule] = &[$(Rule::$variant),*];

            /// The rule's name in failures, tables and planted faults.
            pub fn name(self) -> &'static str {
                match self { $(Rule::$variant => $name,)* }
            }
        }
    };
}

rules! {
    Linearizability = "linearizability",
    RevisionsFollowRealTime = "revisions-follow-real-time",
    OneChangePerRevision = "one-change-per-revision",
    ValidResponses = "valid-responses",
    MembersConverge = "members-converge",
    ReadSeesWrites = "read-sees-writes",
    RefusedMeansNotExecuted = "refused-means-not-executed",
    VisibleRevisionNeverFalls = "visible-revision-never-falls",
    WatchOrdered = "watch-ordered",
    WatchReliable = "watch-reliable",
    WatchCreated = "watch-created",
    CacheEqualsState = "cache-equals-state",
    LeaseNotEarly = "lease-not-early",
    LockExclusive = "lock-exclusive",
    ExecutedAtMostOnce = "executed-at-most-once",
    Permissions = "permissions",
    SessionOrder = "session-order",
    EventBeforeResponse = "event-before-response",
    ZxidNeverFalls = "zxid-never-falls",
    SyncSeesAll = "sync-sees-all",
    SessionNotEarly = "session-not-early",
    OneSystemServes = "one-system-serves",
    MoveKeepsTree = "move-keeps-tree",
    ServingMemberListed = "serving-member-listed",
    PrefixUsage = "prefix-usage",
    HolderIsFound = "holder-is-found",
    AuditLineIsJson = "audit-line-is-json",
    EndingLoggedOnce = "ending-logged-once",
    ReadReplica = "read-replica",
    Budgets = "budgets",
    LargeResponses = "large-responses",
    HealthyMemberRuns = "healthy-member-runs",
    MemberRuns = "member-runs",
    MemberStops = "member-stops",
    UnfitMemberStops = "unfit-member-stops",
    RefusalPersists = "refusal-persists",
    AdviceWorks = "advice-works",
    DeclarationHolds = "declaration-holds",
    MemberKept = "member-kept",
    QuorumKept = "quorum-kept",
    CommittedDataKept = "committed-data-kept",
    ReadMatchesLeader = "read-matches-leader",
    DeclarationNeedsQuorum = "declaration-needs-quorum",
    RecoveryKeepsWrites = "recovery-keeps-writes",
    HistoryKept = "history-kept",
    OneCluster = "one-cluster",
    NumbersNeverRepeat = "numbers-never-repeat",
    PointIsStable = "point-is-stable",
    RestoreEqualsHistory = "restore-equals-history",
    RestoreIsComplete = "restore-is-complete",
    RestoreNotAfterTarget = "restore-not-after-target",
    RestoreNotBeforeTarget = "restore-not-before-target",
    RestoreNeverGuesses = "restore-never-guesses",
    ListingIsHonest = "listing-is-honest",
    StatusIsHonest = "status-is-honest",
    TimelinesAreApart = "timelines-are-apart",
    RestorableOrAlert = "restorable-or-alert",
    NoGapBelowTheCap = "no-gap-below-the-cap",
    CleanStopUploads = "clean-stop-uploads",
    OneHolderAfterRecovery = "one-holder-after-recovery",
    LeaderMoves = "leader-moves",
    LeaderStays = "leader-stays",
    TransferFailsNothing = "transfer-fails-nothing",
    ServiceResumes = "service-resumes",
    WaitingEnds = "waiting-ends",
    AnyPathServes = "any-path-serves",
    NoWorseThanPlainRaft = "no-worse-than-plain-raft",
    ClientsLeave = "clients-leave",
    StalledLeaderReplaced = "stalled-leader-replaced",
    RenewedLeaseLives = "renewed-lease-lives",
    SessionsSurviveOverload = "sessions-survive-overload",
    AbandonedLeaseExpires = "abandoned-lease-expires",
    TransferUndone = "transfer-undone",
    NoBusyLoop = "no-busy-loop",
    Assertion = "assertion",
}

impl Rule {
    /// The rules of leader placement.
    pub const PLACEMENT: [Rule; 3] =
        [Rule::LeaderMoves, Rule::LeaderStays, Rule::TransferFailsNothing];

    /// Returns the rule with this name.
    pub fn from_name(name: &str) -> Option<Rule> {
        Rule::ALL.iter().copied().find(|rule| rule.name() == name)
    }
}
