//! The events of the simulation.

use tenure_disk::Crash;
use tenure_kv::zookeeper;
use tenure_raft::NodeId;
use tenure_replica::PeerMessage;

use crate::intervention::Intervention;
use crate::workload::{ClientResponse, Frame, OperationId, Request};
use crate::world::faults::nemesis::FaultKind;
use crate::world::network::{Cut, Way};

/// An event at a point of simulated time. Members and clients are numbered from 0; `start` is the
/// start of the member that the event is meant for.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// An event for the process of a member, if that is still running.
    To { member: usize, start: u64, input: Input },
    /// A message arrives, if the machine is still the member that it is addressed to.
    Arrival { from: NodeId, to: NodeId, message: PeerMessage },
    /// A message has been transmitted: the next one in its lane may be.
    Wire(Way),
    /// A client's request arrives.
    Request { client: usize, request: Request },
    /// A response, or the notice that there will be none, reaches a client.
    ClientResponse { client: usize, operation: OperationId, response: ClientResponse },
    /// A client's request times out.
    Timeout { client: usize, operation: OperationId },
    /// A client begins its next operation, or retries the last one.
    Act { client: usize },
    /// A client that holds or wants a lease acts.
    LeaseClient { lease_client: usize },
    /// A client of ZooKeeper acts.
    ZooKeeperClient { client: usize },
    /// Something arrives on one of their connections.
    Packet { connection: u64, packet: Box<Packet> },
    /// An operator changes the users or their permissions.
    AuthAdmin,
    /// It is time for a fault of some kind.
    Fault(FaultKind),
    /// A fault hits a member that has just begun something.
    TargetedFault { member: usize, start: u64 },
    /// A member crashes.
    Crash { member: usize, start: u64, crash: Crash },
    /// A member that is down starts.
    Boot { member: usize, start: u64 },
    /// A paused process continues.
    Resume { member: usize, start: u64 },
    /// A member's disk has free space again, if the machine is still the same member.
    Emptied { member: usize, fillings: u64 },
    /// A cut is healed.
    Mend(Cut),
    /// A repeated cut happens once more, for half of `every_us`, and this many times after that.
    Flap { cut: Cut, every_us: u64, left: u32 },
    /// An external intervention.
    Intervention(Box<Intervention>),
}

/// What travels on a connection of a client of ZooKeeper.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    ToMember {
        member: usize,
        frame: Frame,
    },
    ToClient(zookeeper::Output<zookeeper::Request>),
    /// The member has closed it, or does not know it.
    Reset,
}

/// An event for a running process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Input {
    /// A deadline may have come.
    Timer,
    /// Messages that have arrived are handled.
    Batch,
    /// The job of the log is done.
    LogDone,
    /// There may be space for the log again.
    LogRetry,
    /// The job of the checkpoints is done.
    CheckpointDone,
    /// The worker has executed entries.
    ApplyDone,
    /// A connection broke, or seems to have.
    Unreachable(NodeId),
}
