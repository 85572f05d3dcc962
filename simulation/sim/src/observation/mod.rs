//! The observable events of a run: those of the simulated cluster, and the [`Activity`] of its
//! clients. Checkers, the trace, the coverage counts and any visualisation are based on them.

mod hash;
mod reply;
mod zookeeper;

use std::fmt;

use tenure_raft::{ClusterTime, EntryId, Index, NodeId};
use tenure_replica::RequestId;
use tenure_sim_cluster::observation;
use tenure_store::Caller;
use tenure_store::watch::WatchResponse;

use crate::workload::{
    Action, ClientResponse, Content, Fate, LeaseAction, OperationId, Response, WriteName,
};

pub(crate) use hash::{hash_message, hash_observation};
pub use reply::Reply;
pub(crate) use tenure_sim_cluster::observation::ShownMessage;
pub use tenure_sim_cluster::observation::{DiskPart, Fault, MemberError, RecoveredLog, Sending};
pub use zookeeper::Traffic;

/// An observable event of a simulated run of the key-value store.
pub type Observation<'a> = observation::Observation<'a, Activity<'a>>;

/// A read-only view of a running member.
pub type MemberView<'a> = observation::MemberView<'a>;

/// An event that concerns the store's clients or the phases of a run. Clients are numbered from 0.
#[derive(Clone, Copy, Debug)]
pub enum Activity<'a> {
    /// An entry is reported as committed for the first time. Entries come in order, each once.
    Committed {
        /// The entry's index and term.
        entry: EntryId,
        /// The time that the leader stamped on the entry, on a cluster-wide clock that runs only
        /// while there is a leader.
        time: ClusterTime,
        /// Whether the entry is the first of its term, in a cluster that has a feature level.
        begins_term: bool,
        /// The user on whose behalf the entry was proposed, if authentication was enabled.
        caller: Option<&'a Caller>,
        /// The decoded content of the entry.
        content: &'a Content,
        /// The size of the state after the entry, in bytes. It is known only in runs with a quota.
        state_bytes: Option<u64>,
    },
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
        /// The write's key or serial number, with which it is executed at most once however often
        /// it is retried.
        name: Option<WriteName>,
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
    Responded {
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
        /// For an exactly-once write, the index of the entry from which the member has the
        /// response, and the fate of that entry at this member.
        attempt: Option<(Index, Fate)>,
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
        /// Whether the watch must survive compactions. It must if the client reads every response
        /// at once, and the member has not yet compacted the start revision.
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
    /// The run's first phase, in which faults are injected, is over.
    FaultsEnded {
        /// The running members.
        members: &'a [MemberView<'a>],
    },
    /// A healed cluster has reached a goal within the time limit.
    Reached {
        /// The goal that was reached.
        goal: Goal,
    },
    /// A run has to go on without knowing whether the cluster would have reached a goal.
    Untested {
        /// The goal that was not tested.
        goal: Goal,
        /// The circumstance that prevented the test.
        reason: &'static str,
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
    /// The run has reached its final state: all faults have ended, all members have applied all
    /// committed entries, and nothing is pending.
    AtRest {
        /// The running members of the committed configuration.
        members: &'a [MemberView<'a>],
    },
}

/// A liveness goal that the cluster must reach within a time limit after the faults have ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// The cluster serves a write and a read, once the faults have ended for a quorum of its
    /// members.
    Progress,
    /// All members have equal states, and nothing is pending.
    Convergence,
    /// A membership change that is requested during a transfer of leadership completes.
    Change,
    /// All leases that are not renewed have expired, and all watchers are up to date.
    NobodyWaits,
}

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

