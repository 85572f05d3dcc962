//! The observable events of a run: one typed value for each thing that happens.
//!
//! They are the simulated world's only output. Checkers, the trace, the coverage counts, and any
//! visualisation are based on them. They borrow their content, so creating one costs nothing, and a
//! run without a listener is as fast as one without observations.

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
    ChangeFailure, Changed, CheckpointDone, CheckpointJob, LogJob, MemberChange, PeerMessage,
    RequestId,
};
use tenure_store::Caller;
use tenure_store::watch::WatchResponse;

use crate::plan::Disturbance;
use crate::workload::{Action, ClientResponse, Content, LeaseAction, OperationId, Response};

pub(crate) use hash::hash_message;
pub(crate) use message::ShownMessage;
pub use reply::Reply;
pub use views::{DiskPart, MemberError, MemberView, Recovered};
pub use zookeeper::Traffic;

/// The levels of detail of a trace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Detail {
    /// Changes of state: faults, elections, commits, responses to operators.
    Short,
    /// Every message, every write and every operation as well.
    Full,
    /// Also observations that follow from others, which no trace shows.
    Everything,
}

/// What happens to a message that a member sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sending {
    /// It is sent at once.
    Leaves,
    /// It waits until the link has carried the earlier messages.
    Waits,
    /// There is no connection, and the sender knows it.
    Fails,
}

