//! The observable events of a run: one typed value for each thing that happens.
//!
//! Observations are the simulated world's only output. Checkers, the trace, the coverage counts,
//! and any visualisation are based on them. They borrow their content, so creating one costs
//! nothing, and a run without a listener is as fast as a run without observations.

mod display;
mod hash;
mod message;
mod reply;
mod views;
mod zookeeper;

use std::collections::VecDeque;

use tenure_disk::{Crash, Fault as DiskFault};
use tenure_kv::Kv;
use tenure_raft::{ChangeError, ClusterTime, Configuration, EntryId, Event, NodeId};
use tenure_replica::{
    ChangeApplied, ChangeFailure, CheckpointDone, CheckpointJob, LogJob, MemberChange, PeerMessage,
    RequestId,
};
use tenure_store::Caller;
use tenure_store::watch::WatchResponse;

use crate::plan::Disturbance;
use crate::workload::{Action, ClientResponse, Content, LeaseAction, OperationId, Response};

pub(crate) use hash::{hash_message, kind_of};
pub(crate) use message::ShownMessage;
pub use reply::Reply;
pub use views::{DiskPart, MemberError, MemberView, Recovered};
pub use zookeeper::Traffic;

/// The levels of detail of a trace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Detail {
    /// Only changes of state: faults, elections, commits, responses to operators.
    Short,
    /// Changes of state, and also every message, disk job and client operation.
    Full,
    /// All observations, including redundant ones that the level `Full` leaves out.
    Everything,
}

/// The immediate outcome of sending a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sending {
    /// The message is transmitted at once.
    Leaves,
    /// The message is queued until the link has transmitted the earlier messages.
    Waits,
    /// The message is not sent: there is no connection, and the sender knows it.
    Fails,
}

