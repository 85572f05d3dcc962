//! The messages between members: Raft's messages, forwarded requests, and the replica's own
//! reports.

use bytes::Bytes;
use tenure_raft::{ClusterTime, Configuration, EntryId, Envelope, Index, Message, NodeId, Term};

use crate::identity::{Containment, LogMark, LogSample};
use crate::membership::changes::{ChangeResponse, MemberChange};
use crate::placement::types::PlacementMessage;
use crate::request::RequestId;
use crate::settlement::StateReport;
use crate::skip::EntryName;

/// A message between two members.
///
/// A `match` on this type needs a wildcard arm, because one variant is reserved for the Tenure
/// server. The members of other applications never send it.
// With `#[non_exhaustive]`, the compiler would not check that `tenure-peer` encodes every variant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    /// A Raft message.
    Raft(Envelope),
    /// Writes that a follower forwards to the leader.
    Forward(Forward),
    /// Forwarded writes that the leader rejected.
    ForwardRefused(ForwardRefused),
    /// A follower's query whether the leader has received certain forwarded writes.
    ForwardProbe(ForwardProbe),
    /// The leader's response to a `ForwardProbe`: the forwarded writes that it has not received.
    ForwardMissing(ForwardMissing),
    /// A membership change request, for the leader.
    ChangeMembers(ChangeMembers),
    /// The leader's response to a membership change request.
    MembersChanged(MembersChanged),
    /// A report of whether the sender lacks disk space. It is sent when that changes, and
    /// periodically while space is lacking.
    DiskSpace {
        /// Whether the sender's disk is low on space, or its state exceeds the quota.
        is_short: bool,
    },
    /// The leader's periodic broadcast of the last durable log index of each member.
    Acknowledged(Acknowledged),
    /// A follower's question whether the leader has its committed entries, or the response.
    LogMatch(LogMatch),
    /// A follower's report to the leader of its state hash after an entry.
    StateHash {
        /// The index of the last entry that the state includes.
        index: u64,
        /// The hash of the state.
        hash: u64,
    },
    /// A message for comparing the members' states in a migration from etcd.
    #[doc(hidden)]
    Takeover(TakeoverMessage),
    /// A request or response for repairing damaged files, or replacing obsolete files.
    Repair(Repair),
    /// A probe that measures latencies for leader placement, or its reply.
    Placement(PlacementMessage),
    /// A command that postpones timers of the state machine, such as a lease renewal. It is sent to
    /// all voters, and the leader among them appends it.
    ExtendTimers(ExtendTimers),
    /// A voter's response to `ExtendTimers`. A leader responds only after it has appended the
    /// command.
    ExtendTimersReply(ExtendTimersReply),
}

/// A request to all voters, with a command that postpones timers of the state machine, such as a
/// lease renewal: see [`Replica::extend_timers`](crate::Replica::extend_timers).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExtendTimers {
    /// The sender's incarnation number, which counts its starts.
    pub incarnation: u64,
    /// The sender's id for the request.
    pub number: RequestId,
    /// The encoded command, with its header.
    pub command: Bytes,
}

/// The response to [`ExtendTimers`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExtendTimersReply {
    /// The incarnation number (count of starts) of the member that sent the request.
    pub incarnation: u64,
    /// The id of the request, as assigned by the member that sent it.
    pub number: RequestId,
    /// An upper bound on the terms in which the responder has voted, and on the terms of its log
    /// entries.
    pub voted_term: Term,
    /// The last term that the responder has led since its start, or 0.
    pub led_term: Term,
    /// The cluster time of the last entry that the responder has applied.
    pub applied_time: ClusterTime,
    /// A checksum of the voters in the responder's latest configuration.
    pub voters_hash: u32,
    /// The promise of a leader's state machine for the command, in its own encoding.
    pub promise: Option<Bytes>,
    /// A leader's voters. A member whose disk has stalled may have missed their latest change.
    pub voters: Option<Box<Configuration>>,
}

/// A message for comparing the states that the members have imported from etcd in a migration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TakeoverMessage {
    /// A member's report to the leader, with the hashes of the state that it has imported from
    /// etcd. `None` is the response to a `StateQuery` if the member has no such state to compare.
    StateReport(Option<StateReport>),
    /// The leader's request for a `StateReport`, before it sends the member a snapshot.
    StateQuery(StateQuery),
}

/// The leader's request for the hashes of the state that a member has imported from etcd. The
/// leader compares them before it overwrites that state with a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateQuery {
    /// The leader's term.
    pub term: Term,
    /// The last entry that etcd wrote to the log before the migration.
    pub last: EntryId,
    /// The [data hash](crate::takeover::Digest::data_hash) of the state that the cluster chose to
    /// continue with after the migration from etcd, as of the entry `last`.
    pub data_hash: u64,
}