impl Detail {
    /// The lowest level of detail at which a trace includes `observation`.
    pub fn from_observation(observation: &Observation<'_>) -> Detail {
        match observation {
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
            | Observation::AutomaticTransfer { .. }
            | Observation::Recycled { .. }
            | Observation::MachinesHealed { .. }
            | Observation::Workload(Activity::Stuck { .. }) => Detail::Short,
            Observation::Sent { .. }
            | Observation::Returned { .. }
            | Observation::Lost { .. }
            | Observation::Arrived { .. }
            | Observation::Disconnected { .. }
            | Observation::Workload(
                Activity::Committed { .. }
                | Activity::Reached { .. }
                | Activity::Untested { .. }
                | Activity::Invoked { .. }
                | Activity::Completed { .. }
                | Activity::WatchBegun { .. }
                | Activity::WatchTold { .. }
                | Activity::ZooKeeper { .. }
                | Activity::LeaseAsked { .. }
                | Activity::LeaseCompleted { .. },
            )
            | Observation::LogJobBegun { .. }
            | Observation::LogJobWaits { .. }
            | Observation::LogJobDone { .. }
            | Observation::ApplyBegun { .. }
            | Observation::CheckpointJobBegun { .. }
            | Observation::CheckpointJobDone { .. }
            | Observation::UnknownPeerSpoke { .. } => Detail::Full,
            Observation::Departed { .. }
            | Observation::Handled { .. }
            | Observation::Settled { .. }
            | Observation::Workload(
                Activity::Accepted { .. }
                | Activity::Rejected { .. }
                | Activity::Responded { .. }
                | Activity::FaultsEnded { .. }
                | Activity::AtRest { .. },
            )
            | Observation::UnknownPeerIgnored { .. } => Detail::Everything,
        }
    }
}

impl fmt::Display for Activity<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Activity::Committed { entry, content, .. } => {
                write!(f, "{entry} is committed: {}", Shown(content))
            }
            Activity::Invoked { client, operation, action, member, .. } => {
                write!(f, "c{client} → {member} {operation} {action:?}")
            }
            Activity::Completed { client, operation, action, response } => {
                write!(f, "c{client} {operation} {action:?}: {response:?}")
            }
            Activity::WatchBegun { watcher, member, keys: [first, last], next, .. } => {
                write!(
                    f,
                    "w{watcher} → {member} watches keys {first} to {last} from revision {next} on"
                )
            }
            Activity::WatchTold { watcher, response } => {
                write!(f, "w{watcher} is told {:?} up to {:?}", response.body, response.revision)
            }
            Activity::ZooKeeper { client, connection, member, traffic } => {
                write!(f, "z{client} #{connection} {member} {traffic:?}")
            }
            Activity::LeaseAsked { member, action, .. } => {
                write!(f, "a client → {member} {action:?}")
            }
            Activity::LeaseCompleted { member, request, reply } => {
                write!(f, "{member} answers {request:?} about a lease: {reply:?}")
            }
            Activity::Accepted { member, operation, .. } => {
                write!(f, "{member} takes {operation}")
            }
            Activity::Rejected { operation } => write!(f, "{operation} finds nobody"),
            Activity::Responded { member, operation, .. } => {
                write!(f, "{member} answers {operation}")
            }
            Activity::FaultsEnded { .. } => write!(f, "the time of faults is over"),
            Activity::Reached { goal } => write!(f, "the goal {goal:?} is reached"),
            Activity::Untested { goal, reason } => {
                write!(f, "the goal {goal:?} is not tested: {reason}")
            }
            Activity::Stuck { idle_us, state, .. } => {
                write!(f, "nothing for {} s: {state}", idle_us / 1_000_000)
            }
            Activity::AtRest { .. } => write!(f, "all members are at rest"),
        }
    }
}

struct Shown<'a>(&'a Content);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Content::Nothing => write!(f, "nothing"),
            Content::Configuration(configuration) => write!(f, "{configuration}"),
            Content::Operation(id, action, None) => write!(f, "{id} {action:?}"),
            Content::Operation(id, action, Some(attempt)) => {
                write!(f, "{id} {action:?} as {:?}: {:?}", attempt.name, attempt.fate)
            }
            Content::Command(command) => write!(f, "{command:?}"),
            Content::Unreadable(bytes) => write!(f, "{}", bytes.escape_ascii()),
        }
    }
}
