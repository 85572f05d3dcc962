//! What a member asks its environment to do, and the answers.
//!
//! There are two workers with a disk each (see [`LogWorker`](crate::LogWorker) and
//! [`CheckpointWorker`](crate::CheckpointWorker)); each does its jobs in order and answers each. This crate does not
//! know whether they run on threads or in simulated time.

use tenure_raft::{
    ClusterTime, Entry, EntryId, Event, HardState, Index, NodeId, Snapshot, SnapshotChunk, WriteToken,
};
use tenure_store::{Garbage, Rejection, Response, Store};

use crate::apply::ApplyJob;
use crate::member_changes::ChangeRefusal;
use crate::message::PeerMessage;

/// Identifies a client's request at the member that took it. The caller counts the requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// Something to do.
#[derive(Clone, Debug)]
pub enum Job {
    /// Send a message. It may be lost; it must not block.
    Send {
        /// The receiving member.
        to: NodeId,
        /// The message.
        message: PeerMessage,
    },
    /// For the worker of the log.
    Log(LogJob),
    /// For the worker of the checkpoints.
    Checkpoint(CheckpointJob),
    /// For the worker that executes long commands. There is one such job at a time.
    Apply(ApplyJob),
    /// To be freed in the background: it takes a while.
    Discard(Garbage),
    /// A request is answered.
    Reply {
        /// The request.
        request: RequestId,
        /// The answer.
        reply: Reply,
    },
    /// Something happened that logs and metrics may show.
    Event(Event),
    /// The history was compacted. Watches may still need what was removed. And etcd computes a hash of what a compaction
    /// finds. That takes long and is not part of the state; it can be computed from this.
    Compacted {
        /// The state before.
        before: tenure_store::Snapshot,
        /// The compact revision.
        revision: i64,
        /// The entry was in the log when this member started, which may have executed it before.
        is_recovered: bool,
    },
}

/// Work on the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogJob {
    /// Write and sync.
    Write {
        /// The term and vote, if they changed.
        hard_state: Option<HardState>,
        /// Entries that follow each other.
        entries: Vec<Entry>,
        /// The token to report when the write is durable.
        token: WriteToken,
    },
    /// Read entries for a follower that is far behind.
    Read {
        /// The follower.
        to: NodeId,
        /// The first index.
        first: Index,
        /// The last index wanted.
        last: Index,
        /// Stop after this many bytes, but read one entry at least.
        max_bytes: usize,
    },
    /// Entries up to here are no longer needed.
    Compact {
        /// The last of them.
        through: EntryId,
    },
    /// A snapshot took the place of the whole log.
    Reset {
        /// Its last entry.
        start: EntryId,
    },
    /// Give up space that is not needed for the next segment: others need it.
    GiveUpSpares,
}

/// What the log's worker has done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogDone {
    /// Everything up to this write is durable.
    Written(WriteToken),
    /// Entries that were asked for; none if they are gone.
    Read {
        /// The follower.
        to: NodeId,
        /// The entries.
        entries: Vec<Entry>,
    },
    /// The log was compacted.
    Compacted,
    /// The spare space was given up.
    GaveUpSpares,
    /// Sent without a request, when it changes: whether the disk has no space for the next segment.
    Room {
        /// Whether space is lacking.
        is_lacking: bool,
    },
    /// The log begins after this entry now.
    Reset {
        /// The entry.
        start: EntryId,
    },
}

/// Work on checkpoints.
#[derive(Clone, Debug)]
pub enum CheckpointJob {
    /// Write the state to disk.
    Take {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The state at that index.
        state: Box<tenure_store::Snapshot>,
        /// Checkpoints that are being sent to followers, and are to be kept.
        sent: Vec<EntryId>,
    },
    /// Read a chunk of a checkpoint for a follower.
    Load {
        /// The follower.
        to: NodeId,
        /// The checkpoint.
        last_included: EntryId,
        /// Files that hold nothing above this index are left out.
        above: Index,
        /// Where the chunk begins in the remaining files, in bytes.
        offset: u64,
        /// The maximum length.
        max_bytes: usize,
    },
    /// Store a chunk of a checkpoint that arrives.
    Store {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The chunk; offset 0 begins a new checkpoint.
        chunk: SnapshotChunk,
    },
    /// The checkpoint, or the part that this member lacked, has arrived completely: check it, make it durable, read its
    /// state.
    Install {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The state that it builds on, unless it is complete by itself.
        state: Box<Store>,
    },
    /// Reserve space for the next checkpoint.
    Reserve {
        /// How much.
        bytes: u64,
    },
}

