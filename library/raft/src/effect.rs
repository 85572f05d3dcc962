//! Effects: the outputs of the core, which the caller executes.
//!
//! After every input the caller drains [`Node::poll_effect`](crate::Node::poll_effect) and executes
//! the effects. The required order of disk writes and messages is encoded in the effects: a message
//! that must wait for a write is part of the effect that requests the write.

use std::fmt;

use crate::persistence::write::write_entries;
use crate::snapshot::metadata::Above;
use crate::{
    Configuration, Entry, EntryId, Envelope, Index, NodeId, ReadId, Snapshot, SnapshotChunk, Term,
    Write,
};

/// An action that the caller must perform for the node, or an event that it may record.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Make the write durable, then send [`Write::then_send`], then call
    /// [`Node::on_persisted`](crate::Node::on_persisted) with [`Write::token`]. Writes must
    /// complete in order; queued writes may be [merged](Write::merge).
    Persist(Write),
    /// Send the message now. It does not depend on any unfinished write.
    Send(Envelope),
    /// Apply the entries in order, then call [`Node::on_applied`](crate::Node::on_applied). They
    /// are committed, and durable on this server.
    Apply(Vec<Entry>),
    /// A linearizable read is confirmed. Serve it once `index` is applied.
    ReadReady {
        /// The id returned by [`Node::read_index`](crate::Node::read_index).
        read: ReadId,
        /// The read index: the state machine must have applied this index before it serves the
        /// read.
        index: Index,
    },
    /// A linearizable read could not be confirmed. It is safe to retry.
    ReadFailed {
        /// The id returned by [`Node::read_index`](crate::Node::read_index).
        read: ReadId,
    },
    /// Read log entries that are no longer in memory from disk, and call
    /// [`Node::on_entries_loaded`](crate::Node::on_entries_loaded).
    LoadEntries {
        /// The follower that needs the entries.
        to: NodeId,
        /// The index of the first entry to read.
        first: Index,
        /// The index of the last entry to read, inclusive.
        last: Index,
        /// The maximum total size of the entries, in bytes. Read at least one entry, even if it is
        /// larger.
        max_bytes: usize,
    },
    /// Read a chunk of a snapshot and call
    /// [`Node::on_snapshot_chunk_loaded`](crate::Node::on_snapshot_chunk_loaded), or, if the
    /// snapshot no longer exists,
    /// [`Node::on_snapshot_unavailable`](crate::Node::on_snapshot_unavailable). Until then the node
    /// requests no other disk read for this follower.
    LoadSnapshotChunk {
        /// The follower that needs the chunk.
        to: NodeId,
        /// The snapshot's last entry, which identifies the snapshot.
        last_included: EntryId,
        /// The index of the follower's own snapshot: only the changes after it need to be sent.
        /// Zero requests a full snapshot. A caller that always sends full snapshots can ignore this
        /// field, on both the leader and the follower.
        above: Index,
        /// The byte offset of the chunk in the data to be sent.
        offset: u64,
        /// The maximum length of the chunk, in bytes.
        max_bytes: usize,
    },
    /// Store a received snapshot chunk, and call
    /// [`Node::on_snapshot_chunk_stored`](crate::Node::on_snapshot_chunk_stored), once per chunk
    /// and in order. Offset 0 begins a new transfer: the chunks of an earlier transfer can then be
    /// discarded.
    StoreSnapshotChunk {
        /// The metadata of the snapshot to which the chunk belongs.
        snapshot: Box<Snapshot>,
        /// The chunk to store.
        chunk: SnapshotChunk,
    },
    /// Install the snapshot whose chunks are all stored: make it durable, replace the state and the
    /// whole log with it, then call
    /// [`Node::on_snapshot_installed`](crate::Node::on_snapshot_installed). The node emits no
    /// entries to apply in the meantime.
    InstallSnapshot(Box<Snapshot>),
    /// A notification for logs, metrics and diagrams. The caller may ignore it.
    Event(Event),
}

/// The reason why a leader stepped down.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum StepDownReason {
    /// The leader received a message with a higher term.
    HigherTerm,
    /// No quorum has responded for an election timeout.
    LostQuorum,
    /// A write, or a read of the log, has been pending on the leader's disk for longer than the
    /// disk stall timeout.
    DiskStalled,
    /// The caller has found that the leader's entries do not reach a quorum: see
    /// [`Node::step_down_for`](crate::Node::step_down_for).
    ReplicationStalled,
    /// The leader is no longer a voter after a committed membership change.
    Removed,
}