/// A message for repairing a member's damaged files, or replacing its obsolete files. Each request
/// is resent for as long as it is needed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Repair {
    /// A request for damaged data, from
    /// `StateMachine::repair_request`. It is sent to all
    /// other members.
    Request(Bytes),
    /// The response to a request, from
    /// `StateMachine::serve_repair`. Empty if the sender has
    /// none of the data.
    Response(Bytes),
    /// A request to the leader for a snapshot that covers this index, whose entry the sender cannot
    /// apply.
    NeedsSnapshot(Index),
    /// A request to the leader to append an entry after this index, the sender's last applied
    /// index. The sender needs another checkpoint, but already has one at this index, and cannot
    /// take two at the same index.
    NeedsEntry(Index),
    /// A report to all members that the sender [refuses](crate::skip) an entry, or the response of
    /// a member that knows that all do.
    Refusal {
        /// The refused entry.
        entry: EntryName,
        /// Whether all members refuse it.
        is_skipped: bool,
    },
}

/// A message with which a follower matches its log against its leader's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogMatch {
    /// The follower's request.
    Request {
        /// The follower's term.
        term: Term,
        /// The mark of the entries that the follower knows to be committed.
        committed: LogMark,
        /// The samples of the follower's later entries.
        uncommitted: Box<[LogSample]>,
    },
    /// The leader's response.
    Response {
        /// The leader's term.
        term: Term,
        /// Whether the leader's log has the committed entries. It is also `Missing` if the leader
        /// has other entries with the same indexes and terms as the uncommitted ones.
        result: Containment,
    },
}

/// The leader's periodic report to all members of how much of the log each member has acknowledged.
/// A member that later has a shorter log was rolled back to an older copy of its data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledged {
    /// The leader's term.
    pub term: Term,
    /// The last durable log index of each member, as far as the leader knows.
    pub members: Vec<(NodeId, Index)>,
    /// The progress of the continuous backup.
    pub archived: Box<BackupProgress>,
}

/// The progress of a continuous backup. Times are in microseconds since 1970, and 0 if unknown.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct BackupProgress {
    /// The index up to which the backup no longer needs the log's entries.
    pub index: Index,
    /// The name of the backup object that ends at `index`.
    pub object: String,
    /// The time of the newest state that was uploaded.
    pub uploaded_us: u64,
    /// The time of the newest state for which the uploaded snapshot and all later log objects were
    /// verified by reading them back.
    pub verified_us: u64,
    /// The time of the last successful replay of the whole backup.
    pub replayed_us: u64,
}

/// A batch of client writes that a follower forwards to the leader.
///
/// Only the leader *of `term`* may append the writes. Once the sender has applied an entry of a
/// later term, any write that is not applied by then never will be, and can safely be retried.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forward {
    /// The term whose leader may append the writes.
    pub term: Term,
    /// The sender's incarnation number, which counts its starts.
    pub incarnation: u64,
    /// The lowest attempt number that the sender still waits for; each submission of a write to a
    /// leader gets the next number. The leader may forget all lower numbers, and ignores duplicates
    /// of them.
    pub oldest_attempt: u64,
    /// The encoded commands with their headers, ascending by the attempt number in the header.
    pub commands: Vec<Bytes>,
}

/// The response to forwarded writes that the responder has rejected. It will never append these
/// writes under the same attempt numbers in that term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardRefused {
    /// The term whose leader the rejected writes were addressed to.
    pub term: Term,
    /// The incarnation number (count of starts) of the member that forwarded the writes.
    pub incarnation: u64,
    /// The attempt numbers of the rejected writes, from their proposal ids.
    pub attempts: Vec<u64>,
    /// The reason for the rejection.
    pub why: ForwardRefusal,
}

/// The reason why a forwarded write was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ForwardRefusal {
    /// The receiver no longer leads the write's term, or is transferring its leadership.
    NotLeader,
    /// The leader has too many uncommitted entries.
    Overloaded,
    /// The command exceeds the leader's size limit.
    TooLarge,
    /// No quorum of members has disk space for the write.
    NoSpace,
    /// The leader cannot decode the command, or finds it invalid. This happens when the sender runs
    /// a different release.
    Unsupported,
}

/// A follower's query to the leader of a term, to find out which of its forwarded writes were lost.
/// The query is sent through the same queue as the writes, so it cannot overtake them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardProbe {
    /// The term whose leader the forwarded writes were addressed to.
    pub term: Term,
    /// The sender's incarnation number, which counts its starts.
    pub incarnation: u64,
    /// The lowest attempt number that the sender still waits for; each submission of a write to a
    /// leader gets the next number.
    pub oldest_attempt: u64,
    /// The attempt numbers of the forwarded writes to check, ascending.
    pub attempts: Vec<u64>,
}

/// The leader's response to a [`ForwardProbe`], sent only if one of the listed writes has not
/// arrived.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardMissing {
    /// The term whose leader the forwarded writes were addressed to.
    pub term: Term,
    /// The incarnation number (count of starts) of the member that sent the `ForwardProbe`.
    pub incarnation: u64,
    /// The attempt numbers of the forwarded writes that did not arrive, and must be resent.
    pub attempts: Vec<u64>,
}

