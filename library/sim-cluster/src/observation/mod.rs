//! The observable events of a run: one typed value for each thing that happens.
//!
//! Observations are the simulated cluster's only output. Checkers, the trace, the coverage counts,
//! and any visualisation are based on them. They borrow their content, so creating one costs
//! nothing, and a run without a listener is as fast as a run without observations.

mod display;
mod message;
mod views;

use std::collections::VecDeque;

use tenure_disk::{Crash, Fault as DiskFault};
use tenure_raft::{ChangeError, Configuration, EntryId, Event, NodeId};
use tenure_replica::{
    AutomaticTransfer, ChangeApplied, ChangeFailure, CheckpointDone, LogJob, MemberChange,
    PeerMessage, RequestId,
};

use crate::hosted::{CheckpointTask, Hosted};
use crate::plan::{Disturbance, Slowdown};

pub use message::{ShownMessage, kind_of};
pub use views::{DiskPart, MemberError, MemberView, RecoveredLog};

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
/// Machines are numbered from 0. A machine whose disks are wiped gets a new member id.
/// `R` is the type of the replicas, and `A` the type of the workload's own events.
pub enum Observation<'a, A> {
    /// An event of the workload, such as a client's request.
    Workload(A),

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
    /// A message has been transmitted, and will arrive.
    Departed {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message.
        message: &'a PeerMessage,
        /// The member through which the message travels, if the direct link is cut.
        relay: Option<NodeId>,
        /// The simulated time of arrival, in microseconds.
        at_us: u64,
        /// The simulated time of a second arrival, if the message is duplicated.
        again_at_us: Option<u64>,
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
    /// A member has handled all its input, and has emitted all resulting jobs.
    Settled {
        /// The member, after it has handled its input.
        member: MemberView<'a>,
        /// The jobs that are queued for the member's log worker.
        log_jobs: &'a VecDeque<LogJob>,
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
    /// A member's apply worker begins to execute entries that are too slow for the event loop.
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
        /// The kind of the job. The job itself is still at the front of the member's queue of
        /// checkpoint jobs.
        job: CheckpointTask<'a>,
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
        /// The member's replica, which holds the state that the job has loaded, if any.
        replica: &'a Hosted,
        /// Whether a bit was flipped in the data that the job has read.
        is_misread: bool,
    },

    // ---- Processes
    /// A member starts.
    Started {
        /// The member, just after its recovery.
        member: MemberView<'a>,
        /// The recovered content of the member's log.
        recovered: &'a RecoveredLog,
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
        /// Whether the member's disk is full, and the member had reserved disk space for that case.
        /// It is then normally expected to keep running.
        has_reserve: bool,
    },
    /// An injected crash hits a member while it is recovering from its disks.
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
    /// A leader has started a transfer by itself, as an operator might.
    AutomaticTransfer {
        /// The leader.
        member: MemberView<'a>,
        /// The target of the transfer, and its reason.
        transfer: AutomaticTransfer,
    },
    /// The disks of a removed member's machine are wiped, so that a new member can use the machine.
    Recycled {
        /// The removed member.
        member: NodeId,
        /// The machine's new member id.
        next: NodeId,
    },

    /// Some or all machines are healed, and no new faults are injected into them.
    MachinesHealed {
        /// The healed machines.
        machines: &'a [usize],
        /// Whether all machines are healed, and not only a quorum.
        are_all: bool,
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
    /// The member's machine becomes slow or, with `None`, as fast as usual.
    Slowed(Option<Slowdown>),
    /// The member's link to a peer starts or stops losing, delaying, duplicating or reordering
    /// messages.
    Link {
        /// The peer at the receiving end of the link.
        to: NodeId,
        /// The new disturbance; `None` if the link works normally again.
        how: Option<Disturbance>,
    },
}
