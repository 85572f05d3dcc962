//! The rules of Raft that can be switched off, and the mistakes and the correct variants that can
//! be switched on.

use tenure_raft_tester::Stage;

macro_rules! switches {
    ($(
        $(#[$doc:meta])* $list:ident {
            $($variant:ident, $name:literal, $stage:ident, $label:literal, $reason:literal;)*
        }
    )*) => {
        /// A deviation from the paper.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Switch {
            $($(#[doc = $label] $variant,)*)*
        }

        impl Switch {
            $($(#[$doc])* pub const $list: &[Switch] = &[$(Switch::$variant,)*];)*

            /// Returns the name in URLs and on the command line.
            pub const fn name(self) -> &'static str {
                match self { $($(Switch::$variant => $name,)*)* }
            }

            /// Returns the first stage of the tester that finds the mistake, or tests the variant.
            pub const fn stage(self) -> Stage {
                match self { $($(Switch::$variant => Stage::$stage,)*)* }
            }

            /// Returns the mistake as an instruction, which labels the switch.
            pub const fn label(self) -> &'static str {
                match self { $($(Switch::$variant => $label,)*)* }
            }

            /// Returns the reason for the rule, with the paper's section.
            pub const fn reason(self) -> &'static str {
                match self { $($(Switch::$variant => $reason,)*)* }
            }
        }
    };
}

