//! The setting, messages and decisions of leader placement.

use tenure_raft::{Index, NodeId, Term};

use crate::health::report::{LatencyReport, ProbeId};

/// The part that a member takes in leader placement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaderPlacement {
    /// The member neither sends probes nor responds to them. While such a voter is running, no
    /// leader of the cluster transfers its leadership automatically.
    Off,
    /// The member measures and reports latencies, but is neither the source nor the target of an
    /// automatic transfer.
    MeasureOnly,
    /// The member also transfers its leadership to a clearly faster member, or to one with a higher
    /// election priority, and accepts such transfers.
    On,
}

/// The reason for an automatic leadership transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransferReason {
    /// The leader's round trips to a quorum are slow.
    SlowNetwork,
    /// The leader's log writes are slow.
    SlowDisk,
    /// The leader's process waits too long for a CPU.
    SchedulingDelay,
    /// The target has a higher election priority.
    Priority,
    /// The target reaches voters that the leader does not, not even through a relay.
    Connectivity,
    /// The leader has an [`Impediment`].
    Impeded,
    /// The leader's links with a quorum carry no entries, or no forwarded writes.
    Stalled,
    /// Clients wait clearly longer than before an automatic transfer, so it is undone.
    Congested,
}

impl TransferReason {
    /// All reasons.
    pub const ALL: [TransferReason; 8] = [
        Self::SlowNetwork,
        Self::SlowDisk,
        Self::SchedulingDelay,
        Self::Priority,
        Self::Connectivity,
        Self::Impeded,
        Self::Stalled,
        Self::Congested,
    ];

    /// Whether the leader gives way because it has failed to replicate.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Stalled | Self::Congested)
    }

    /// The reason's name in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::SlowNetwork => "slow_network",
            Self::SlowDisk => "slow_disk",
            Self::SchedulingDelay => "scheduling_delay",
            Self::Priority => "priority",
            Self::Connectivity => "connectivity",
            Self::Impeded => "impeded",
            Self::Stalled => "stalled",
            Self::Congested => "congested",
        }
    }
}

/// A reason why a member should not lead. Other components report it, and leader placement decides
/// whether, and to whom, the member gives way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Impediment {
    /// The member has repeatedly failed to apply the entry at this index.
    CannotApply(Index),
    /// The member cannot continue the backup after the entry at this index.
    CannotBackUp(Index),
    /// The cluster must continue with the state that the given member has.
    LacksState(NodeId),
    /// A call of the state machine does not return, while the given member's machine works.
    MachineBlocked(NodeId),
}

/// A leadership transfer that a leader has started by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AutomaticTransfer {
    /// The member that is to become the leader.
    pub target: NodeId,
    /// The reason for the transfer.
    pub reason: TransferReason,
    /// The estimated latency of a write with the current leader, in microseconds. Both latencies
    /// are 0 if the decision was made without estimates.
    pub latency_us: u64,
    /// The estimated latency of a write with the target as the leader, in microseconds.
    pub target_latency_us: u64,
}

impl AutomaticTransfer {
    pub(crate) fn without_estimates(target: NodeId, reason: TransferReason) -> AutomaticTransfer {
        AutomaticTransfer { target, reason, latency_us: 0, target_latency_us: 0 }
    }
}

/// A message with which members measure their latencies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PlacementMessage {
    /// A request for an immediate reply, which each member periodically sends to all others.
    Probe {
        /// The id that the reply must repeat.
        id: ProbeId,
        /// The sender's latest leadership transfer, if it is recent.
        transfer: Option<TransferNotice>,
        /// The longest recent wait of a command, in microseconds, which delays the sender's timers.
        /// Followers remember their leader's, in case they succeed it.
        longest_wait_us: u64,
        /// The sender's applied index, by which the other members measure their lag.
        applied_index: Index,
        /// The size of the bandwidth test that the sender asks its followers for; 0 for none.
        test_bytes: u32,
    },
    /// A probe of the given size, for a bandwidth test. It travels like an entry.
    BulkProbe {
        /// The id that the reply must repeat.
        id: ProbeId,
        /// The size of the padding.
        bytes: u32,
    },
    /// The response to a probe.
    Reply {
        /// The id of the probe.
        id: ProbeId,
        /// The responder's measurements.
        report: LatencyReport,
        /// The attempt number of the oldest unfinished write that the responder has forwarded to
        /// the prober.
        oldest_forward: Option<u64>,
    },
}

/// A leader's announcement of a transfer, from which later leaders learn how leadership has moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferNotice {
    /// The term in which the transfer began.
    pub term: Term,
    /// The member that was to become the leader.
    pub target: NodeId,
    /// The reason for an automatic transfer; `None` if an operator chose the target.
    pub reason: Option<TransferReason>,
    /// The number of strikes with which the target is now barred from further automatic transfers;
    /// 0 if this transfer adds none.
    pub attempts: u32,
    /// The time by which clients' writes took longer than the leader's round trips and disks
    /// explain, in microseconds. The successor is compared with that.
    pub queueing_us: u32,
}