/// Something that happens. Machines and clients are numbered from 0. A machine that is emptied
/// becomes another member.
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
        /// What happens to it.
        sending: Sending,
    },
    /// Too much waits for a link already: the message is returned to the sender.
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
        /// Whether the receiver accepts messages from this sender at all.
        is_heard: bool,
    },
    /// A member has handled the message that has just arrived.
    Handled {
        /// The member, after it.
        member: MemberView<'a>,
    },
    /// A member learns that a connection broke.
    Disconnected {
        /// The member.
        member: NodeId,
        /// The other end.
        peer: NodeId,
    },

    // ---- What members do
    /// The Raft core of a member reports a change: of its role, its term, the members, the commit
    /// index.
    Raft {
        /// The member. Its state may have changed since.
        member: MemberView<'a>,
        /// The change.
        event: &'a Event,
    },
    /// An entry is reported as committed for the first time. Entries come in order, each once.
    Committed {
        /// Its place in the log.
        entry: EntryId,
        /// Its time, by the cluster's clock.
        time: ClusterTime,
        /// In whose name it was proposed, if users were enabled.
        caller: Option<&'a Caller>,
        /// What it contains.
        content: &'a Content,
    },
    /// A member has done all its current work.
    Settled {
        /// The member.
        member: MemberView<'a>,
        /// The jobs that wait for the worker of its log.
        log_jobs: &'a VecDeque<LogJob>,
        /// The jobs that wait for the worker of its checkpoints.
        checkpoint_jobs: &'a VecDeque<CheckpointJob<Kv>>,
        /// Whether a worker has a job.
        is_busy: bool,
    },
    /// The worker of a log begins a job.
    LogJobBegun {
        /// The member.
        member: NodeId,
        /// The job.
        job: &'a LogJob,
        /// How long it takes.
        takes_us: u64,
    },
    /// There is no space for the job that was begun: it waits.
    LogJobWaits {
        /// The member.
        member: NodeId,
    },
    /// The job that was begun last is done. What it wrote is durable.
    LogJobDone {
        /// The member.
        member: NodeId,
    },
    /// A worker begins to execute long-running entries.
    ApplyBegun {
        /// The member.
        member: NodeId,
        /// How long it takes.
        takes_us: u64,
    },
    /// The worker of the checkpoints begins a job.
    CheckpointJobBegun {
        /// The member.
        member: MemberView<'a>,
        /// The job.
        job: &'a CheckpointJob<Kv>,
        /// How long it takes, in addition to the time for its bytes.
        takes_us: u64,
    },
    /// The disk has done that job. The member is notified when the time is over.
    CheckpointJobDone {
        /// The member.
        member: NodeId,
        /// The result.
        done: &'a CheckpointDone,
        /// The state that it has installed.
        installed: Option<&'a Kv>,
        /// Whether a bit was flipped in the read data.
        is_misread: bool,
    },

    // ---- Clients
    /// A client makes a request, or retries it.
    Invoked {
        /// The client.
        client: usize,
        /// The operation.
        operation: OperationId,
        /// The request.
        action: Action,
        /// The member that it asks.
        member: NodeId,
        /// It has a session, and can ask as often as it likes: the operation is executed once.
        is_repeatable: bool,
    },
    /// A member receives a client's request, and responds when it can.
    Accepted {
        /// The member.
        member: NodeId,
        /// The operation.
        operation: OperationId,
        /// The request.
        action: Action,
    },
    /// A request arrives where no process runs.
    Rejected {
        /// The operation.
        operation: OperationId,
    },
    /// A member responds to a client.
    Answered {
        /// The member.
        member: NodeId,
        /// The operation.
        operation: OperationId,
        /// The request.
        action: Action,
        /// In whose name it was made, if users were enabled.
        caller: Option<&'a Caller>,
        /// The response.
        response: Response<'a>,
    },
    /// The response reaches the client, or the client times out.
    Completed {
        /// The client.
        client: usize,
        /// The operation.
        operation: OperationId,
        /// The request.
        action: Action,
        /// The outcome, as the client knows it.
        response: ClientResponse,
    },

    // ---- Clients that wait
    /// A client begins a watch on a member.
    WatchBegun {
        /// The client.
        watcher: usize,
        /// The member.
        member: NodeId,
        /// The first key and the last one.
        keys: [u8; 2],
        /// The first revision that it has not received.
        next: i64,
        /// It reads all responses at once, and the member has everything that it needs: no
        /// compaction may end it.
        must_last: bool,
    },
    /// It receives a response.
    WatchTold {
        /// The client.
        watcher: usize,
        /// The response.
        response: &'a WatchResponse,
    },
    /// Something happens on a connection of a client of ZooKeeper.
    ZooKeeper {
        /// The client.
        client: usize,
        /// The connection.
        connection: u64,
        /// The member at its other end.
        member: NodeId,
        /// What happens.
        traffic: Traffic<'a>,
    },
    /// A client sends a member a request about a lease.
    LeaseAsked {
        /// The member.
        member: NodeId,
        /// The number of the request.
        request: RequestId,
        /// The request.
        action: LeaseAction,
    },
    /// The member responds.
    LeaseCompleted {
        /// The member.
        member: NodeId,
        /// The number of the request.
        request: RequestId,
        /// The response.
        reply: &'a Reply,
    },

    // ---- Processes
    /// A member starts.
    Started {
        /// The member.
        member: MemberView<'a>,
        /// The recovered content of its log.
        recovered: &'a Recovered,
        /// The names of files that the next power loss could still destroy.
        unsynced_names: &'a [String],
        /// Whether the end of its log was torn, and cut off.
        is_torn: bool,
    },
    /// A member has to stop, or cannot start.
    Stopped {
        /// The member.
        member: NodeId,
        /// The cause.
        error: &'a MemberError,
        /// Whether it was about to start.
        is_starting: bool,
        /// Its disk is full, and it has reserved the space that it needs to continue.
        has_reserve: bool,
    },
    /// A planned crash hits a member during its recovery.
    RecoveryInterrupted {
        /// The member.
        member: NodeId,
    },
    /// A member finds its disk corrupted, or is known to have had another one. It never starts
    /// again.
    DamageFound {
        /// The member.
        member: NodeId,
        /// The damage; `None` if the other members have detected it.
        error: Option<&'a MemberError>,
    },
    /// A process dies, alone or with its machine.
    Crashed {
        /// The member.
        member: NodeId,
        /// The kind of crash.
        crash: Crash,
        /// Whether that was planned for the middle of a job.
        is_in_job: bool,
    },

    // ---- Faults
    /// Links are cut, each in one direction between two machines.
    Cut {
        /// Which parts of the network no longer reach each other.
        name: &'a str,
        /// The links.
        links: &'a [(usize, usize)],
        /// How many more times this cut will be repeated.
        repeats: u32,
    },
    /// These links work again, unless another cut includes them too.
    Healed {
        /// The same description as when they were cut.
        name: &'a str,
        /// The links.
        links: &'a [(usize, usize)],
    },
    /// Another fault of a member.
    Fault {
        /// The member.
        member: NodeId,
        /// The fault.
        fault: Fault<'a>,
    },
    /// An unknown peer sends a message to a member.
    UnknownPeerSpoke {
        /// The member, before it handles the message.
        member: MemberView<'a>,
        /// The sender's id that the unknown peer claims.
        from: NodeId,
        /// The message.
        message: &'a PeerMessage,
        /// Whether the member has no leader, and has to accept the message.
        is_heard: bool,
    },
    /// A member has handled an unknown peer's message, and did not have to accept it.
    UnknownPeerIgnored {
        /// The member, after it.
        member: MemberView<'a>,
    },

    // ---- Operators
    /// An operator asks a member for a membership change.
    ChangeAsked {
        /// The member.
        member: MemberView<'a>,
        /// The number of the request.
        request: RequestId,
        /// The change.
        change: &'a MemberChange,
        /// Whether it is to be made even if too few members are reachable.
        force: bool,
    },
    /// The member responds.
    ChangeCompleted {
        /// The member.
        member: MemberView<'a>,
        /// The number of the request.
        request: RequestId,
        /// The requested change.
        change: &'a MemberChange,
        /// The outcome.
        outcome: &'a Result<Changed, ChangeFailure>,
    },
    /// An operator asks the core of a leader for other members.
    MembersProposed {
        /// The leader.
        member: NodeId,
        /// The wanted members.
        target: &'a Configuration,
        /// Whether it is to be done even if too few members are reachable.
        force: bool,
        /// The entry that begins the change, or the reason of the refusal.
        result: &'a Result<EntryId, ChangeError>,
    },
    /// The machine of a removed member is emptied.
    Recycled {
        /// The old member.
        member: NodeId,
        /// The new member that the machine can become.
        next: NodeId,
    },

    // ---- The phases of a run
    /// The phase of faults is over.
    FaultsEnded {
        /// The running members.
        members: &'a [MemberView<'a>],
    },
    /// These machines are healed, and nothing breaks any more.
    MachinesHealed {
        /// The machines.
        machines: &'a [usize],
        /// Whether these are all machines.
        are_all: bool,
    },
    /// A healed cluster has not reached its goal for too long.
    Stuck {
        /// The goal.
        goal: Goal,
        /// The time without any progress.
        idle_us: u64,
        /// The state of all members.
        state: &'a str,
    },
    /// Everything is healed and nothing is pending.
    AtRest {
        /// The members.
        members: &'a [MemberView<'a>],
    },

    // ---- For listeners alone (at the end: the order of what is above is part of each trace hash)
    /// A message is on its way, and will arrive. Only listeners receive this.
    Departed {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message.
        message: &'a PeerMessage,
        /// When it arrives, in simulated time.
        at_us: u64,
        /// When it arrives a second time, if it is duplicated.
        again_at_us: Option<u64>,
    },
}