/// What the checkpoints' worker has done.
#[derive(Clone, Debug)]
pub enum CheckpointDone {
    /// The checkpoint is durable.
    Taken {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The revision at the end of its first file. Later checkpoints contain only changes above it, unless they are
        /// written completely.
        base_revision: i64,
        /// How many files it has; those before the last are shared with earlier checkpoints.
        segments: usize,
        /// The length of the file that was written for it.
        written_bytes: u64,
    },
    /// There was no space for the checkpoint; none of its files is left.
    NotTaken {
        /// Its last entry.
        last_included: EntryId,
        /// The operation, and the system's error.
        why: String,
    },
    /// A chunk for a follower.
    Loaded {
        /// The follower.
        to: NodeId,
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The chunk.
        chunk: SnapshotChunk,
    },
    /// The requested checkpoint is gone, or cannot be read now.
    Unavailable {
        /// The follower.
        to: NodeId,
        /// The checkpoint.
        last_included: EntryId,
        /// Why it can no longer be read, if that is so: the next checkpoint will be written completely.
        unreadable: Option<String>,
    },
    /// A chunk is stored.
    Stored {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// There was no space for the chunk, or for the checkpoint made of all chunks; none of them is left.
    NotKept {
        /// The checkpoint.
        last_included: EntryId,
        /// The operation, and the system's error.
        why: String,
    },
    /// The checkpoint is durable, and this is its state.
    Installed {
        /// The checkpoint.
        last_included: EntryId,
        /// The state.
        store: Box<Store>,
    },
    /// The received checkpoint is damaged.
    Damaged {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// The received part builds on our own checkpoint, which has too many parts already or cannot be read.
    CannotFollow {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// The disk reserves this much space for the next checkpoint; less than requested, if there was no more.
    Reserved {
        /// How much.
        bytes: u64,
    },
}

/// The answer to a request, of the type that belongs to it.
#[derive(Clone, Debug)]
pub enum Reply {
    /// To [`Replica::write`](crate::Replica::write).
    Write(Result<Written, Failure>),
    /// To [`Replica::read`](crate::Replica::read).
    Read(Result<ReadPoint, Failure>),
    /// To [`Replica::keep_alive`](crate::Replica::keep_alive).
    KeepAlive(Result<KeptAlive, Failure>),
    /// To [`Replica::change_members`](crate::Replica::change_members).
    Change(Result<Changed, ChangeFailure>),
}

/// A write was executed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Written {
    /// The result. A rejection, too, was decided by all members alike.
    pub result: Result<Response, Rejection>,
    /// The store's revision after it.
    pub revision: i64,
    /// This member's term.
    pub raft_term: u64,
}

/// Where a linearizable read may be done.
#[derive(Clone, Debug)]
pub struct ReadPoint {
    /// A state that includes everything that was written before the read was requested.
    pub state: tenure_store::Snapshot,
    /// The time of the cluster's clock, as this member knows it.
    pub time: ClusterTime,
    /// This member's term.
    pub raft_term: u64,
}

/// A lease was renewed, or does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeptAlive {
    /// How long it lasts from now on, in seconds; 0 if the lease does not exist.
    pub ttl_s: i64,
    /// The store's revision at that moment.
    pub revision: i64,
    /// This member's term.
    pub raft_term: u64,
}

/// The members are as requested, and this member has applied the change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Changed {
    /// This member's term.
    pub raft_term: u64,
}

/// Why the members were not changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeFailure {
    /// The members stay as they were.
    Refused(ChangeRefusal),
    /// The request was not answered.
    Failed(Failure),
}

impl From<Failure> for ChangeFailure {
    fn from(failure: Failure) -> ChangeFailure {
        ChangeFailure::Failed(failure)
    }
}

/// Why a request was not answered. "Certainly not done" and "not known" are never mixed: clients repeat a write that
/// was certainly not done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Certainly not done: there was no leader.
    NoLeader,
    /// Certainly not done: the leader that had it was replaced before it was committed.
    LeaderChanged,
    /// Certainly not done: there were too many pending requests.
    TooManyRequests,
    /// Certainly not done: it was too large.
    TooLarge,
    /// Certainly not done: too few members have room for it on their disks.
    NoSpace,
    /// Certainly not done: the leader is of another version, and cannot execute it.
    Unsupported,
    /// It is not known whether it was done, or will be.
    TimedOut,
    /// It is not known: the leader that had it is gone.
    TimedOutLeaderFailed,
}

impl Failure {
    /// Whether the request has certainly had no effect, and never will.
    pub fn is_certainly_not_done(self) -> bool {
        match self {
            Failure::NoLeader
            | Failure::LeaderChanged
            | Failure::TooManyRequests
            | Failure::TooLarge
            | Failure::NoSpace
            | Failure::Unsupported => true,
            Failure::TimedOut | Failure::TimedOutLeaderFailed => false,
        }
    }
}
