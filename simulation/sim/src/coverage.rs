//! Coverage: counts of the situations that a run has exercised. A run that never reaches the
//! situation it was designed for has tested nothing.

use std::fmt;

use tenure_disk::Crash;
use tenure_kv::zookeeper::Output;
use tenure_raft::{ChangeError, Event, Message, StepDownReason};
use tenure_replica::{
    ChangeFailure, ChangeRefusal, CheckpointDone, Failure, LogJob, PeerMessage, Repair,
};
use tenure_sim_cluster::CheckpointTask;
use tenure_store::watch::WatchBody;
use tenure_store::znodes::TreeCommand;
use tenure_store::{Command, QuotaRejection, Rejection};

use crate::observation::Reply;
use crate::observation::Traffic;
use crate::observation::{Activity, Fault, MemberView, Observation};
use crate::workload::{ClientResponse, Content, Fate, LeaseAction, LockStep, Response, WriteName};

/// A noteworthy situation whose occurrences [`Coverage`] counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mark {
    /// A leader was elected.
    Elected,
    /// A leader stepped down because no quorum responded.
    LostQuorum,
    /// A leader stepped down because its disk stalled.
    DiskStalled,
    /// A follower truncated its log for a new leader.
    Truncated,
    /// A follower rejected an append.
    AppendRejected,
    /// A snapshot replaced a member's log.
    SnapshotInstalled,
    /// A received snapshot was corrupt.
    SnapshotDamaged,
    /// A member began to take a checkpoint.
    CheckpointTaken,
    /// An incremental checkpoint was taken, which writes only the changes since an earlier one.
    CheckpointExtended,
    /// A member read entries from its log for a slow follower.
    EntriesLoaded,
    /// A process died.
    ProcessCrashed,
    /// A machine lost power.
    PowerLost,
    /// A crash hit in the middle of a disk job.
    CrashedMidJob,
    /// A crash hit during a recovery.
    CrashedInRecovery,
    /// A torn write of the log was found, and cut off.
    TornTail,
    /// A disk failed, and its member stopped.
    DiskFailed,
    /// A disk was full for a while.
    DiskFull,
    /// A write to the Raft log had to wait for free disk space.
    LogWaited,
    /// There was no space to take a checkpoint, or to store a received snapshot chunk.
    NoCheckpoint,
    /// A member reported to a peer whether it is low on disk space.
    ToldOfSpace,
    /// The network was partitioned.
    Partitioned,
    /// A process was paused.
    Paused,
    /// Leadership was transferred on request.
    TransferStarted,
    /// A leader began a transfer by itself.
    AutomaticTransfer,
    /// A machine became slow.
    Slowed,
    /// A joint configuration came into force.
    Joint,
    /// A leader left the voters and stepped down.
    LeaderRemoved,
    /// A leader was elected while its configuration was joint.
    ElectedWhileJoint,
    /// The disks of a removed member's machine were wiped, so that a new member could use it.
    Recycled,
    /// A member was permanently lost, together with its disk.
    DiskLost,
    /// A member reported that a membership change is done.
    MembersChanged,
    /// A member found its disk corrupted, and did not start.
    DamageFound,
    /// A chunk of a checkpoint was read with a flipped bit.
    Misread,
    /// A membership change was refused because it would have left no reachable quorum.
    QuorumKept,
    /// A linearizable read was served.
    ReadCompleted,
    /// A leader received a ReadIndex request during a transfer of leadership.
    ReadDuringTransfer,
    /// A member ignored a forged message from a non-member.
    UnknownPeerIgnored,
    /// A member that had been without a leader for a long time accepted a non-member's message.
    UnknownPeerHeard,
    /// The network was cut and healed many times in a row.
    Flapped,
    /// A write was forwarded to the leader.
    Forwarded,
    /// A member refused a write that was forwarded to it.
    ForwardRefused,
    /// A client was notified that an operation was certainly not executed.
    NotDone,
    /// The outcome of an operation is unknown to its client.
    Unknown,
    /// A send queue (lane) was full, and returned a message to its sender.
    LaneFull,
    /// A leader told a follower that a write which the follower had forwarded never arrived.
    ForwardMissing,
    /// A leader has promised the renewals of leases before they were committed.
    LeasesPromised,
    /// Entries that touch many keys were applied by a worker, outside the event loop.
    AppliedBeside,
    /// A watcher received events.
    WatchTold,
    /// A watch was cancelled because the revisions that it needed were compacted.
    WatchForgotten,
    /// A ZooKeeper client received a watch event.
    ZnodeEvent,
    /// A ZooKeeper client received an event for a change that happened between two of its
    /// connections.
    ZnodeEventMissed,
    /// A ZooKeeper client's handshake was refused, as happens when its session has ended.
    SessionEnded,
    /// A lease was renewed.
    LeaseRenewed,
    /// A client found that its lease had ended.
    LeaseEnded,
    /// A client that had acquired an etcd lock sent a write to the key guarded by that lock.
    LockUsed,
    /// A client's request was refused by authentication or authorization.
    PermissionDenied,
    /// A client's write was committed on behalf of an authenticated user.
    PermissionUsed,
    /// A put was refused because disks were full or the quota was exceeded.
    PutRefused,
    /// A write was rejected by the limit on the number of a prefix's keys.
    PrefixKeysExceeded,
    /// A write was rejected by the limit on a prefix's bytes.
    PrefixBytesExceeded,
    /// An operator's command to end a ZooKeeper session was committed.
    SessionEndedByOperator,
    /// A checkpoint made one of the files in which the store keeps keys' values obsolete.
    ValueFileDropped,
    /// A member sent keys' values to a peer, to repair the peer's damaged copies on disk.
    RepairServed,
    /// A member that could not apply an entry requested a snapshot.
    SnapshotRequested,
    /// The retry of a write with an idempotency key got the first result.
    KeyReplayed,
    /// A write was refused because its idempotency key belongs to another request.
    KeyReused,
    /// A write was refused because there was no room for its idempotency key.
    KeySpaceFull,
    /// The retry of a write in a session got the first result.
    SerialReplayed,
    /// A write was refused because its serial number belongs to another request.
    SerialReused,
    /// A write was refused because its serial number has left the session's window.
    SerialTooOld,
}