/// A fault of a member, or its end.
#[derive(Clone, Copy, Debug)]
pub enum Fault<'a> {
    /// Its process is paused.
    Paused {
        /// For how long.
        lasts_us: u64,
    },
    /// Its process continues as if nothing had happened.
    Resumed,
    /// A disk stalls from now on.
    DiskStalled {
        /// Which disk.
        disk: DiskPart,
        /// For how long.
        lasts_us: u64,
    },
    /// An operation of a disk will fail.
    DiskFails {
        /// Which disk.
        disk: DiskPart,
        /// Which operation, and the error.
        fault: DiskFault,
    },
    /// Its disk is filled by other programs.
    DiskFilled {
        /// For how long.
        lasts_us: u64,
    },
    /// Its disk has free space again.
    DiskHasSpace,
    /// Synced data was corrupted.
    DiskRotted {
        /// The damage.
        what: &'a str,
    },
    /// It is lost for good, with its disk.
    Gone,
    /// Its clock jumps ahead, and runs at another rate.
    ClockChanged {
        /// The new rate; 1,000,000 is exact.
        rate_ppm: u64,
        /// The size of the jump.
        jump_us: u64,
    },
    /// Its link to another member is disturbed, or no longer.
    Link {
        /// The other member.
        to: NodeId,
        /// In which way.
        how: Option<Disturbance>,
    },
}

/// The goals of a healed cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// The healed majority acknowledges a write.
    Progress,
    /// All members are equal, and nothing is pending.
    Convergence,
    /// A membership change is made during a transfer of leadership.
    Change,
    /// All leases that are not renewed have expired, and all watchers are up to date.
    NobodyWaits,
}

impl Observation<'_> {
    /// The level of detail at which it is shown.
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