switches! {
    /// The mistakes in the paper's safety rules. Each has a recorded counterexample, and a scene.
    BASIC {
        VoteTwice, "vote-twice", Election,
        "Vote for several candidates in a term",
        "Two majorities always share a server. They elect the same leader only if that server \
         votes once (§5.2).";

        ClearVote, "clear-vote", Election,
        "Clear votedFor on each AppendEntries",
        "A vote holds until the term ends. A server that clears it when it follows a leader can \
         vote again in the same term (§5.2).";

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
        "A deposed leader can have a long log of entries that never committed. The term of the \
         last entry counts first (§5.4.1).";

        ObeyStaleLeader, "obey-stale-leader", Replication,
        "Accept AppendEntries from an earlier term",
        "A deposed leader may not know that it is deposed. Its requests would replace the entries \
         of its successor (§5.1).";

        IgnorePrevLogTerm, "ignore-prev-log-term", Replication,
        "Skip the check of prevLogTerm",
        "The consistency check proves that two logs agree before the new entries. An equal length \
         does not (§5.3).";

        TrustHeartbeats, "trust-heartbeats", Replication,
        "Skip the consistency check for heartbeats",
        "A heartbeat is an AppendEntries like any other. Its success tells the leader that the \
         logs match (§5.3).";

        AlwaysTruncate, "always-truncate", Replication,
        "Truncate the log without a conflict",
        "A delayed AppendEntries has fewer entries than the follower has since acknowledged. Only \
         a conflict may delete entries (§5.3).";

        KeepConflicts, "keep-conflicts", Replication,
        "Keep entries that conflict with the leader's",
        "An entry with the leader's index and another term never committed. The follower must \
         replace it (§5.3).";

        CommitUnverified, "commit-unverified", Replication,
        "Follow leaderCommit beyond the last new entry",
        "An AppendEntries vouches only for the log up to its last entry. Later entries may be \
         left from another term (figure 2).";

        CommitOldTerms, "commit-old-terms", Replication,
        "Commit entries of earlier terms by counting replicas",
        "A server whose last entry has a later term can still win an election, and replace an \
         older entry that a majority has (§5.4.2, figure 8).";

        MatchOwnLog, "match-own-log", Replication,
        "Set matchIndex to the leader's last index",
        "A reply confirms the entries of its request. The leader's log may have grown since then \
         (§5.3).";

        CountStaleReplies, "count-stale-replies", Replication,
        "Count AppendEntries replies from earlier terms",
        "Between two terms of the same leader, another leader may have replaced the entries that \
         a delayed reply confirms (§5.1).";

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
        "A delayed InstallSnapshot must not discard the entries that the follower has \
         acknowledged since (§7, figure 13).";

        SkipSnapshotData, "skip-snapshot-data", Snapshots,
        "Install a snapshot without loading its data",
        "The entries that a snapshot covers are never applied on this follower, so its state \
         machine must be replaced (§7, figure 13).";

        ReadLocally, "read-locally", KeyValue,
        "Read at the leader without asking a majority",
        "A leader may have been deposed, or may not yet have applied all committed entries (§8).";
    }

    /// The mistakes in timers, traffic, storage and extensions, and the subtler ones in safety.
    ADVANCED {
        SlowHeartbeats, "slow-heartbeats", Election,
        "Send heartbeats more rarely than the shortest timeout",
        "A follower that draws a short timeout then deposes a healthy leader (§5.6).";

        FastHeartbeats, "fast-heartbeats", Election,
        "Send heartbeats every few milliseconds",
        "A few heartbeats in each election timeout are enough (§5.6).";

        ResetOnRefusal, "reset-on-refusal", Election,
        "Reset the election timer when refusing a vote",
        "A candidate that cannot win then keeps the others from trying (figure 2).";

        ResetOnStaleAppend, "reset-on-stale-append", Election,
        "Reset the election timer on AppendEntries of an earlier term",
        "A deposed leader then keeps its followers from electing a leader (figure 2).";

        KeepVoteOnReply, "keep-vote-on-reply", Election,
        "Keep votedFor when a reply has a newer term",
        "The server has not voted in that term, and a candidate may need its vote (figure 2).";

        DrawTimeoutOnce, "draw-timeout-once", Election,
        "Draw the election timeout only at the start",
        "Two servers with similar timeouts then split the vote again and again (§5.2).";

        IgnoreAppendReplyTerm, "ignore-append-reply-term", Election,
        "Ignore a newer term in a reply to AppendEntries",
        "A deposed leader may hear from nobody but its former followers (§5.1).";

        IgnoreVoteReplyTerm, "ignore-vote-reply-term", Election,
        "Ignore a newer term in a reply to RequestVote",
        "A candidate cannot win until it has reached the term of its voters (§5.1).";

        StepDownWithoutTimer, "step-down-without-timer", Election,
        "Step down without starting the election timer",
        "The deposed leader may be the only server that can win the next election (§5.2).";

        SendWholeLog, "send-whole-log", Replication,
        "Send the whole log in each AppendEntries",
        "With nextIndex, the cost of a write does not depend on the length of the log (§5.3).";

        VoteByCommitIndex, "vote-by-commit-index", Replication,
        "Compare a candidate's log with commitIndex",
        "An entry is committed before the followers that have it know that (§5.4.1).";

        VoteNeedsLongerLog, "vote-needs-longer-log", Persistence,
        "Require both the later last term and the longer log",
        "The lengths count only if the last terms are equal. Otherwise two servers may refuse \
         each other forever (§5.4.1).";

        IgnorePreVoteTerm, "ignore-pre-vote-term", Persistence,
        "Ignore the newer term of a refused pre-vote",
        "The only server whose log can win may be in an older term than its voters (thesis §9.6).";

        StoreTermLate, "store-term-late", Persistence,
        "Store a newer term only with the next vote or entry",
        "A server that restarts in an older term follows a leader that it has already rejected \
         (figure 2).";

        SkipSync, "skip-sync", Persistence,
        "Write to disk without fsync",
        "A power failure loses the writes that have not been synced (figure 2).";

        CountUnwrittenEntries, "count-unwritten-entries", Persistence,
        "Count the leader's entries before they are on disk",
        "A leader may send entries while it writes them, but its copy counts only afterwards \
         (thesis §10.2.1).";

        KeepLogBelowSnapshot, "keep-log-below-snapshot", Snapshots,
        "Keep the old entries that an installed snapshot covers",
        "They may conflict with the snapshot. As a leader, the server would send them to a \
         follower that lags (figure 13).";

        MergeSnapshot, "merge-snapshot", Snapshots,
        "Merge an installed snapshot with the entries of the own log",
        "The entries that the snapshot replaces may never have been committed (figure 13).";

        FailOnTruncation, "fail-on-truncation", KeyValue,
        "Report a write as failed when its entry is truncated",
        "Another server may still have the entry, and may commit it as a leader (figure 8).";

        ReuseConfirmation, "reuse-confirmation", KeyValue,
        "Confirm a read only once for each commitIndex",
        "The leader may have been deposed since the previous read (thesis §6.4).";

        ReadCommitsLog, "read-commits-log", KeyValue,
        "Commit the whole log to serve a read",
        "Only a majority commits an entry, whoever waits for it (§5.3).";

        ZeroIsMissing, "zero-is-missing", KeyValue,
        "Take the value 0 for a missing key",
        "A read returns the latest value that was written, whatever it is (§8).";

        LongLease, "long-lease", KeyValue,
        "Hold a lease for the longest election timeout",
        "A successor can be elected after the shortest timeout (thesis §6.4.1).";

        ForgetLease, "forget-lease", KeyValue,
        "Vote at once after a restart, despite leases",
        "The server may have renewed the leader's lease just before it crashed (thesis §6.4.1).";

        SnapshotWithoutSessions, "snapshot-without-sessions", Sessions,
        "Leave the sessions out of a snapshot",
        "A server that starts from the snapshot would execute a repeated request again (thesis \
         §6.3).";

        SkipCheckQuorum, "skip-check-quorum", Availability,
        "Use PreVote without CheckQuorum",
        "A leader that can send but not receive commits nothing, and prevents all elections \
         (thesis §6.2).";
    }

    /// The correct variants, which the tester must accept.
    VARIANTS {
        AsyncWrites, "async-writes", Persistence,
        "Write to disk in the background",
        "A follower's messages wait for its writes, and a leader's do not (thesis §10.2.1).";

        VoteForLeader, "vote-for-leader", Election,
        "Overwrite votedFor with the elected leader",
        "The term has its leader, so the vote no longer matters (§5.2).";

        FlexibleQuorums, "flexible-quorums", Replication,
        "Commit with half of an even number of servers",
        "Each majority of voters still includes a server that has the entry (H. Howard et al., \
         Flexible Paxos).";

        Leases, "leases", KeyValue,
        "Read at a leader that has a lease",
        "Followers do not vote for an election timeout after they hear from the leader (thesis \
         §6.4.1).";

        Sessions, "sessions", Sessions,
        "Detect repeated requests",
        "The state machine remembers each client's latest response (§8).";

        PreVote, "pre-vote", Availability,
        "Use PreVote and CheckQuorum",
        "A server that cannot reach a majority neither leads nor disturbs the others (thesis §9.6 \
         and §6.2).";
    }
}

impl Switch {
    /// Returns the variant in which this mistake is made, and which it switches on too.
    pub(super) fn variant(self) -> Option<Switch> {
        match self {
            Switch::CountUnwrittenEntries => Some(Switch::AsyncWrites),
            Switch::LongLease | Switch::ForgetLease => Some(Switch::Leases),
            Switch::SnapshotWithoutSessions => Some(Switch::Sessions),
            Switch::SkipCheckQuorum | Switch::IgnorePreVoteTerm => Some(Switch::PreVote),
            _ => None,
        }
    }
}