const MARKS: [Mark; 70] = [
    Mark::Elected,
    Mark::LostQuorum,
    Mark::DiskStalled,
    Mark::Truncated,
    Mark::AppendRejected,
    Mark::SnapshotInstalled,
    Mark::SnapshotDamaged,
    Mark::CheckpointTaken,
    Mark::CheckpointExtended,
    Mark::EntriesLoaded,
    Mark::ProcessCrashed,
    Mark::PowerLost,
    Mark::CrashedMidJob,
    Mark::CrashedInRecovery,
    Mark::TornTail,
    Mark::DiskFailed,
    Mark::DiskFull,
    Mark::LogWaited,
    Mark::NoCheckpoint,
    Mark::ToldOfSpace,
    Mark::Partitioned,
    Mark::Paused,
    Mark::TransferStarted,
    Mark::AutomaticTransfer,
    Mark::Slowed,
    Mark::Joint,
    Mark::LeaderRemoved,
    Mark::ElectedWhileJoint,
    Mark::Recycled,
    Mark::DiskLost,
    Mark::MembersChanged,
    Mark::DamageFound,
    Mark::Misread,
    Mark::QuorumKept,
    Mark::ReadCompleted,
    Mark::ReadDuringTransfer,
    Mark::UnknownPeerIgnored,
    Mark::UnknownPeerHeard,
    Mark::Flapped,
    Mark::Forwarded,
    Mark::ForwardRefused,
    Mark::NotDone,
    Mark::Unknown,
    Mark::LaneFull,
    Mark::ForwardMissing,
    Mark::LeasesPromised,
    Mark::AppliedBeside,
    Mark::WatchTold,
    Mark::WatchForgotten,
    Mark::ZnodeEvent,
    Mark::ZnodeEventMissed,
    Mark::SessionEnded,
    Mark::LeaseRenewed,
    Mark::LeaseEnded,
    Mark::LockUsed,
    Mark::PermissionDenied,
    Mark::PermissionUsed,
    Mark::PutRefused,
    Mark::PrefixKeysExceeded,
    Mark::PrefixBytesExceeded,
    Mark::SessionEndedByOperator,
    Mark::ValueFileDropped,
    Mark::RepairServed,
    Mark::SnapshotRequested,
    Mark::KeyReplayed,
    Mark::KeyReused,
    Mark::KeySpaceFull,
    Mark::SerialReplayed,
    Mark::SerialReused,
    Mark::SerialTooOld,
];

/// The number of times that each noteworthy situation ([`Mark`]), such as an election, occurred.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Coverage {
    counts: [u64; MARKS.len()],
}

impl Default for Coverage {
    fn default() -> Coverage {
        Coverage { counts: [0; MARKS.len()] }
    }
}

impl Coverage {
    /// Counts the noteworthy situations (marks) that an observation shows.
    pub(crate) fn observe(&mut self, observation: &Observation<'_>) {
        match observation {
            Observation::Raft { member, event } => self.on_event(member, event),
            Observation::Crashed { is_in_job: true, .. } => self.reach(Mark::CrashedMidJob),
            Observation::Cut { repeats: 1.., .. } => self.reach(Mark::Flapped),
            _ => {}
        }
        if let Some(mark) = mark_of(observation) {
            self.reach(mark);
        }
    }