/// A membership change request that a member forwards to the leader. Any other receiver ignores it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeMembers {
    /// The term whose leader may carry out the change.
    pub term: Term,
    /// The sender's incarnation number, which counts its starts.
    pub incarnation: u64,
    /// The sender's id for the request.
    pub number: RequestId,
    /// The requested change.
    pub change: MemberChange,
    /// Whether to make the change even if the reachable members would not form a quorum afterwards.
    pub force: bool,
    /// The client's credentials, if any, which the leader passes to
    /// `StateMachine::may_change_members`.
    /// Never an empty byte string.
    pub caller: Option<Bytes>,
}

/// The response to a [`ChangeMembers`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MembersChanged {
    /// The term of the leader that responds.
    pub term: Term,
    /// The incarnation number (count of starts) of the member that sent the request.
    pub incarnation: u64,
    /// The id of the request, as assigned by the member that sent it.
    pub number: RequestId,
    /// The result of the change.
    pub response: ChangeResponse,
}

impl PeerMessage {
    /// The approximate size of the message on the wire and in memory, in bytes.
    pub fn size_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 64;
        let body_bytes = match self {
            PeerMessage::Raft(envelope) => match &envelope.message {
                Message::AppendEntries { slice, .. } => slice.size_bytes(),
                Message::InstallSnapshot { chunk, .. } => chunk.data.len(),
                Message::PreVote { .. }
                | Message::PreVoteReply { .. }
                | Message::RequestVote { .. }
                | Message::RequestVoteReply { .. }
                | Message::AppendEntriesReply(_)
                | Message::Heartbeat { .. }
                | Message::HeartbeatReply { .. }
                | Message::CommitNotice { .. }
                | Message::InstallSnapshotReply { .. }
                | Message::NewerTerm
                | Message::TimeoutNow
                | Message::ReadIndex { .. }
                | Message::ReadIndexReply { .. }
                | Message::DurableNotice { .. }
                | Message::ProvisionalReadIndex { .. }
                | Message::TermCheck { .. }
                | Message::TermCheckReply { .. } => 0,
            },
            PeerMessage::Placement(PlacementMessage::BulkProbe { bytes, .. }) => *bytes as usize,
            PeerMessage::Forward(forward) => forward.commands.iter().map(Bytes::len).sum(),
            PeerMessage::ForwardRefused(ForwardRefused { attempts, .. })
            | PeerMessage::ForwardProbe(ForwardProbe { attempts, .. })
            | PeerMessage::ForwardMissing(ForwardMissing { attempts, .. }) => {
                attempts.len() * size_of::<u64>()
            }
            PeerMessage::Acknowledged(Acknowledged { members, .. }) => {
                members.len() * 2 * size_of::<u64>()
            }
            PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
            | PeerMessage::DiskSpace { .. }
            | PeerMessage::Repair(
                Repair::NeedsSnapshot(_) | Repair::NeedsEntry(_) | Repair::Refusal { .. },
            )
            | PeerMessage::Takeover(_)
            | PeerMessage::Placement(_)
            | PeerMessage::LogMatch(_)
            | PeerMessage::StateHash { .. } => 0,
            PeerMessage::ExtendTimers(message) => message.command.len(),
            PeerMessage::ExtendTimersReply(reply) => reply.promise.as_ref().map_or(0, Bytes::len),
            PeerMessage::Repair(Repair::Request(data) | Repair::Response(data)) => data.len(),
        };
        FRAME_BYTES + body_bytes
    }

    /// Whether this is a Raft response to a message from a leader. Such a response shows that its
    /// sender is alive, so the leader must process it before concluding that it has lost its
    /// quorum.
    pub fn is_response(&self) -> bool {
        matches!(self, PeerMessage::Raft(envelope) if envelope.message.is_response_to_leader())
    }

    /// Whether the message is sent through the peer's bulk queue, where it may wait behind large
    /// messages. All other messages use a separate queue for urgent messages.
    pub fn is_bulk(&self) -> bool {
        match self {
            PeerMessage::Raft(envelope) => envelope.message.is_bulk(),
            PeerMessage::Placement(probe) => matches!(probe, PlacementMessage::BulkProbe { .. }),
            // A probe shares the lane of the forwards: if it overtook them, it would find their
            // writes missing.
            PeerMessage::Forward(_) | PeerMessage::ForwardProbe(_) | PeerMessage::Repair(_) => true,
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
            | PeerMessage::DiskSpace { .. }
            | PeerMessage::Acknowledged(_)
            | PeerMessage::Takeover(_)
            | PeerMessage::ExtendTimers(_)
            | PeerMessage::ExtendTimersReply(_)
            | PeerMessage::LogMatch(_)
            | PeerMessage::StateHash { .. } => false,
        }
    }
}
