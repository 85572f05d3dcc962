//! The messages between members: Raft's messages, and what a follower forwards to the leader.

use bytes::Bytes;
use tenure_raft::{ClusterTime, EntryId, Envelope, Index, Message, NodeId, Term};

use crate::membership::changes::{ChangeResponse, MemberChange};
use crate::request::RequestId;
use crate::settlement::StateReport;

/// A message between two members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    /// A Raft message.
    Raft(Envelope),
    /// Writes for the leader.
    Forward(Forward),
    /// Forwarded writes that the leader rejected.
    ForwardRefused(ForwardRefused),
    /// Asks whether the leader has received certain writes.
    ForwardProbe(ForwardProbe),
    /// The writes that the leader did not receive.
    ForwardMissing(ForwardMissing),
    /// A membership change request, for the leader.
    ChangeMembers(ChangeMembers),
    /// The result of such a change.
    MembersChanged(MembersChanged),
    /// Whether the sender's disk is low on space. Sent when that changes, and repeatedly while the
    /// disk is short.
    DiskSpace {
        /// Whether the disk is low on space.
        is_short: bool,
    },
    /// The last durable log index of each member.
    Acknowledged(Acknowledged),
    /// What a follower has applied, for the leader. The leader returns it if its own log
    /// contradicts it.
    LogHash(LogHash),
    /// The sender's state after an entry, for the leader.
    StateHash {
        /// The index of the entry.
        index: u64,
        /// The hash of the state.
        hash: u64,
    },
    /// The state that the sender has inherited, for the leader; none if it is asked, and has no
    /// such state to compare.
    StateReport(Option<StateReport>),
    /// Asks for that report before a snapshot is sent.
    StateQuery(StateQuery),
    /// Help for a member with damaged or obsolete files.
    Repair(Repair),
    /// A command that extends timers, for whichever voter leads.
    ExtendTimers(ExtendTimers),
    /// The response of a voter that has appended that command, or does not lead.
    ExtendTimersReply(ExtendTimersReply),
}

/// See [`Replica::extend_timers`](crate::Replica::extend_timers).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExtendTimers {
    /// The sender's boot number.
    pub boot: u64,
    /// The sender's number for the request.
    pub number: RequestId,
    /// The command with its header.
    pub command: Bytes,
}

/// The response to [`ExtendTimers`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExtendTimersReply {
    /// The receiver's boot number.
    pub boot: u64,
    /// The receiver's number for the request.
    pub number: RequestId,
    /// The sender has voted in no later term, and has no entry of one.
    pub voted_term: Term,
    /// The last term that it has led since its start, or 0.
    pub led_term: Term,
    /// The time of the last entry that it has applied.
    pub applied_time: ClusterTime,
    /// A checksum of the voters in its latest configuration.
    pub voters_hash: u32,
}

/// The leader's question to a member whose inherited state it has not seen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateQuery {
    /// The leader's term.
    pub term: Term,
    /// The last inherited entry.
    pub last: EntryId,
    /// The [hash of the data](crate::Digest::data_hash) that the leader had after it.
    pub data_hash: u64,
}

/// Help for a member with damaged or obsolete files. Each request is repeated as long as it is
/// needed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Repair {
    /// From [`Repair::repair_request`](crate::capability::Repair::repair_request), for all other
    /// members.
    Request(Bytes),
    /// From [`Repair::serve_repair`](crate::capability::Repair::serve_repair); empty if the sender
    /// has none of the data.
    Response(Bytes),
    /// For the leader: the sender cannot apply the entry at this index, and needs a snapshot that
    /// covers it.
    NeedsSnapshot(Index),
    /// For the leader: the sender needs an entry after this index, to take a checkpoint at.
    NeedsEntry(Index),
}

/// The entries that a follower has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogHash {
    /// The follower's term.
    pub term: Term,
    /// The last of them.
    pub applied: EntryId,
    /// A hash of all of them.
    pub hash: u64,
}

/// Sent by a leader to all members from time to time. A member that comes back with less was
/// restored from an older copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledged {
    /// The leader's term.
    pub term: Term,
    /// The last durable log index of each member, as far as the leader knows.
    pub members: Vec<(NodeId, Index)>,
    /// The progress of the continuous backup.
    pub archived: Box<Archived>,
}

/// The progress of a continuous backup. Times are in microseconds since 1970, and 0 if unknown.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Archived {
    /// The backup no longer needs the entries up to this index.
    pub index: Index,
    /// The name of the object that ends at that index.
    pub object: String,
    /// The time of the newest state that was uploaded.
    pub uploaded_us: u64,
    /// The time of the newest state whose objects were all read back, beginning with a snapshot.
    pub verified_us: u64,
    /// The time of the last successful replay of the whole backup.
    pub replayed_us: u64,
}