/// An observable event of a simulated run.
///
/// Machines and clients are numbered from 0. A machine whose disks are wiped gets a new member id.
#[derive(Clone, Copy, Debug)]
pub enum Observation<'a> {
    // ---- Messages
    /// A member sends a message.
    Sent {
        /// The sender.
        member: MemberView<'a>,
        /// The receiver.
        to: NodeId,
        /// The message.
        message: &'a PeerMessage,
        /// The immediate outcome of sending the message.
        sending: Sending,
    },
    /// A message is returned to its sender because the link's send queue is full.
    Returned {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message.
        message: &'a PeerMessage,
    },
    /// A message is lost in the network.
    Lost {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message.
        message: &'a PeerMessage,
    },
    /// A message reaches a member.
    Arrived {
        /// The receiver, before it handles the message.
        member: MemberView<'a>,
        /// The sender.
        from: NodeId,
        /// The message.
        message: &'a PeerMessage,
        /// Whether the receiver accepts the message. It may ignore a sender that it does not know
        /// as a member.
        is_heard: bool,
    },
    /// A member has handled the message that has just arrived.
    Handled {
        /// The receiver, after it has handled the message.
        member: MemberView<'a>,
    },
    /// A member learns that a connection broke.
    Disconnected {
        /// The member that notices the broken connection.
        member: NodeId,
        /// The peer at the other end of the connection.
        peer: NodeId,
    },

    // ---- What members do
    /// A member's Raft core reports an event, such as a change of its role, term, configuration or
    /// commit index.
    Raft {
        /// The reporting member. Its state may have changed since the event.
        member: MemberView<'a>,
        /// The reported event.
        event: &'a Event,
    },
    /// An entry is reported as committed for the first time. Entries come in order, each once.
    Committed {
        /// The entry's index and term.
        entry: EntryId,
        /// The time that the leader stamped on the entry, on a cluster-wide clock that runs only
        /// while there is a leader.
        time: ClusterTime,
        /// The user on whose behalf the entry was proposed, if authentication was enabled.
        caller: Option<&'a Caller>,
        /// The decoded content of the entry.
        content: &'a Content,
    },
    /// A member has handled all its input, and has emitted all resulting jobs.
    Settled {
        /// The member, after it has handled its input.
        member: MemberView<'a>,
        /// The jobs that are queued for the member's log worker.
        log_jobs: &'a VecDeque<LogJob>,
        /// The jobs that are queued for the member's checkpoint worker.
        checkpoint_jobs: &'a VecDeque<CheckpointJob<Kv>>,
        /// Whether any of the member's workers has a running or queued job.
        is_busy: bool,
    },
    /// A member's log worker begins a job.
    LogJobBegun {
        /// The member whose worker begins the job.
        member: NodeId,
        /// The job.
        job: &'a LogJob,
        /// The duration of the job, in microseconds.
        takes_us: u64,
    },
    /// The log job that has just begun must wait for disk space.
    LogJobWaits {
        /// The member whose job waits.
        member: NodeId,
    },
    /// The most recently begun log job is done, and the data that it wrote is durable.
    LogJobDone {
        /// The member whose job is done.
        member: NodeId,
    },
    /// A member's apply worker begins to execute entries that touch too many keys to be applied in
    /// the event loop.
    ApplyBegun {
        /// The member whose worker executes the entries.
        member: NodeId,
        /// The duration of the execution, in microseconds.
        takes_us: u64,
    },
    /// A member's checkpoint worker begins a job.
    CheckpointJobBegun {
        /// The member whose worker begins the job.
        member: MemberView<'a>,
        /// The job.
        job: &'a CheckpointJob<Kv>,
        /// The fixed part of the job's duration, in microseconds. Time in proportion to the
        /// processed bytes is added to it.
        takes_us: u64,
    },
    /// A checkpoint job has taken effect on the disk. The member is notified later, when the job's
    /// duration has elapsed.
    CheckpointJobDone {
        /// The member whose job is done.
        member: NodeId,
        /// The result of the job.
        done: &'a CheckpointDone,
        /// The new state, if the job has installed a snapshot.
        installed: Option<&'a Kv>,
        /// Whether a bit was flipped in the data that the job has read.
        is_misread: bool,
    },

    // ---- Clients
    /// A client makes a request, or retries it.
    Invoked {
        /// The client's number.
        client: usize,
        /// The operation's id.
        operation: OperationId,
        /// The request.
        action: Action,
        /// The member to which the request is sent.
        member: NodeId,
        /// Whether the operation carries a session id and a serial number, so that it is executed
        /// at most once however often it is retried.
        is_repeatable: bool,
    },
    /// A member receives a client's write or linearizable read, to which it responds later.
    Accepted {
        /// The member that receives the request.
        member: NodeId,
        /// The operation's id.
        operation: OperationId,
        /// The request.
        action: Action,
    },
    /// A client's request is rejected because the member is down, or because it is a serializable
    /// read and the member has not caught up since its start.
    Rejected {
        /// The operation's id.
        operation: OperationId,
    },
    /// A member responds to a client.
    Answered {
        /// The responding member.
        member: NodeId,
        /// The operation's id.
        operation: OperationId,
        /// The request.
        action: Action,
        /// The user on whose behalf the request was made, if authentication was enabled.
        caller: Option<&'a Caller>,
        /// The response.
        response: Response<'a>,
    },
    /// A response reaches its client, or the client's request times out.
    Completed {
        /// The client's number.
        client: usize,
        /// The operation's id.
        operation: OperationId,
        /// The request.
        action: Action,
        /// The outcome, as the client knows it.
        response: ClientResponse,
    },

    // ---- Clients that wait
    /// A client begins a watch on a member.
    WatchBegun {
        /// The watching client's number.
        watcher: usize,
        /// The member that serves the watch.
        member: NodeId,
        /// The numbers of the first and the last watched key.
        keys: [u8; 2],
        /// The first revision that the client has not received yet, at which the watch starts.
        next: i64,
        /// Whether it is a violation if a compaction cancels the watch. This is the case if the
        /// client reads every response at once, and the member has not compacted the start
        /// revision.
        must_last: bool,
    },
    /// A watching client receives a response.
    WatchTold {
        /// The watching client's number.
        watcher: usize,
        /// The response.
        response: &'a WatchResponse,
    },
    /// Something is sent or received on a ZooKeeper client's connection.
    ZooKeeper {
        /// The ZooKeeper client's number.
        client: usize,
        /// The connection's id.
        connection: u64,
        /// The member at the other end of the connection.
        member: NodeId,
        /// The data that is sent or received.
        traffic: Traffic<'a>,
    },
    /// A client sends a member a request about a lease.
    LeaseAsked {
        /// The member that receives the request.
        member: NodeId,
        /// The id that the member has assigned to the request.
        request: RequestId,
        /// The request.
        action: LeaseAction,
    },
    /// A member responds to a request about a lease.
    LeaseCompleted {
        /// The responding member.
        member: NodeId,
        /// The id that the member has assigned to the request.
        request: RequestId,
        /// The response.
        reply: &'a Reply,
    },

    // ---- Processes
    /// A member starts.
    Started {
        /// The member, just after its recovery.
        member: MemberView<'a>,
        /// The recovered content of the member's log.
        recovered: &'a Recovered,
        /// The names of files that the next power loss could still destroy.
        unsynced_names: &'a [String],
        /// Whether the member's log had a torn tail, which recovery has truncated.
        is_torn: bool,
    },
    /// A member has to stop, or cannot start.
    Stopped {
        /// The member that stops or cannot start.
        member: NodeId,
        /// The error that stops the member.
        error: &'a MemberError,
        /// Whether the error occurred while the member was starting.
        is_starting: bool,
        /// Whether the member's disk is full although the member had reserved space for that case.
        /// The lack of space then does not normally justify the stop.
        has_reserve: bool,
    },
    /// A planned crash hits a member during its recovery.
    RecoveryInterrupted {
        /// The member that crashes.
        member: NodeId,
    },
    /// A starting member turns out to be damaged: it detects corruption on its disk, or it has lost
    /// data so that its peers would reject it. The member never starts again.
    DamageFound {
        /// The damaged member.
        member: NodeId,
        /// The error that the member reports; `None` if only its peers can detect the loss.
        error: Option<&'a MemberError>,
    },
    /// A member's process crashes, or its machine loses power.
    Crashed {
        /// The member that crashes.
        member: NodeId,
        /// The kind of crash.
        crash: Crash,
        /// Whether the crash was timed to hit in the middle of a disk job, and did so.
        is_in_job: bool,
    },

    // ---- Faults
    /// Links are cut, each in one direction between two machines.
    Cut {
        /// A description of the parts of the network that no longer reach each other.
        name: &'a str,
        /// The cut links, as pairs of the sending and the receiving machine.
        links: &'a [(usize, usize)],
        /// The number of times that this cut will be repeated.
        repeats: u32,
    },
    /// A cut ends: its links work again, unless another cut includes them too.
    Healed {
        /// The description of the cut, as in [`Observation::Cut`].
        name: &'a str,
        /// The healed links, as pairs of the sending and the receiving machine.
        links: &'a [(usize, usize)],
    },
    /// A fault other than a crash or a network cut hits a member, or ends.
    Fault {
        /// The affected member.
        member: NodeId,
        /// The fault.
        fault: Fault<'a>,
    },
    /// A non-member sends a forged message to a member.
    UnknownPeerSpoke {
        /// The receiver, before it handles the message.
        member: MemberView<'a>,
        /// The member id that the unknown peer claims to have.
        from: NodeId,
        /// The message.
        message: &'a PeerMessage,
        /// Whether the member accepts the message, which it may do only while it has no leader.
        is_heard: bool,
    },
    /// A member has been given a non-member's forged message that it should ignore.
    UnknownPeerIgnored {
        /// The receiver, after it has handled the message.
        member: MemberView<'a>,
    },

    // ---- Operators
    /// An operator requests a membership change from a member.
    ChangeAsked {
        /// The member that receives the request.
        member: MemberView<'a>,
        /// The id that the member has assigned to the request.
        request: RequestId,
        /// The requested change.
        change: &'a MemberChange,
        /// Whether the change is to be made even if too few members are reachable.
        force: bool,
    },
    /// A member responds to a request for a membership change.
    ChangeCompleted {
        /// The responding member.
        member: MemberView<'a>,
        /// The id that the member has assigned to the request.
        request: RequestId,
        /// The requested change.
        change: &'a MemberChange,
        /// The outcome that the member reports.
        outcome: &'a Result<ChangeApplied, ChangeFailure>,
    },
    /// An operator proposes a new configuration directly to a leader's Raft core.
    MembersProposed {
        /// The leader.
        member: NodeId,
        /// The proposed configuration.
        target: &'a Configuration,
        /// Whether the change is to be made even if too few members are reachable.
        force: bool,
        /// The entry that begins the change, or the reason of the refusal.
        result: &'a Result<EntryId, ChangeError>,
    },
    /// The disks of a removed member's machine are wiped, so that a new member can use the machine.
    Recycled {
        /// The removed member.
        member: NodeId,
        /// The machine's new member id.
        next: NodeId,
    },

    // ---- The phases of a run
    /// The phase of faults is over.
    FaultsEnded {
        /// The running members.
        members: &'a [MemberView<'a>],
    },
    /// Some or all machines are healed, and no new faults are injected into them.
    MachinesHealed {
        /// The healed machines.
        machines: &'a [usize],
        /// Whether all machines are healed, and not only a quorum.
        are_all: bool,
    },
    /// A healed cluster has failed to reach a goal within the time limit.
    Stuck {
        /// The goal that was not reached.
        goal: Goal,
        /// The time since the last progress, in microseconds.
        idle_us: u64,
        /// A description of the state of all members.
        state: &'a str,
    },
    /// Everything is healed and nothing is pending.
    AtRest {
        /// The running members of the committed configuration.
        members: &'a [MemberView<'a>],
    },

    // ---- Only for listeners (last, because the order of the variants above affects trace hashes)
    /// A message has been transmitted, and will arrive. This is emitted only if the run has a
    /// listener.
    Departed {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message.
        message: &'a PeerMessage,
        /// The simulated time of arrival, in microseconds.
        at_us: u64,
        /// The simulated time of a second arrival, if the message is duplicated.
        again_at_us: Option<u64>,
    },
}

