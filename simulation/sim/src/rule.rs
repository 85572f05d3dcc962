//! The names of the rules that the checkers enforce. Each checker states its own.

use std::fmt;
use std::str::FromStr;

macro_rules! rules {
    ($($variant:ident $name:literal,)*) => {
        /// A rule that must hold in every run.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Rule {
            $(#[doc = concat!("The rule `", $name, "`.")] $variant,)*
        }

        impl Rule {
            /// All rules, in the order in which they are checked.
            pub const ALL: &[Rule] = &[$(Rule::$variant,)*];

            /// The rule's name in reports and on the command line, such as `election-safety`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Rule::$variant => $name,)*
                }
            }
        }
    };
}

rules! {
    ElectionSafety "election-safety",
    OneVotePerTerm "one-vote-per-term",
    ElectedByQuorum "elected-by-quorum",
    LogMatching "log-matching",
    LeaderCompleteness "leader-completeness",
    CommittedEntriesStay "committed-entries-stay",
    EarlyCommitAnnounced "early-commit-announced",
    CommittedOnQuorum "committed-on-quorum",
    Durability "durability",
    WriteBeforeSend "write-before-send",
    SenderIsGenuine "sender-is-genuine",
    MatchIndexIsDurable "match-index-is-durable",
    OnlyVerifiedEntries "only-verified-entries",
    StaleTermIgnored "stale-term-ignored",
    LaterTermAdopted "later-term-adopted",
    TruncateOnlyOnConflict "truncate-only-on-conflict",
    OneChangeAtATime "one-change-at-a-time",
    QuorumsIntersect "quorums-intersect",
    SnapshotConfiguration "snapshot-configuration",
    MemberIdUnique "member-id-unique",
    NewestConfigurationInForce "newest-configuration-in-force",
    LeaderIsVoter "leader-is-voter",
    ChangeWasRequested "change-was-requested",
    QuorumStaysReachable "quorum-stays-reachable",
    NewVoterCaughtUp "new-voter-caught-up",
    ChangeForwardedVerbatim "change-forwarded-verbatim",
    DefiniteFailureIsDefinite "definite-failure-is-definite",
    NoCrossIncarnationReply "no-cross-incarnation-reply",
    NoStaleChange "no-stale-change",
    DoneChangeWasMade "done-change-was-made",
    RefusalIsTrue "refusal-is-true",
    AddressesUnique "addresses-unique",
    ReplicaHoldsNoLog "replica-holds-no-log",
    ReplicaRaisesNoAlarm "replica-raises-no-alarm",
    ReplicasReadInTurn "replicas-read-in-turn",
    LeaderStickiness "leader-stickiness",
    TransferTargetUpToDate "transfer-target-up-to-date",
    ReadFollowsQuorum "read-follows-quorum",
    StaleReplyIgnored "stale-reply-ignored",
    ReadSeesCommitted "read-sees-committed",
    ReadIndexCommitted "read-index-committed",
    ReadIdUnique "read-id-unique",
    Permissions "permissions",
    AcknowledgedWritesPresent "acknowledged-writes-present",
    ExecutedAtMostOnce "executed-at-most-once",
    RetryIsReplayed "retry-is-replayed",
    MismatchRefused "mismatch-refused",
    NewWriteAccepted "new-write-accepted",
    KeySpace "key-space",
    Linearizability "linearizability",
    LockFenced "lock-fenced",
    WatchOrdered "watch-ordered",
    WatchUnique "watch-unique",
    WatchReliable "watch-reliable",
    WatchAtomic "watch-atomic",
    WatchBookmarkable "watch-bookmarkable",
    WatchCreated "watch-created",
    LeaseNotEarly "lease-not-early",
    LockExclusive "lock-exclusive",
    SessionOrder "session-order",
    ZnodeResults "znode-results",
    EventBeforeResponse "event-before-response",
    ZxidNeverFalls "zxid-never-falls",
    SyncSeesAll "sync-sees-all",
    SessionNotEarly "session-not-early",
    ZnodeTransactions "znode-transactions",
    StateMachineSafety "state-machine-safety",
    OnlyCommittedApplied "only-committed-applied",
    NoFalseAlarm "no-false-alarm",
    VisibleRevisionNeverFalls "visible-revision-never-falls",
    EveryRecordHasItsValue "every-record-has-its-value",
    UnsavedValuesAreBounded "unsaved-values-are-bounded",
    ConfigurationEvents "configuration-events",
    BoundedQueues "bounded-queues",
    AcknowledgedIsKept "acknowledged-is-kept",
    QuotaIsAlike "quota-is-alike",
    PutsNeedSpace "puts-need-space",
    QuotaBoundsState "quota-bounds-state",
    PrefixUsage "prefix-usage",
    UnknownPeersChangeNothing "unknown-peers-change-nothing",
    LibraryLevelWaits "library-level-waits",
    Recovery "recovery",
    FullDiskIsBorne "full-disk-is-borne",
    Calm "calm",
    Progress "progress",
    Convergence "convergence",
    ChangeCompletes "change-completes",
    WaitingEnds "waiting-ends",
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error of parsing a name that no [`Rule`] has.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("there is no such rule; `tenure sim --rules` lists them")]
pub struct UnknownRule;

impl FromStr for Rule {
    type Err = UnknownRule;

    fn from_str(name: &str) -> Result<Rule, UnknownRule> {
        Rule::ALL.iter().copied().find(|rule| rule.name() == name).ok_or(UnknownRule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_parsed_to_its_rule() {
        for &rule in Rule::ALL {
            assert_eq!(rule.name().parse(), Ok(rule));
        }
        assert_eq!("safety".parse::<Rule>(), Err(UnknownRule));
    }
}