    fn reach(&mut self, mark: Mark) {
        self.counts[mark as usize] += 1;
    }

    fn on_event(&mut self, member: &MemberView<'_>, event: &Event) {
        let mark = match event {
            Event::BecameLeader { .. } => {
                if member.in_force.is_joint() {
                    self.reach(Mark::ElectedWhileJoint);
                }
                Mark::Elected
            }
            Event::SteppedDown {
                reason: StepDownReason::LostQuorum | StepDownReason::ReplicationStalled,
                ..
            } => Mark::LostQuorum,
            Event::SteppedDown { reason: StepDownReason::DiskStalled, .. } => Mark::DiskStalled,
            Event::SteppedDown { reason: StepDownReason::Removed, .. } => Mark::LeaderRemoved,
            Event::Truncated { .. } => Mark::Truncated,
            Event::AppendRejected { .. } => Mark::AppendRejected,
            Event::SnapshotInstalled { .. } => Mark::SnapshotInstalled,
            Event::SnapshotDamaged { .. } => Mark::SnapshotDamaged,
            Event::TransferStarted { .. } => Mark::TransferStarted,
            Event::ConfigurationChanged { configuration } if configuration.is_joint() => {
                Mark::Joint
            }
            Event::ConfigurationChanged { .. }
            | Event::SteppedDown { reason: StepDownReason::HigherTerm, .. }
            | Event::BecameFollower { .. }
            | Event::BecamePreCandidate { .. }
            | Event::BecameCandidate { .. }
            | Event::VoteGranted { .. }
            | Event::VoteRefused { .. }
            | Event::CommitAdvanced { .. }
            | Event::TransferAborted { .. } => return,
        };
        self.reach(mark);
    }

    /// The number of times that the situation `mark` occurred.
    pub fn count(&self, mark: Mark) -> u64 {
        self.counts[mark as usize]
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Coverage) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
    }

    /// The situations that never occurred.
    pub fn missing(&self) -> Vec<Mark> {
        MARKS.into_iter().filter(|&mark| self.count(mark) == 0).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for mark in MARKS {
            writeln!(f, "{:>12} {mark:?}", self.count(mark))?;
        }
        Ok(())
    }
}

fn mark_of(observation: &Observation<'_>) -> Option<Mark> {
    Some(match observation {
        Observation::Sent { message, .. } => match message {
            PeerMessage::Forward(_) => Mark::Forwarded,
            PeerMessage::ForwardRefused(_) => Mark::ForwardRefused,
            PeerMessage::ExtendTimersReply(reply) if reply.promise.is_some() => {
                Mark::LeasesPromised
            }
            PeerMessage::ForwardMissing(_) => Mark::ForwardMissing,
            PeerMessage::DiskSpace { .. } => Mark::ToldOfSpace,
            _ => return None,
        },
        Observation::Returned { .. } => Mark::LaneFull,
        Observation::Arrived { member, message: PeerMessage::Raft(envelope), .. }
            if member.is_transferring && matches!(envelope.message, Message::ReadIndex { .. }) =>
        {
            Mark::ReadDuringTransfer
        }
        Observation::Arrived { message: PeerMessage::Repair(Repair::NeedsSnapshot(_)), .. } => {
            Mark::SnapshotRequested
        }
        Observation::LogJobBegun { job: LogJob::Read { .. }, .. } => Mark::EntriesLoaded,
        Observation::LogJobWaits { .. } => Mark::LogWaited,
        Observation::ApplyBegun { .. } => Mark::AppliedBeside,
        Observation::CheckpointJobBegun { job: CheckpointTask::Take(_), .. } => {
            Mark::CheckpointTaken
        }
        Observation::CheckpointJobDone { is_misread: true, .. } => Mark::Misread,
        Observation::CheckpointJobDone { done, .. } => match done {
            CheckpointDone::Taken { holds_obsolete_files: true, .. } => Mark::ValueFileDropped,
            CheckpointDone::RepairServed { response: Some(_), .. } => Mark::RepairServed,
            CheckpointDone::Taken { segments, .. } if *segments > 1 => Mark::CheckpointExtended,
            CheckpointDone::NotTaken { .. } | CheckpointDone::NotKept { .. } => Mark::NoCheckpoint,
            _ => return None,
        },
        Observation::Workload(activity) => mark_of_activity(activity)?,
        Observation::ChangeCompleted { outcome: Ok(_), .. } => Mark::MembersChanged,
        Observation::ChangeCompleted {
            outcome: Err(ChangeFailure::Refused(ChangeRefusal::WouldLoseQuorum { .. })),
            ..
        }
        | Observation::MembersProposed {
            result: Err(ChangeError::WouldLoseQuorum { .. }), ..
        } => Mark::QuorumKept,
        Observation::Started { is_torn: true, .. } => Mark::TornTail,
        Observation::Stopped { is_starting: false, .. } => Mark::DiskFailed,
        Observation::RecoveryInterrupted { .. } => Mark::CrashedInRecovery,
        Observation::DamageFound { .. } => Mark::DamageFound,
        Observation::Crashed { crash: Crash::Process, .. } => Mark::ProcessCrashed,
        Observation::Crashed { crash: Crash::Power, .. } => Mark::PowerLost,
        Observation::Cut { .. } => Mark::Partitioned,
        Observation::UnknownPeerSpoke { is_heard: true, .. } => Mark::UnknownPeerHeard,
        Observation::UnknownPeerSpoke { .. } => Mark::UnknownPeerIgnored,
        Observation::AutomaticTransfer { .. } => Mark::AutomaticTransfer,
        Observation::Recycled { .. } => Mark::Recycled,
        Observation::Fault { fault, .. } => match fault {
            Fault::Paused { .. } => Mark::Paused,
            Fault::DiskFilled { .. } => Mark::DiskFull,
            Fault::Slowed(Some(_)) => Mark::Slowed,
            Fault::Gone => Mark::DiskLost,
            _ => return None,
        },
        _ => return None,
    })
}

