//! The settings, including the bounds of all queues.

/// Settings of a [`Node`](crate::Node). Durations are in microseconds, sizes in bytes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Options {
    /// The minimum time that a follower waits for a leader. Also how long a leader continues
    /// without replies from a quorum, and how long a voter refuses other candidates after it heard
    /// from a leader.
    pub election_timeout_us: u64,
    /// The maximum additional wait. Each wait is randomized, so that split votes are rare (paper
    /// §5.2). It must be much longer than an election takes; otherwise a second election begins
    /// before the first has ended.
    pub election_spread_us: u64,
    /// If set, a server that has just started waits only between this and twice this for a leader,
    /// so that a new or restarted cluster is available sooner. This does not disrupt a healthy
    /// leader, because the server begins with a pre-vote (thesis §9.6).
    pub first_election_timeout_us: Option<u64>,
    /// How often a leader sends heartbeats. Much less than the election timeout.
    pub heartbeat_interval_us: u64,
    /// After its connection to the leader broke, a follower starts a pre-vote within this time.
    pub broken_connection_spread_us: u64,
    /// A leader whose own disk has not finished a write for this long steps down.
    pub disk_stall_timeout_us: u64,
    /// Reads share a round of heartbeats. When the latest round has been in flight for this long,
    /// the next one begins without waiting for it. A lower value shortens reads over slow links,
    /// and costs more messages.
    pub read_overlap_us: u64,
    /// The maximum size of the entries in one AppendEntries (one entry may be larger).
    pub max_append_bytes: usize,
    /// How many appends may be in flight to one follower.
    pub max_inflight_messages: usize,
    /// The maximum number of bytes of appends in flight to one follower. The actual limit is
    /// measured: what the link to it carries in two round trips.
    pub max_inflight_bytes: usize,
    /// How many bytes of uncommitted entries a leader may have before it refuses more.
    pub max_uncommitted_bytes: usize,
    /// The maximum size of a command.
    pub max_command_bytes: usize,
    /// How many bytes of entries are applied in one batch.
    pub max_apply_bytes: usize,
    /// How many bytes of applied entries stay in memory for followers that are a little behind. For
    /// each that is further behind, up to about as much is read ahead from the disk. Entries that
    /// no follower is known to need are limited to 1/32 of this.
    pub max_recent_bytes: usize,
    /// A follower with more bytes of entries in memory takes no further ones while it has committed
    /// entries to apply: backpressure from a slow state machine.
    pub max_backlog_bytes: usize,
    /// How many bytes of out-of-order appends a follower keeps.
    pub max_out_of_order_bytes: usize,
    /// The size of a snapshot's chunks.
    pub snapshot_chunk_bytes: usize,
    /// How many reads may wait for confirmation.
    pub max_waiting_reads: usize,
    /// Whether the cluster was created by another Raft implementation, which leads the terms below
    /// [`Term::FENCE`](crate::Term::FENCE). It must be the same on all servers. See
    /// [`Node::allow_switch`](crate::Node::allow_switch).
    pub inherits_log: bool,
    /// The lowest term to campaign in. A cluster that was restored from a backup uses it to
    /// continue above the terms of the lost one. It may differ between servers. At most
    /// [`Term::MAX_START`](crate::Term::MAX_START).
    pub min_term: crate::Term,
    /// Terms up to this one are adopted at once even from an unknown leader: see
    /// [`Node::believed_term`](crate::Node::believed_term). A server that joins a cluster with a
    /// `min_term` needs it.
    pub plausible_term: crate::Term,
}

impl Default for Options {
    /// etcd's timeouts (1 s and 100 ms), and bounds for a server that shares its machine.
    fn default() -> Options {
        Options {
            election_timeout_us: 1_000_000,
            election_spread_us: 1_000_000,
            first_election_timeout_us: None,
            heartbeat_interval_us: 100_000,
            broken_connection_spread_us: 20_000,
            disk_stall_timeout_us: 2_000_000,
            read_overlap_us: 1_000,
            max_append_bytes: 1 << 20,
            max_inflight_messages: 1024,
            max_inflight_bytes: 512 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_command_bytes: 2 << 20,
            max_apply_bytes: 4 << 20,
            max_recent_bytes: 32 << 20,
            max_backlog_bytes: 128 << 20,
            max_out_of_order_bytes: 4 << 20,
            snapshot_chunk_bytes: 256 << 10,
            max_waiting_reads: 1 << 16,
            inherits_log: false,
            min_term: crate::Term(0),
            plausible_term: crate::Term(0),
        }
    }
}

impl Options {
    /// Validates the options.
    pub fn check(&self) -> Result<(), OptionsError> {
        if self.heartbeat_interval_us == 0
            || self.heartbeat_interval_us * 2 > self.election_timeout_us
        {
            return Err(OptionsError::HeartbeatTooSlow);
        }
        let bounds = [
            self.max_append_bytes,
            self.max_inflight_messages,
            self.max_inflight_bytes,
            self.max_uncommitted_bytes,
            self.max_command_bytes,
            self.max_apply_bytes,
            self.snapshot_chunk_bytes,
            self.max_waiting_reads,
        ];
        if bounds.contains(&0) { Err(OptionsError::ZeroBound) } else { Ok(()) }
    }

    /// How many bytes of applied entries stay in memory though no follower is known to lack them: a
    /// server may become the leader of others that are a moment behind it.
    pub(crate) fn spare_recent_bytes(&self) -> usize {
        self.max_recent_bytes / 32
    }

    /// How long a follower may leave everything unacknowledged before it is probed for its
    /// progress.
    pub(crate) fn retransmit_after_us(&self) -> u64 {
        (3 * self.heartbeat_interval_us).max(self.election_timeout_us / 2)
    }
}

/// Why the options are invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OptionsError {
    /// Followers would campaign between two heartbeats.
    #[error("the heartbeat interval must not be zero, nor more than half of the election timeout")]
    HeartbeatTooSlow,
    /// A bound of zero would block forever.
    #[error("limits must not be zero")]
    ZeroBound,
}
