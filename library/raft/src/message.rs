//! The messages that servers exchange.
//!
//! Every message is sent in an [`Envelope`] that carries the sender's current term (paper §5.1).
//! Unlike in the paper, Heartbeat is a separate message, and replies are enums. PreVote, ReadIndex
//! and TimeoutNow come from the thesis. The last four messages are for
//! [early commit](crate::Node::set_early_commit).

use std::fmt;

use crate::snapshot::metadata::Above;
use crate::{ClusterTime, EntryId, Index, LogSlice, NodeId, Snapshot, SnapshotChunk, Term};

/// A message with its sender and receiver, and the sender's term.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Envelope {
    /// The server that sent the message.
    pub from: NodeId,
    /// The server to which the message is addressed.
    pub to: NodeId,
    /// The sender's current term. This also holds for a PreVote, whose proposed term is in the
    /// message body.
    pub term: Term,
    /// The message body.
    pub message: Message,
}

/// The sequence number of a leader's heartbeat round within its term, used to confirm reads. A
/// response to round `r` proves that the responder still followed this leader after round `r`
/// began.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Round(pub u64);

/// The id of a linearizable read. Ids count up from a random value chosen at startup, so in
/// practice a server never reuses one, even after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ReadId(pub u64);

/// A Raft message: a request, a reply or a notification.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Message {
    /// A request for a pre-vote: asks whether the receiver would grant its vote, before the sender
    /// raises its term (thesis §9.6).
    PreVote {
        /// The term in which the sender would campaign.
        proposed_term: Term,
        /// The last entry of the sender's log.
        last: EntryId,
    },
    /// The response to PreVote. Its envelope carries the voter's term, so the pre-candidate can
    /// learn of a newer term from a refusal.
    PreVoteReply {
        /// The term that the PreVote proposed.
        proposed_term: Term,
        /// Whether the voter would vote for the pre-candidate.
        granted: bool,
    },
    /// A candidate's request for a vote (paper §5.2).
    RequestVote {
        /// The last entry of the candidate's log.
        last: EntryId,
        /// Whether the leader requested this election to transfer its leadership (thesis §3.10). If
        /// so, voters do not refuse it because of recent messages from the leader.
        leadership_transfer: bool,
    },
    /// The response to RequestVote.
    RequestVoteReply {
        /// Whether the vote was granted.
        granted: bool,
    },
    /// A leader's request to append entries to a follower's log (paper §5.3).
    AppendEntries {
        /// The entries to append, and the id of the entry that precedes them.
        slice: LogSlice,
        /// The leader's commit index.
        leader_commit: Index,
    },
    /// The response to AppendEntries.
    AppendEntriesReply(AppendReply),
    /// A leader's heartbeat. It maintains leadership and confirms reads, and is not
    /// [bulk](Message::is_bulk), so large appends do not delay it.
    Heartbeat {
        /// The leader's commit index, capped at the receiver's match index.
        commit_index: Index,
        /// The sequence number of the leader's latest heartbeat round. The response echoes it, so
        /// that the leader knows which reads the response confirms.
        round: Round,
        /// The leader's current cluster time.
        time: ClusterTime,
    },
    /// The response to a heartbeat.
    HeartbeatReply {
        /// The round number copied from the heartbeat, which tells the leader which reads this
        /// response confirms.
        round: Round,
        /// The last index that is durable on the follower, if it knows of entries that the leader
        /// has [announced](crate::Node::set_early_commit) and that it has not committed.
        durable_index: Option<Index>,
    },
    /// A notification of the commit index, sent when there are no entries to carry it. It is never
    /// acknowledged: if it is lost, the next append or heartbeat carries the index.
    CommitNotice {
        /// The leader's commit index, capped at the receiver's match index.
        commit_index: Index,
    },
    /// A chunk of a snapshot that the leader sends to a follower (paper §7).
    InstallSnapshot {
        /// The snapshot's metadata.
        snapshot: Box<Snapshot>,
        /// The chunk of snapshot data. An empty chunk that is not the last one only asks how much
        /// of the snapshot the receiver has.
        chunk: SnapshotChunk,
    },
    /// The response to InstallSnapshot.
    InstallSnapshotReply {
        /// The snapshot's last entry, which identifies the snapshot.
        last_included: EntryId,
        /// The progress of the transfer.
        reply: SnapshotReply,
    },
    /// The reply to a vote request, append, heartbeat or snapshot from an older term: the paper's
    /// "reply false if term < currentTerm". Only the term in its envelope has an effect.
    ///
    /// This is a separate message because its receiver may by now be a candidate or the leader in
    /// the newer term, and would mistake an ordinary reply for one to a current request.
    NewerTerm,
    /// A leader's request that the receiver start an election immediately, to transfer leadership
    /// (thesis §3.10).
    TimeoutNow,
    /// A follower's request for a read index from the leader (thesis §6.4).
    ReadIndex {
        /// The follower's id for the read, which the response echoes.
        read: ReadId,
    },
    /// The response to ReadIndex.
    ReadIndexReply {
        /// The id from the ReadIndex request.
        read: ReadId,
        /// The read index, or `None` if the read was not confirmed: the responder is not the
        /// leader, or has too many pending reads.
        index: Option<Index>,
    },
    /// A notification of how much of the leader's log the sender has on disk, for [early
    /// commit](crate::Node::set_early_commit). The leader's own notice also limits how far
    /// followers may commit without it.
    DurableNotice {
        /// The index up to which the sender's log is durable, and matches the leader's.
        index: Index,
    },
    /// The leader's immediate response to ReadIndex, before it has confirmed its leadership. The
    /// follower may confirm the read itself, or wait for the `ReadIndexReply`.
    ProvisionalReadIndex {
        /// The id from the ReadIndex request.
        read: ReadId,
        /// The read index, which may not be committed yet.
        index: Index,
    },
    /// A follower's query whether another follower is still in its term, to confirm a read.
    TermCheck {
        /// The sender's id for the read, which the response echoes.
        read: ReadId,
    },
    /// The response to `TermCheck`. Only a server that follows the leader of that term responds.
    TermCheckReply {
        /// The id from the request.
        read: ReadId,
    },
}