fn mark_of_activity(activity: &Activity<'_>) -> Option<Mark> {
    Some(match activity {
        Activity::Responded { response: Response::Read { .. }, action, .. }
            if action.is_linearizable() =>
        {
            Mark::ReadCompleted
        }
        Activity::Responded { response: Response::Failed(Failure::NoSpace), .. } => {
            Mark::PutRefused
        }
        Activity::Responded { response: Response::Written { result, .. }, .. } => match result {
            Err(Rejection::Quota(QuotaRejection::KeysExceeded)) => Mark::PrefixKeysExceeded,
            Err(Rejection::Quota(QuotaRejection::BytesExceeded)) => Mark::PrefixBytesExceeded,
            _ => return None,
        },
        Activity::Committed { content: Content::Command(command), .. }
            if matches!(**command, Command::Znodes(TreeCommand::EndSession(_))) =>
        {
            Mark::SessionEndedByOperator
        }
        Activity::Completed { response: ClientResponse::Refused, .. } => Mark::PermissionDenied,
        Activity::Committed { content: Content::Operation(.., Some(attempt)), .. }
            if !attempt.fate.is_executed() =>
        {
            match (attempt.name, attempt.fate) {
                (WriteName::Key { .. }, Fate::Replay) => Mark::KeyReplayed,
                (WriteName::Key { .. }, Fate::Reused) => Mark::KeyReused,
                (WriteName::Serial { .. }, Fate::Replay) => Mark::SerialReplayed,
                (WriteName::Serial { .. }, Fate::Reused) => Mark::SerialReused,
                (_, Fate::Full) => Mark::KeySpaceFull,
                (_, Fate::TooOld) => Mark::SerialTooOld,
                _ => return None,
            }
        }
        Activity::Committed { caller: Some(_), content: Content::Operation(..), .. } => {
            Mark::PermissionUsed
        }
        Activity::Completed { response: ClientResponse::NotDone, .. } => Mark::NotDone,
        Activity::Completed { response: ClientResponse::Unknown, .. } => Mark::Unknown,
        Activity::ZooKeeper { traffic: Traffic::Received(output), .. } => match output {
            Output::Event { zxid: -1, .. } => Mark::ZnodeEventMissed,
            Output::Event { .. } => Mark::ZnodeEvent,
            Output::Connected(Err(_)) => Mark::SessionEnded,
            _ => return None,
        },
        Activity::WatchTold { response, .. } => match response.body {
            WatchBody::Events { .. } => Mark::WatchTold,
            WatchBody::Compacted { .. } => Mark::WatchForgotten,
            _ => return None,
        },
        Activity::LeaseAsked {
            action: LeaseAction::Lock { step: LockStep::Write { .. }, .. },
            ..
        } => Mark::LockUsed,
        Activity::LeaseCompleted { reply: Reply::KeepAlive(Ok(renewed)), .. } => {
            if renewed.ttl_s > 0 { Mark::LeaseRenewed } else { Mark::LeaseEnded }
        }
        _ => return None,
    })
}