/// A notification for logs and metrics. The protocol does not depend on how the caller handles it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// This server became a follower, or learned who its leader is.
    BecameFollower {
        /// The current term.
        term: Term,
        /// The leader of the term, or `None` if it is not known yet.
        leader_id: Option<NodeId>,
    },
    /// This server started a pre-vote.
    BecamePreCandidate {
        /// The term in which this server will campaign if it wins the pre-vote.
        proposed_term: Term,
    },
    /// This server started an election.
    BecameCandidate {
        /// The term of the election.
        term: Term,
    },
    /// This server won the election.
    BecameLeader {
        /// The term that this server now leads.
        term: Term,
        /// The last entry of the log at the time of the election.
        last: EntryId,
    },
    /// This server stopped being the leader.
    SteppedDown {
        /// The term that this server led.
        term: Term,
        /// The reason for stepping down.
        reason: StepDownReason,
    },
    /// This server granted its vote to a candidate.
    VoteGranted {
        /// The term of the vote.
        term: Term,
        /// The server that received the vote.
        candidate: NodeId,
    },
    /// This server refused a vote or a pre-vote.
    VoteRefused {
        /// The server that requested the vote.
        candidate: NodeId,
        /// The reason for the refusal.
        why: VoteRefusal,
    },
    /// This server rejected an append, because its log lacks the entry that precedes the new ones.
    AppendRejected {
        /// The missing entry.
        prev: EntryId,
    },
    /// Uncommitted entries were truncated, because they conflict with the leader's log.
    Truncated {
        /// The first index that was truncated.
        first: Index,
        /// The last entry that remained after the truncation.
        last: EntryId,
    },
    /// The commit index advanced.
    CommitAdvanced {
        /// The last committed entry.
        commit: EntryId,
    },
    /// The active configuration changed: a configuration entry was appended or truncated, or a
    /// snapshot was installed.
    ConfigurationChanged {
        /// The active configuration.
        configuration: Box<Configuration>,
    },
    /// A snapshot replaced the log.
    SnapshotInstalled {
        /// The last entry that the snapshot covers.
        last_included: EntryId,
    },
    /// A received snapshot was corrupt or could not be stored. The leader will send it again.
    SnapshotDamaged {
        /// The last entry that the snapshot covers.
        last_included: EntryId,
        /// The leader that sent the snapshot.
        leader: NodeId,
    },
    /// A leadership transfer has started.
    TransferStarted {
        /// The server that is to become leader.
        target: NodeId,
    },
    /// A leadership transfer was aborted, because it did not complete in time.
    TransferAborted {
        /// The server that was to become leader.
        target: NodeId,
    },
}

/// The reason why a vote or a pre-vote was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum VoteRefusal {
    /// This server is the leader, or received a message from the leader less than an election
    /// timeout ago (thesis §4.2.3).
    LeaderAlive,
    /// This server has voted for another candidate in this term (paper §5.2), or already knows the
    /// term's leader.
    AlreadyVoted,
    /// The candidate's log is less up to date than this server's (paper §5.4.1).
    LogBehind,
    /// The term proposed in a pre-vote is not higher than this server's term.
    TermBehind,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Effect::Persist(write) => write!(f, "Persist {write}"),
            Effect::Send(envelope) => write!(f, "Send {envelope}"),
            Effect::Apply(entries) => {
                write!(f, "Apply")?;
                write_entries(f, entries)
            }
            Effect::ReadReady { read, index } => write!(f, "ReadReady r{} at {index}", read.0),
            Effect::ReadFailed { read } => write!(f, "ReadFailed r{}", read.0),
            Effect::LoadEntries { to, first, last, .. } => {
                write!(f, "LoadEntries {first}..={last} for {to}")
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, .. } => {
                write!(f, "LoadSnapshotChunk {last_included}{} at {offset} for {to}", Above(*above))
            }
            Effect::StoreSnapshotChunk { snapshot, chunk } => {
                write!(f, "StoreSnapshotChunk {}{chunk}", snapshot.last_included)
            }
            Effect::InstallSnapshot(snapshot) => {
                let Snapshot { last_included, time: _, configuration } = &**snapshot;
                write!(f, "InstallSnapshot {last_included} {configuration}")
            }
            Effect::Event(event) => write!(f, "{event}"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::BecameFollower { term, leader_id: Some(leader) } => {
                write!(f, "follows {leader} in term {term}")
            }
            Event::BecameFollower { term, leader_id: None } => write!(f, "follower in term {term}"),
            Event::BecamePreCandidate { proposed_term } => {
                write!(f, "pre-candidate for term {proposed_term}")
            }
            Event::BecameCandidate { term } => write!(f, "candidate in term {term}"),
            Event::BecameLeader { term, last } => write!(f, "leader of term {term}, last {last}"),
            Event::SteppedDown { term, reason } => {
                let why = match reason {
                    StepDownReason::HigherTerm => "a higher term",
                    StepDownReason::LostQuorum => "no quorum answers",
                    StepDownReason::DiskStalled => "its disk stalls",
                    StepDownReason::ReplicationStalled => "its entries reach no quorum",
                    StepDownReason::Removed => "it has no vote any more",
                };
                write!(f, "steps down in term {term}: {why}")
            }
            Event::VoteGranted { term, candidate } => {
                write!(f, "votes for {candidate} in term {term}")
            }
            Event::VoteRefused { candidate, why } => {
                let why = match why {
                    VoteRefusal::LeaderAlive => "a leader was heard recently",
                    VoteRefusal::AlreadyVoted => "the vote is given",
                    VoteRefusal::LogBehind => "its log is behind",
                    VoteRefusal::TermBehind => "its term is behind",
                };
                write!(f, "refuses {candidate}: {why}")
            }
            Event::AppendRejected { prev } => write!(f, "lacks {prev}"),
            Event::Truncated { first, last } => write!(f, "cuts off from {first}, last {last}"),
            Event::CommitAdvanced { commit } => write!(f, "commit {commit}"),
            Event::ConfigurationChanged { configuration } => write!(f, "goes by {configuration}"),
            Event::SnapshotInstalled { last_included } => {
                write!(f, "snapshot {last_included} installed")
            }
            Event::SnapshotDamaged { last_included, leader } => {
                write!(f, "snapshot {last_included} of {leader} is damaged")
            }
            Event::TransferStarted { target } => write!(f, "hands over to {target}"),
            Event::TransferAborted { target } => write!(f, "{target} did not take over"),
        }
    }
}
