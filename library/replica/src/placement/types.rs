//! The setting, messages and decisions of leader placement.

use tenure_raft::{Index, NodeId, Term, Time};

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
    /// The leader's links do not carry the load, so an automatic transfer to it is undone.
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
        /// The sender's commit index, by which its followers measure their lag.
        commit_index: Index,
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

/// The id of a probe. The ids of one member's probes never decrease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ProbeId {
    /// The sender's incarnation number, which counts its starts.
    pub incarnation: u64,
    /// The time on the sender's clock, which is never compared with another clock.
    pub sent_at: Time,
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
    /// The number of recent automatic transfers that extend the target's hold time; 0 if an
    /// operator chose the target.
    pub attempts: u32,
}

/// A member's recent measurements, in microseconds.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct LatencyReport {
    /// The round-trip time to each peer that responds.
    pub round_trips_us: Vec<(NodeId, u32)>,
    /// The duration of a log write, including its sync.
    pub disk_us: u32,
    /// The time for which a runnable thread waits for a CPU.
    pub scheduling_us: u32,
    /// Whether the member accepts automatic transfers, keeps up with applying, and has disk space.
    pub can_lead: bool,
    /// The time since the member last received any bytes of an entry or a snapshot; `None` while
    /// it is busy with those that it has, and in a member's own status.
    pub idle_us: Option<u64>,
}

impl LatencyReport {
    pub(crate) fn round_trip_us(&self, peer: NodeId) -> Option<u32> {
        self.round_trips_us.iter().find(|(id, _)| *id == peer).map(|&(_, us)| us)
    }
}
