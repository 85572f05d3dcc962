//! The events of the simulation.

use tenure_disk::Crash;
use tenure_raft::NodeId;
use tenure_replica::PeerMessage;

use crate::nemesis::FaultKind;
use crate::network::{Cut, LaneId};

/// An event in the simulator's queue.
///
/// Machines are numbered from 0. A field `generation` identifies the process that the event
/// is meant for: the event is dropped if the machine has crashed or restarted since.
#[derive(Clone, Debug)]
pub(crate) enum Event<E> {
    /// An input for a member's process, which is delivered only if that process is still running.
    To { member: usize, generation: u64, input: Input },
    /// A message arrives, unless its receiver is down or the receiver's machine now hosts a new
    /// member.
    Arrival { from: NodeId, to: NodeId, message: PeerMessage },
    /// This send queue has finished transmitting a message, and can transmit the next one.
    Wire(LaneId),
    /// A fault of this kind is due.
    Fault(FaultKind),
    /// A fault hits a member in the middle of work such as a new term, a membership change or a
    /// snapshot transfer.
    TargetedFault { member: usize, generation: u64 },
    /// A member crashes.
    Crash { member: usize, generation: u64, crash: Crash },
    /// A member that is down starts.
    Start { member: usize, generation: u64 },
    /// A period begins in which a process that is short of CPU time is mostly paused.
    Throttle { member: usize },
    /// A paused process continues.
    Resume { member: usize, generation: u64 },
    /// A member's disks have free space again, unless they were filled again after this event was
    /// scheduled.
    Emptied { member: usize, fillings: u64 },
    /// A network cut is healed.
    Mend(Cut),
    /// The links of `cut` are cut again, for half of `every_us`, as part of a partition that recurs
    /// every `every_us`. `left` is the number of repetitions after this one.
    Flap { cut: Cut, every_us: u64, left: u32 },
    /// An event that the workload has scheduled.
    Workload(E),
}

/// An event for a running process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Input {
    /// The process's timer fires: one of its deadlines may have passed.
    Timer,
    /// The batching delay ends: the process dispatches the messages, disk writes and other jobs for
    /// all input that it has received during the delay.
    Batch,
    /// The log worker's job is done.
    LogDone,
    /// The log worker retries after a lack of disk space.
    LogRetry,
    /// The checkpoint worker's job is done.
    CheckpointDone,
    /// The apply worker has executed its entries.
    ApplyDone,
    /// The thread that measures the scheduling delay wakes up, which was due at `due_us`.
    WakeUp { due_us: u64 },
    /// A part of a large message from this peer has arrived.
    Receiving(NodeId),
    /// The connection to this peer is reported as broken, whether or not the peer is alive.
    Unreachable(NodeId),
}
