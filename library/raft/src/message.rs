//! The messages between servers: one variant for each kind, with only its own fields.
//!
//! Every message is sent in an [`Envelope`] that names the sender's current term (paper §5.1).
//! Unlike in the paper, Heartbeat is a message of its own, replies are enums, PreVote, ReadIndex
//! and TimeoutNow come from the dissertation.

use std::fmt;

use crate::snapshot::metadata::Above;
use crate::{ClusterTime, EntryId, Index, LogSlice, NodeId, Snapshot, SnapshotChunk, Term};

/// A message with its sender and receiver, and the sender's term.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's current term. In a PreVote too: the proposed term is in the body.
    pub term: Term,
    /// The content.
    pub message: Message,
}

/// Numbers a leader's rounds of heartbeats within its term. A response to round `r` proves that the
/// sender still followed this leader after round `r` began.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Round(pub u64);

/// Identifies a linearizable read. Never reused by a server, not even after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ReadId(pub u64);

/// The kinds of messages.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Message {
    /// "Would you vote for me?", before the term is raised (thesis §9.6).
    PreVote {
        /// The term the sender would campaign in.
        proposed_term: Term,
        /// Its last entry.
        last: EntryId,
    },
    /// The reply to PreVote. Its envelope contains the voter's term, so a refusal also tells the
    /// sender about a newer term.
    PreVoteReply {
        /// The term that was proposed.
        proposed_term: Term,
        /// Whether the voter would vote for the sender.
        granted: bool,
    },
    /// RequestVote (paper §5.2).
    RequestVote {
        /// The candidate's last entry.
        last: EntryId,
        /// Set when the leader itself asked for this election (thesis §3.10): voters then ignore
        /// that they heard from a leader recently.
        leadership_transfer: bool,
    },
    /// The response to RequestVote.
    RequestVoteReply {
        /// Whether the vote was granted.
        granted: bool,
    },
    /// AppendEntries (paper §5.3).
    AppendEntries {
        /// The entries and the one before them.
        slice: LogSlice,
        /// The leader's commit index.
        leader_commit: Index,
    },
    /// The response to AppendEntries.
    AppendEntriesReply(AppendReply),
    /// "I am the leader", sent in a lane that large appends do not delay.
    Heartbeat {
        /// The highest committed index up to which the receiver is known to agree with the leader's
        /// log.
        commit_index: Index,
        /// The leader's latest round.
        round: Round,
        /// The cluster's clock at the leader.
        time: ClusterTime,
    },
    /// The response to a heartbeat.
    HeartbeatReply {
        /// The round of the heartbeat.
        round: Round,
    },
    /// Carries the commit index when there are no entries to send it with. Never acknowledged: it
    /// may be lost, because the next append or heartbeat contains the same.
    CommitNotice {
        /// As in a heartbeat: no further than the receiver is known to agree with the leader's log.
        commit_index: Index,
    },
    /// A chunk of a snapshot (paper §7).
    InstallSnapshot {
        /// Describes the snapshot.
        snapshot: Box<Snapshot>,
        /// The chunk. Without any data (and not the last) it is a probe for the receiver's offset.
        chunk: SnapshotChunk,
    },
    /// The response to InstallSnapshot.
    InstallSnapshotReply {
        /// The snapshot.
        last_included: EntryId,
        /// The progress of the transfer.
        reply: SnapshotReply,
    },
    /// The reply to a vote request, an append, a heartbeat or a snapshot of an older term: the
    /// paper's "reply false if term < currentTerm". Only the term of its envelope has an effect.
    /// Its receiver may be campaigning in that term by now, or leading it, and would count any
    /// other reply as one to a current request.
    NewerTerm,
    /// "Campaign now": leadership is being transferred (thesis §3.10).
    TimeoutNow,
    /// A follower asks for the read index (thesis §6.4).
    ReadIndex {
        /// The follower's read.
        read: ReadId,
    },
    /// The response to ReadIndex.
    ReadIndexReply {
        /// The follower's read.
        read: ReadId,
        /// The index, or none when the receiver does not lead.
        index: Option<Index>,
    },
}

/// The two replies to AppendEntries.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AppendReply {
    /// The follower's log durably matches the leader's up to `match_index`.
    Accepted {
        /// The last index that this append verified (not the follower's last index).
        match_index: Index,
    },
    /// The follower lacks `prev`.
    Rejected {
        /// The entry that it lacks.
        prev: EntryId,
        /// The last entry of the follower that could agree with the leader's log: at or before
        /// `prev`, in index and in term. One reply skips a whole term (paper §5.3).
        hint: EntryId,
    },
}

/// The progress of a snapshot transfer at the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum SnapshotReply {
    /// All data before `next_offset` is stored.
    Received {
        /// In bytes.
        next_offset: u64,
        /// The transfer contains only the changes after this index.
        above: Index,
    },
    /// A chunk does not follow the previous ones: the next one should begin at `next_offset`.
    Missing {
        /// In bytes.
        next_offset: u64,
        /// The transfer contains only the changes after this index.
        above: Index,
    },
    /// The receiver's log durably matches the leader's up to `match_index`.
    Installed {
        /// At least the snapshot's last index.
        match_index: Index,
    },
}

