//! The measurements that members exchange.

use tenure_raft::{NodeId, Time};

/// The id of a probe. The ids of one member's probes never decrease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ProbeId {
    /// The sender's incarnation number, which counts its starts.
    pub incarnation: u64,
    /// The time on the sender's clock, which is never compared with another clock.
    pub sent_at: Time,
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
    /// The upper quartile of that time; 0 if the member does not report it.
    pub high_scheduling_us: u32,
    /// Whether the member accepts automatic transfers, keeps up with applying, and has disk space.
    pub can_lead: bool,
    /// The time since the member last received any bytes of an entry or a snapshot; `None` while
    /// it is busy with those that it has, and in a member's own status.
    pub idle_us: Option<u64>,
    /// The time from the arrival of a client's write until it is applied at this member; `None`
    /// without recent writes, and in a member's own status.
    pub write_us: Option<u32>,
    /// The result of the member's recent bandwidth test: whether its links could carry the load.
    /// `None` if it has none.
    pub carries_load: Option<bool>,
}

impl LatencyReport {
    pub(crate) fn round_trip_us(&self, peer: NodeId) -> Option<u32> {
        self.round_trips_us.iter().find(|(id, _)| *id == peer).map(|&(_, us)| us)
    }
}