/// A fault that hits a member, or the end of such a fault.
#[derive(Clone, Copy, Debug)]
pub enum Fault<'a> {
    /// The member's process is paused.
    Paused {
        /// The duration of the pause, in microseconds.
        lasts_us: u64,
    },
    /// The member's paused process resumes.
    Resumed,
    /// One of the member's disks begins to stall.
    DiskStalled {
        /// The disk that stalls.
        disk: DiskPart,
        /// The duration of the stall, in microseconds.
        lasts_us: u64,
    },
    /// An I/O error is injected into a future operation of one of the member's disks.
    DiskFails {
        /// The disk that will fail.
        disk: DiskPart,
        /// The operation that will fail, and its error.
        fault: DiskFault,
    },
    /// The member's disks run out of space, as if other programs had filled them.
    DiskFilled {
        /// The time for which the disks stay full, in microseconds.
        lasts_us: u64,
    },
    /// The member's disks have free space again.
    DiskHasSpace,
    /// Synced data on one of the member's disks is corrupted or removed.
    DiskRotted {
        /// A description of the damage.
        what: &'a str,
    },
    /// The member is permanently lost, together with its disk.
    Gone,
    /// The member's clock changes its rate, and may jump forward.
    ClockChanged {
        /// The new rate, in millionths of the exact rate.
        rate_ppm: u64,
        /// The size of the forward jump, in microseconds.
        jump_us: u64,
    },
    /// A disturbance of the member's link to a peer begins or ends.
    Link {
        /// The peer at the receiving end of the link.
        to: NodeId,
        /// The new disturbance; `None` if the link works normally again.
        how: Option<Disturbance>,
    },
}