/// A follower's response to AppendEntries.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AppendReply {
    /// The follower's log durably matches the leader's up to `match_index`.
    Accepted {
        /// The last index that this append verified (not the follower's last index).
        match_index: Index,
    },
    /// The follower rejected the append, because its log lacks the preceding entry.
    Rejected {
        /// The `prev` of the rejected append: the entry that the follower lacks.
        prev: EntryId,
        /// The follower's last entry that could match the leader's log: its index and term are both
        /// at most those of `prev`. The hint lets the leader skip a whole term per reply (paper
        /// §5.3).
        hint: EntryId,
    },
}

/// The progress of a snapshot transfer at the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum SnapshotReply {
    /// The receiver has stored all data before `next_offset`.
    Received {
        /// The number of bytes stored, which is the offset of the next chunk to store.
        next_offset: u64,
        /// The index of the receiver's own snapshot, so that only the changes after it need to be
        /// sent. Zero requests a full snapshot.
        above: Index,
    },
    /// The receiver could not use a chunk: an earlier chunk is missing, or the chunk is part of an
    /// incremental snapshot that starts at the wrong log index. The leader should resume at
    /// `next_offset`.
    Missing {
        /// The byte offset of the first missing chunk.
        next_offset: u64,
        /// The index of the receiver's own snapshot, so that only the changes after it need to be
        /// sent. Zero requests a full snapshot.
        above: Index,
    },
    /// The receiver has installed the snapshot, or does not need it. Its log durably matches the
    /// leader's up to `match_index`.
    Installed {
        /// The receiver's new match index: at least the snapshot's last index.
        match_index: Index,
    },
}

impl Message {
    /// Whether the receiver may respond to this message. Replies and notices never get a response,
    /// so two servers cannot exchange messages endlessly.
    pub fn is_request(&self) -> bool {
        match self {
            Message::PreVote { .. }
            | Message::RequestVote { .. }
            | Message::AppendEntries { .. }
            | Message::Heartbeat { .. }
            | Message::InstallSnapshot { .. }
            | Message::TimeoutNow
            | Message::ReadIndex { .. }
            | Message::TermCheck { .. } => true,
            Message::CommitNotice { .. }
            | Message::NewerTerm
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { .. }
            | Message::AppendEntriesReply(_)
            | Message::HeartbeatReply { .. }
            | Message::InstallSnapshotReply { .. }
            | Message::ReadIndexReply { .. }
            | Message::DurableNotice { .. }
            | Message::ProvisionalReadIndex { .. }
            | Message::TermCheckReply { .. } => false,
        }
    }

    /// Whether this message is a follower's response to its leader, which shows the leader that the
    /// follower is alive.
    pub fn is_response_to_leader(&self) -> bool {
        matches!(
            self,
            Message::AppendEntriesReply(_)
                | Message::HeartbeatReply { .. }
                | Message::InstallSnapshotReply { .. }
        )
    }

    /// Whether only the leader of the envelope's term can have sent this message.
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

    /// Whether this message exists only for [early commit](crate::Node::set_early_commit). Raft
    /// works even if all such messages are lost.
    pub fn is_for_early_commit(&self) -> bool {
        matches!(
            self,
            Message::DurableNotice { .. }
                | Message::ProvisionalReadIndex { .. }
                | Message::TermCheck { .. }
                | Message::TermCheckReply { .. }
        )
    }

    /// Whether this message belongs in the transport's bulk queue, in order with large appends and
    /// snapshot chunks. All other messages should use a separate queue, so that bulk data does not
    /// delay them.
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
            Message::HeartbeatReply { round, durable_index } => {
                write!(f, "HeartbeatReply round {}", round.0)?;
                durable_index.map_or(Ok(()), |index| write!(f, " durable {index}"))
            }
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
            Message::DurableNotice { index } => write!(f, "DurableNotice {index}"),
            Message::ProvisionalReadIndex { read, index } => {
                write!(f, "ProvisionalReadIndex r{} at {index}", read.0)
            }
            Message::TermCheck { read } => write!(f, "TermCheck r{}", read.0),
            Message::TermCheckReply { read } => write!(f, "TermCheckReply r{}", read.0),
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
