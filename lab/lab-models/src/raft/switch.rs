//! The rules of Raft that can be switched off, and the mistakes that can be switched on.

use tenure_raft_tester::Stage;

macro_rules! switches {
    ($($variant:ident, $name:literal, $stage:ident, $label:literal, $reason:literal;)*) => {
        /// A deviation from the paper. Each one lets some run violate a guarantee of Raft.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Switch {
            $(#[doc = $label] $variant,)*
        }

        impl Switch {
            /// All switches, in the order of the stages.
            pub const ALL: &[Switch] = &[$(Switch::$variant,)*];

            /// Returns the name in URLs and on the command line.
            pub const fn name(self) -> &'static str {
                match self { $(Switch::$variant => $name,)* }
            }

            /// Returns the first stage of the tester that finds the mistake.
            pub const fn stage(self) -> Stage {
                match self { $(Switch::$variant => Stage::$stage,)* }
            }

            /// Returns the mistake as an instruction, which labels the switch.
            pub const fn label(self) -> &'static str {
                match self { $(Switch::$variant => $label,)* }
            }

            /// Returns the reason for the rule, with the paper's section.
            pub const fn reason(self) -> &'static str {
                match self { $(Switch::$variant => $reason,)* }
            }
        }
    };
}

switches! {
    VoteTwice, "vote-twice", Election,
    "Vote for several candidates in a term",
    "Two majorities always share a server. They elect the same leader only if that server votes \
     once (§5.2).";

    ClearVote, "clear-vote", Election,
    "Clear votedFor on each AppendEntries",
    "A vote holds until the term ends. A server that clears it when it follows a leader can vote \
     again in the same term (§5.2).";

    CountDuplicateVotes, "count-duplicate-votes", Election,
    "Count votes instead of voters",
    "The network may deliver a vote twice, so a candidate must remember who has voted (§5.2).";

    CountStaleVotes, "count-stale-votes", Election,
    "Count votes from earlier terms",
    "A delayed vote belongs to an earlier election. Its voter may have chosen someone else in \
     this term (§5.1).";

    HalfIsMajority, "half-is-majority", Election,
    "Take half of the servers for a majority",
    "Two halves of a cluster share no server, so each can decide without the other (§5.2).";

    NeverStepDown, "never-step-down", Election,
    "Keep leading after seeing a newer term",
    "A leader was elected for one term only. When it adopts a newer term, it must become a \
     follower (§5.1).";

    VoteForAnyLog, "vote-for-any-log", Replication,
    "Vote without comparing logs",
    "The election restriction makes a candidate that lacks a committed entry lose, because a \
     majority has that entry (§5.4.1).";

    LongestLogWins, "longest-log-wins", Replication,
    "Compare logs by their length alone",
    "A deposed leader can have a long log of entries that never committed. The term of the last \
     entry counts first (§5.4.1).";

    ObeyStaleLeader, "obey-stale-leader", Replication,
    "Accept AppendEntries from an earlier term",
    "A deposed leader may not know that it is deposed. Its requests would replace the entries of \
     its successor (§5.1).";

    IgnorePrevLogTerm, "ignore-prev-log-term", Replication,
    "Skip the check of prevLogTerm",
    "The consistency check proves that two logs agree before the new entries. An equal length \
     does not (§5.3).";

    TrustHeartbeats, "trust-heartbeats", Replication,
    "Skip the consistency check for heartbeats",
    "A heartbeat is an AppendEntries like any other. Its success tells the leader that the logs \
     match (§5.3).";

    AlwaysTruncate, "always-truncate", Replication,
    "Truncate the log without a conflict",
    "A delayed AppendEntries has fewer entries than the follower has since acknowledged. Only a \
     conflict may delete entries (§5.3).";

    KeepConflicts, "keep-conflicts", Replication,
    "Keep entries that conflict with the leader's",
    "An entry with the leader's index and another term never committed. The follower must replace \
     it (§5.3).";

    CommitUnverified, "commit-unverified", Replication,
    "Follow leaderCommit beyond the last new entry",
    "An AppendEntries vouches only for the log up to its last entry. Later entries may be left \
     from another term (figure 2).";

    CommitOldTerms, "commit-old-terms", Replication,
    "Commit entries of earlier terms by counting replicas",
    "A server whose last entry has a later term can still win an election, and replace an older \
     entry that a majority has (§5.4.2, figure 8).";

    MatchOwnLog, "match-own-log", Replication,
    "Set matchIndex to the leader's last index",
    "A reply confirms the entries of its request. The leader's log may have grown since then \
     (§5.3).";

    CountStaleReplies, "count-stale-replies", Replication,
    "Count AppendEntries replies from earlier terms",
    "Between two terms of the same leader, another leader may have replaced the entries that a \
     delayed reply confirms (§5.1).";

    RespondBeforeCommit, "respond-before-commit", Replication,
    "Respond to a write before it commits",
    "An entry that is not committed may be replaced, although its client was told that it \
     succeeded (§5.3).";

    ForgetTerm, "forget-term", Persistence,
    "Keep currentTerm only in memory",
    "A server that restarts in an earlier term takes part in elections that have already been \
     decided (figure 2).";

    ForgetVote, "forget-vote", Persistence,
    "Keep votedFor only in memory",
    "A server that restarts without its vote can vote again in the same term (figure 2).";

    ForgetLog, "forget-log", Persistence,
    "Keep the log only in memory",
    "A server that restarts without its log is missing from the majority that made an entry \
     committed (figure 2).";

    ReplyBeforePersist, "reply-before-persist", Persistence,
    "Reply before writing to disk",
    "A reply is a promise. A crash between the reply and the write breaks it (figure 2).";

    InstallStaleSnapshot, "install-stale-snapshot", Snapshots,
    "Install a snapshot that is behind the log",
    "A delayed InstallSnapshot must not discard the entries that the follower has acknowledged \
     since (§7, figure 13).";

    SkipSnapshotData, "skip-snapshot-data", Snapshots,
    "Install a snapshot without loading its data",
    "The entries that a snapshot covers are never applied on this follower, so its state machine \
     must be replaced (§7, figure 13).";

    ReadLocally, "read-locally", KeyValue,
    "Read at the leader without asking a majority",
    "A leader may have been deposed, or may not yet have applied all committed entries (§8).";
}