/// A goal that a healed cluster must reach within a time limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// A quorum of the members, whose faults have ended, serves a write and a read.
    Progress,
    /// All members have equal states, and nothing is pending.
    Convergence,
    /// A membership change that is requested during a transfer of leadership completes.
    Change,
    /// All leases that are not renewed have expired, and all watchers are up to date.
    NobodyWaits,
}

impl Observation<'_> {
    /// The lowest level of detail at which a trace includes this observation.
    pub fn detail(&self) -> Detail {
        match self {
            Observation::Raft { .. }
            | Observation::Started { .. }
            | Observation::Stopped { .. }
            | Observation::RecoveryInterrupted { .. }
            | Observation::DamageFound { .. }
            | Observation::Crashed { .. }
            | Observation::Cut { .. }
            | Observation::Healed { .. }
            | Observation::Fault { .. }
            | Observation::ChangeAsked { .. }
            | Observation::ChangeCompleted { .. }
            | Observation::MembersProposed { .. }
            | Observation::Recycled { .. }
            | Observation::MachinesHealed { .. }
            | Observation::Stuck { .. } => Detail::Short,
            Observation::Sent { .. }
            | Observation::Returned { .. }
            | Observation::Lost { .. }
            | Observation::Arrived { .. }
            | Observation::Disconnected { .. }
            | Observation::Committed { .. }
            | Observation::LogJobBegun { .. }
            | Observation::LogJobWaits { .. }
            | Observation::LogJobDone { .. }
            | Observation::ApplyBegun { .. }
            | Observation::CheckpointJobBegun { .. }
            | Observation::CheckpointJobDone { .. }
            | Observation::Invoked { .. }
            | Observation::Completed { .. }
            | Observation::WatchBegun { .. }
            | Observation::WatchTold { .. }
            | Observation::ZooKeeper { .. }
            | Observation::LeaseAsked { .. }
            | Observation::LeaseCompleted { .. }
            | Observation::UnknownPeerSpoke { .. } => Detail::Full,
            Observation::Departed { .. }
            | Observation::Handled { .. }
            | Observation::Settled { .. }
            | Observation::Accepted { .. }
            | Observation::Rejected { .. }
            | Observation::Answered { .. }
            | Observation::UnknownPeerIgnored { .. }
            | Observation::FaultsEnded { .. }
            | Observation::AtRest { .. } => Detail::Everything,
        }
    }
}
