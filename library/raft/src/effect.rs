//! What the core asks its caller to do, as plain values.
//!
//! After every input the caller drains [`Node::poll_effect`](crate::Node::poll_effect) and executes
//! the effects. The required order of disk writes and messages is data: messages that may be sent
//! only after a write are part of the effect that asks for the write.

use std::fmt;

use crate::persistence::write::write_entries;
use crate::snapshot::metadata::Above;
use crate::{
    Configuration, Entry, EntryId, Envelope, Index, NodeId, ReadId, Snapshot, SnapshotChunk, Term,
    Write,
};

/// Something for the caller to do.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Write durably, then send [`Write::then_send`], then call
    /// [`Node::on_persisted`](crate::Node::on_persisted) with [`Write::token`]. Writes must
    /// complete in order; waiting writes may be [merged](Write::merge).
    Persist(Write),
    /// Send now: the message does not depend on any unfinished write.
    Send(Envelope),
    /// These entries are committed and durable here: apply them in order, then call
    /// [`Node::on_applied`](crate::Node::on_applied).
    Apply(Vec<Entry>),
    /// The read may be served once `index` is applied.
    ReadReady {
        /// The id returned by [`Node::read_index`](crate::Node::read_index).
        read: ReadId,
        /// The index the state must have reached.
        index: Index,
    },
    /// The read was not confirmed; it has no effect, so it can be retried.
    ReadFailed {
        /// The id returned by [`Node::read_index`](crate::Node::read_index).
        read: ReadId,
    },
    /// Read entries that are no longer in memory, and call
    /// [`Node::on_entries_loaded`](crate::Node::on_entries_loaded).
    LoadEntries {
        /// The follower they are for.
        to: NodeId,
        /// The first index.
        first: Index,
        /// The last index wanted.
        last: Index,
        /// Stop after this many bytes, but load one entry at least.
        max_bytes: usize,
    },
    /// Read a chunk of a snapshot and call
    /// [`Node::on_snapshot_chunk_loaded`](crate::Node::on_snapshot_chunk_loaded), or, if the
    /// snapshot is gone, [`Node::on_snapshot_unavailable`](crate::Node::on_snapshot_unavailable).
    /// Until then nothing more is requested for this follower.
    LoadSnapshotChunk {
        /// The follower it is for.
        to: NodeId,
        /// The snapshot.
        last_included: EntryId,
        /// Send only the changes after this index. A caller that always sends complete snapshots
        /// can ignore it, both here and at the receiver.
        above: Index,
        /// Where the chunk begins in that part, in bytes.
        offset: u64,
        /// The maximum length.
        max_bytes: usize,
    },
    /// Store a chunk that arrived, and call
    /// [`Node::on_snapshot_chunk_stored`](crate::Node::on_snapshot_chunk_stored), for each in
    /// order. Offset 0 begins a new transfer: chunks of an earlier one can be discarded.
    StoreSnapshotChunk {
        /// The snapshot.
        snapshot: Box<Snapshot>,
        /// The chunk.
        chunk: SnapshotChunk,
    },
    /// The snapshot is complete: make it durable, let it replace the state and the whole log, then
    /// call [`Node::on_snapshot_installed`](crate::Node::on_snapshot_installed). No entry is
    /// applied meanwhile.
    InstallSnapshot(Box<Snapshot>),
    /// Something happened that logs, metrics and diagrams may show.
    Event(Event),
}

/// Why a leader stepped down.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum StepDownReason {
    /// A message had a higher term.
    HigherTerm,
    /// No quorum has responded for an election timeout.
    LostQuorum,
    /// The leader's own disk has not finished a write for too long.
    DiskStalled,
    /// It is no longer a voter after a committed membership change.
    Removed,
}

/// A notification for logs and metrics. Not needed to run the protocol.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// Follows `leader_id`, or no leader yet, in this term.
    BecameFollower {
        /// The term.
        term: Term,
        /// The leader.
        leader_id: Option<NodeId>,
    },
    /// Started a pre-vote.
    BecamePreCandidate {
        /// The term it would campaign in.
        proposed_term: Term,
    },
    /// Started an election.
    BecameCandidate {
        /// The term it campaigns in.
        term: Term,
    },
    /// Won the election.
    BecameLeader {
        /// The term.
        term: Term,
        /// The last entry of its log at that moment.
        last: EntryId,
    },
    /// No longer leads.
    SteppedDown {
        /// The term it led.
        term: Term,
        /// The reason.
        reason: StepDownReason,
    },
    /// Granted its vote of this term.
    VoteGranted {
        /// The term.
        term: Term,
        /// The candidate.
        candidate: NodeId,
    },
    /// Refused a vote or a pre-vote.
    VoteRefused {
        /// The candidate.
        candidate: NodeId,
        /// The reason.
        why: VoteRefusal,
    },
    /// An append was rejected, because the log does not contain the entry before it.
    AppendRejected {
        /// The missing entry.
        prev: EntryId,
    },
    /// Uncommitted entries were replaced by the leader's.
    Truncated {
        /// The first index that was truncated.
        first: Index,
        /// The last entry before the truncation.
        last: EntryId,
    },
    /// The commit index advanced.
    CommitAdvanced {
        /// The last committed entry.
        commit: EntryId,
    },
    /// Another configuration took effect: it was appended, or came with a snapshot, or a later one
    /// was truncated.
    ConfigurationChanged {
        /// The active configuration.
        configuration: Box<Configuration>,
    },
    /// A snapshot replaced the log.
    SnapshotInstalled {
        /// The last entry that it replaces.
        last_included: EntryId,
    },
    /// The received snapshot is corrupt, because of a disk or the network. It will be sent again.
    SnapshotDamaged {
        /// The last entry that it should have replaced.
        last_included: EntryId,
        /// The sender.
        leader: NodeId,
    },
    /// A leadership transfer has started.
    TransferStarted {
        /// The target.
        target: NodeId,
    },
    /// The target did not take over in time.
    TransferAborted {
        /// The target.
        target: NodeId,
    },
}

/// Why a vote was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum VoteRefusal {
    /// A message from a leader arrived less than an election timeout ago (thesis §4.2.3).
    LeaderAlive,
    /// The vote of this term has already been granted (paper §5.2).
    AlreadyVoted,
    /// The candidate's log is less up to date (paper §5.4.1).
    LogBehind,
    /// The proposed term is not newer than ours.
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