/// Writes that a follower received from clients, on their way to the leader.
///
/// They are meant only for the leader *of `term`*. So once the sender has applied an entry of a
/// later term, it knows that the writes not applied by then never will be, and may try again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forward {
    /// The term of the leader that they are for.
    pub term: Term,
    /// The sender's boot number.
    pub boot: u64,
    /// All attempts below this one are finished: the leader need not remember them, and does not
    /// take them again.
    pub oldest_attempt: u64,
    /// The commands with their headers, ascending by attempt.
    pub commands: Vec<Bytes>,
}

/// Attempts that the receiver rejected, and will never accept in that term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardRefused {
    /// The term they were for.
    pub term: Term,
    /// The original sender's boot number.
    pub boot: u64,
    /// The attempts.
    pub attempts: Vec<u64>,
    /// The reason.
    pub why: ForwardRefusal,
}

/// Why a forwarded write was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ForwardRefusal {
    /// The receiver does not lead that term (any longer), or is transferring its leadership.
    NotLeader,
    /// The leader has too many uncommitted entries.
    Overloaded,
    /// Too few members have space for the write on their disks.
    NoSpace,
    /// The leader cannot read the command, or the command breaks a rule that the sender does not
    /// know: the two have different versions.
    Unsupported,
}

/// Asks the leader of a term which of these attempts did not arrive. It is sent behind them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardProbe {
    /// The term that they were for.
    pub term: Term,
    /// The sender's boot number.
    pub boot: u64,
    /// All attempts before this one are finished.
    pub oldest_attempt: u64,
    /// The attempts, ascending.
    pub attempts: Vec<u64>,
}

/// The response to a [`ForwardProbe`], if an attempt did not arrive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardMissing {
    /// The term that they were for.
    pub term: Term,
    /// The receiver's boot number.
    pub boot: u64,
    /// The attempts to send again.
    pub attempts: Vec<u64>,
}

/// A membership change that a client requested from the sender. Only the leader responds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeMembers {
    /// The term whose leader is asked.
    pub term: Term,
    /// The sender's boot number.
    pub boot: u64,
    /// The sender's number for it.
    pub number: RequestId,
    /// The change.
    pub change: MemberChange,
    /// Make the change even if the reachable members would not be a quorum afterwards.
    pub force: bool,
    /// For
    /// [`ClusterHooks::may_change_members`](crate::capability::ClusterHooks::may_change_members).
    /// Not empty.
    pub caller: Option<Bytes>,
}

/// The response to a [`ChangeMembers`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MembersChanged {
    /// The term whose leader answers.
    pub term: Term,
    /// The receiver's boot number.
    pub boot: u64,
    /// The receiver's number for the change.
    pub number: RequestId,
    /// The result.
    pub response: ChangeResponse,
}

impl PeerMessage {
    /// Its approximate size on the wire and in memory.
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
                | Message::ReadIndexReply { .. } => 0,
            },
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
            | PeerMessage::Repair(Repair::NeedsSnapshot(_) | Repair::NeedsEntry(_))
            | PeerMessage::StateQuery(_)
            | PeerMessage::StateReport(_)
            | PeerMessage::ExtendTimersReply(_)
            | PeerMessage::LogHash(_)
            | PeerMessage::StateHash { .. } => 0,
            PeerMessage::ExtendTimers(message) => message.command.len(),
            PeerMessage::Repair(Repair::Request(data) | Repair::Response(data)) => data.len(),
        };
        FRAME_BYTES + body_bytes
    }

    /// Whether it is a response to a message that its receiver sent as a leader. Such a message
    /// shows that its sender is alive. It must be processed before a leader concludes that no
    /// quorum answers.
    pub fn is_response(&self) -> bool {
        matches!(self, PeerMessage::Raft(envelope) if envelope.message.is_response_to_leader())
    }

    /// Whether it may wait behind other large messages; the others have a lane of their own.
    pub fn is_bulk(&self) -> bool {
        match self {
            PeerMessage::Raft(envelope) => envelope.message.is_bulk(),
            // A question that overtook the forward would find the writes missing.
            PeerMessage::Forward(_) | PeerMessage::ForwardProbe(_) | PeerMessage::Repair(_) => true,
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
            | PeerMessage::DiskSpace { .. }
            | PeerMessage::Acknowledged(_)
            | PeerMessage::StateQuery(_)
            | PeerMessage::StateReport(_)
            | PeerMessage::ExtendTimers(_)
            | PeerMessage::ExtendTimersReply(_)
            | PeerMessage::LogHash(_)
            | PeerMessage::StateHash { .. } => false,
        }
    }
}