impl Message {
    /// Whether a server may reply to this. Replies and notices never get a reply, so two servers
    /// cannot exchange messages endlessly.
    pub fn is_request(&self) -> bool {
        match self {
            Message::PreVote { .. }
            | Message::RequestVote { .. }
            | Message::AppendEntries { .. }
            | Message::Heartbeat { .. }
            | Message::InstallSnapshot { .. }
            | Message::TimeoutNow
            | Message::ReadIndex { .. } => true,
            Message::CommitNotice { .. }
            | Message::NewerTerm
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { .. }
            | Message::AppendEntriesReply(_)
            | Message::HeartbeatReply { .. }
            | Message::InstallSnapshotReply { .. }
            | Message::ReadIndexReply { .. } => false,
        }
    }

    /// Whether a follower sends this to its leader as a reply, which shows that the follower is
    /// alive.
    pub fn is_response_to_leader(&self) -> bool {
        matches!(
            self,
            Message::AppendEntriesReply(_)
                | Message::HeartbeatReply { .. }
                | Message::InstallSnapshotReply { .. }
        )
    }

    /// Whether only the leader of the envelope's term can have sent this.
    pub fn is_from_leader(&self) -> bool {
        matches!(
            self,
            Message::AppendEntries { .. }
                | Message::Heartbeat { .. }
                | Message::CommitNotice { .. }
                | Message::InstallSnapshot { .. }
                | Message::TimeoutNow
        )
    }

    /// Whether it may wait behind large appends and snapshots; all other messages have a lane of
    /// their own.
    pub fn is_bulk(&self) -> bool {
        matches!(
            self,
            Message::AppendEntries { .. }
                | Message::CommitNotice { .. }
                | Message::InstallSnapshot { .. }
        )
    }
}

impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{} → {} {}", self.from, self.term, self.to, self.message)
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::PreVote { proposed_term, last } => {
                write!(f, "PreVote for {proposed_term} last {last}")
            }
            Message::PreVoteReply { proposed_term, granted } => {
                write!(f, "PreVoteReply for {proposed_term} {}", verdict(*granted))
            }
            Message::RequestVote { last, leadership_transfer } => {
                let transfer = if *leadership_transfer { " transfer" } else { "" };
                write!(f, "RequestVote last {last}{transfer}")
            }
            Message::RequestVoteReply { granted } => {
                write!(f, "RequestVoteReply {}", verdict(*granted))
            }
            Message::AppendEntries { slice, leader_commit } => {
                write!(f, "AppendEntries {slice} commit {leader_commit}")
            }
            Message::AppendEntriesReply(reply) => write!(f, "AppendEntriesReply {reply}"),
            Message::Heartbeat { commit_index, round, time: _ } => {
                write!(f, "Heartbeat commit {commit_index} round {}", round.0)
            }
            Message::HeartbeatReply { round } => write!(f, "HeartbeatReply round {}", round.0),
            Message::CommitNotice { commit_index } => write!(f, "CommitNotice {commit_index}"),
            Message::InstallSnapshot { snapshot, chunk } => {
                let Snapshot { last_included, time: _, configuration } = &**snapshot;
                write!(f, "InstallSnapshot {last_included} {configuration}{chunk}")
            }
            Message::InstallSnapshotReply { last_included, reply } => {
                write!(f, "InstallSnapshotReply {last_included} {reply}")
            }
            Message::NewerTerm => write!(f, "NewerTerm"),
            Message::TimeoutNow => write!(f, "TimeoutNow"),
            Message::ReadIndex { read } => write!(f, "ReadIndex r{}", read.0),
            Message::ReadIndexReply { read, index: Some(index) } => {
                write!(f, "ReadIndexReply r{} at {index}", read.0)
            }
            Message::ReadIndexReply { read, index: None } => {
                write!(f, "ReadIndexReply r{} refused", read.0)
            }
        }
    }
}

impl fmt::Display for AppendReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AppendReply::Accepted { match_index } => write!(f, "accepted {match_index}"),
            AppendReply::Rejected { prev, hint } => write!(f, "rejected {prev} hint {hint}"),
        }
    }
}

impl fmt::Display for SnapshotReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotReply::Received { next_offset, above } => {
                write!(f, "received{} to {next_offset}", Above(*above))
            }
            SnapshotReply::Missing { next_offset, above } => {
                write!(f, "missing{} from {next_offset}", Above(*above))
            }
            SnapshotReply::Installed { match_index } => write!(f, "installed {match_index}"),
        }
    }
}

fn verdict(granted: bool) -> &'static str {
    if granted { "granted" } else { "refused" }
}
