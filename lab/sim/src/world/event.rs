//! The events of the simulation.

use tenure_disk::Crash;
use tenure_kv::zookeeper;
use tenure_raft::NodeId;
use tenure_replica::PeerMessage;

use crate::intervention::Intervention;
use crate::workload::{ClientResponse, Frame, OperationId, Request};
use crate::world::faults::nemesis::FaultKind;
use crate::world::network::{Cut, LaneId};

/// An event in the simulator's queue.
///
/// Machines and clients are numbered from 0. A field `start` identifies the process that the event
/// is meant for: the event is dropped if the machine has crashed or restarted since.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// An input for a member's process, which is delivered only if that process is still running.
    To { member: usize, start: u64, input: Input },
    /// A message arrives, unless its receiver is down or the receiver's machine now hosts a new
    /// member.
    Arrival { from: NodeId, to: NodeId, message: PeerMessage },
    /// This send queue has finished transmitting a message, and can transmit the next one.
    Wire(LaneId),
    /// A client's request arrives at a member.
    Request { client: usize, request: Request },
    /// A response, or the notice that there will be none, reaches a client.
    ClientResponse { client: usize, operation: OperationId, response: ClientResponse },
    /// A client's request times out.
    Timeout { client: usize, operation: OperationId },
    /// A client begins its next operation, or retries the last one.
    Act { client: usize },
    /// A client that holds or wants a lease acts.
    LeaseClient { lease_client: usize },
    /// A ZooKeeper client performs its periodic action.
    ZooKeeperClient { client: usize },
    /// A packet arrives on a ZooKeeper client's connection.
    Packet { connection: u64, packet: Box<Packet> },
    /// An operator changes the users or their permissions.
    AuthAdmin,
    /// A fault of this kind is due.
    Fault(FaultKind),
    /// A fault hits a member in the middle of work such as a new term, a membership change or a
    /// snapshot transfer.
    TargetedFault { member: usize, start: u64 },
    /// A member crashes.
    Crash { member: usize, start: u64, crash: Crash },
    /// A member that is down starts.
    Boot { member: usize, start: u64 },
    /// A paused process continues.
    Resume { member: usize, start: u64 },
    /// A member's disks have free space again, unless they were filled again after this event was
    /// scheduled.
    Emptied { member: usize, fillings: u64 },
    /// A network cut is healed.
    Mend(Cut),
    /// The links of `cut` are cut again, for half of `every_us`, as part of a partition that recurs
    /// every `every_us`. `left` is the number of repetitions after this one.
    Flap { cut: Cut, every_us: u64, left: u32 },
    /// A scripted fault or request, injected from outside the run.
    Intervention(Box<Intervention>),
}

/// A packet on the connection between a ZooKeeper client and a member.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    ToMember {
        member: usize,
        frame: Frame,
    },
    ToClient(zookeeper::Output<zookeeper::Request>),
    /// A connection reset: the member has closed the connection, or is down.
    Reset,
}

/// An event for a running process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Input {
    /// The process's timer fires: one of its deadlines may have passed.
    Timer,
    /// The delay during which the process collects input ends: it emits the jobs for all that input
    /// in one batch.
    Batch,
    /// The log worker's job is done.
    LogDone,
    /// The log worker retries after a lack of disk space.
    LogRetry,
    /// The checkpoint worker's job is done.
    CheckpointDone,
    /// The apply worker has executed its entries.
    ApplyDone,
    /// The connection to this peer is reported as broken, whether or not the peer is alive.
    Unreachable(NodeId),
}
