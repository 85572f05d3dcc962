//! The settings of a node, including the limits of all its queues.

/// Settings of a [`Node`](crate::Node). Durations are in microseconds, sizes in bytes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Options {
    /// The minimum election timeout: how long a follower waits for a message from the leader. This
    /// is also how long a leader continues without responses from a quorum, and how long a voter
    /// refuses candidates after a message from the leader.
    pub election_timeout_us: u64,
    /// The maximum random time that is added to each election timeout, so that split votes are rare
    /// (paper §5.2). It must be much longer than an election takes; otherwise a second election
    /// begins before the first has ended.
    pub election_spread_us: u64,
    /// The time beyond `election_timeout_us` for which a leader continues without responses from a
    /// quorum. On a long link, each packet that TCP sends again delays them by a round trip.
    pub quorum_grace_us: u64,
    /// An optional shorter election timeout for a server that has just started, so that a new or
    /// restarted cluster is available sooner. The server waits between this time and twice this
    /// time. This does not disrupt a healthy leader, because the server begins with a pre-vote
    /// (thesis §9.6).
    pub first_election_timeout_us: Option<u64>,
    /// The interval between a leader's heartbeats. It should be much less than the election
    /// timeout, and must be at most half of it.
    pub heartbeat_interval_us: u64,
    /// The maximum random delay before a follower starts a pre-vote after its connection to the
    /// leader broke.
    pub broken_connection_spread_us: u64,
    /// The shortest time after which a pending disk write or log read counts as stalled. A server
    /// with such a write does not campaign. A leader steps down if its write also takes three times
    /// as long as those of a quorum without it, or its read three times as long as its writes.
    pub disk_stall_timeout_us: u64,
    /// How long a new linearizable read may wait for the previous reads' heartbeat round to finish.
    /// After that, the leader starts another round in parallel. A lower value reduces read latency
    /// over slow links, and costs more messages.
    pub read_overlap_us: u64,
    /// The time by which a follower's acknowledgements must trail a quorum's for it to count as
    /// distant; `None` if none does. The leader tells a distant follower of a commit without
    /// waiting for its acknowledgement, which saves its clients that time, and costs a reply.
    pub distant_follower_us: Option<u64>,
    /// The maximum total size of the entries in one AppendEntries. A single entry may exceed it.
    pub max_append_bytes: usize,
    /// The maximum number of appends or snapshot chunks in flight to one follower.
    pub max_inflight_messages: usize,
    /// The upper limit on the bytes in flight to one follower. Below it, the actual limit adapts to
    /// the link: about what the link to the follower carries in two round trips, or in 100 ms if
    /// that is longer.
    pub max_inflight_bytes: usize,
    /// The total size of a leader's uncommitted entries above which it rejects proposals. Up to
    /// that size it accepts any command, so the entries may exceed it by one command.
    pub max_uncommitted_bytes: usize,
    /// The maximum size of a command.
    pub max_command_bytes: usize,
    /// The maximum total size of the entries in one `Effect::Apply`. A single entry may exceed it.
    pub max_apply_bytes: usize,
    /// The maximum size of the log's in-memory cache, which keeps applied entries for followers
    /// that lag slightly. Entries that no follower is known to need are limited to 1/32 of this.
    /// For each follower that lags further, up to about this many bytes are read ahead from disk.
    pub max_recent_bytes: usize,
    /// A follower drops new appends while its entries in memory exceed this size and it still has
    /// committed entries to apply. This provides backpressure from a slow state machine.
    pub max_backlog_bytes: usize,
    /// The maximum total size of the out-of-order appends that a follower buffers.
    pub max_out_of_order_bytes: usize,
    /// The maximum size of a snapshot chunk. Chunks are smaller on slow links. Only one is read
    /// at a time, so this size limits the rate of a transfer from a leader whose disk is busy.
    pub snapshot_chunk_bytes: usize,
    /// The maximum number of linearizable reads that wait for the leader to confirm its leadership.
    pub max_waiting_reads: usize,
    /// The lowest term in which this server campaigns. A cluster that was restored from a backup
    /// sets it to continue above the terms of the lost cluster. It may differ between servers, and
    /// must be at most [`Term::MAX_START`](crate::Term::MAX_START).
    pub min_term: crate::Term,
    /// A term that the cluster may legitimately have reached, however far ahead of this server's
    /// own. Terms up to it are exempt from the limit on how far a message from a non-member can
    /// raise this server's term: see [`Node::believed_term`](crate::Node::believed_term). Set it on
    /// a server that joins a cluster which uses `min_term`.
    pub plausible_term: crate::Term,
}

impl Default for Options {
    /// Returns etcd's default timing (an election timeout of 1 s, heartbeats every 100 ms), and
    /// limits that suit a server on a shared machine.
    fn default() -> Options {
        Options {
            election_timeout_us: 1_000_000,
            election_spread_us: 1_000_000,
            quorum_grace_us: 0,
            first_election_timeout_us: None,
            heartbeat_interval_us: 100_000,
            broken_connection_spread_us: 20_000,
            disk_stall_timeout_us: 2_000_000,
            read_overlap_us: 1_000,
            distant_follower_us: None,
            max_append_bytes: 1 << 20,
            max_inflight_messages: 1024,
            max_inflight_bytes: 512 << 20,
            max_uncommitted_bytes: Options::DEFAULT_MAX_UNCOMMITTED_BYTES,
            max_command_bytes: 2 << 20,
            max_apply_bytes: 4 << 20,
            max_recent_bytes: 32 << 20,
            max_backlog_bytes: 128 << 20,
            max_out_of_order_bytes: 4 << 20,
            snapshot_chunk_bytes: 4 << 20,
            max_waiting_reads: 1 << 16,
            min_term: crate::Term(0),
            plausible_term: crate::Term(0),
        }
    }
}

impl Options {
    /// The default of [`Self::max_uncommitted_bytes`].
    pub const DEFAULT_MAX_UNCOMMITTED_BYTES: usize = 64 << 20;

    /// Validates the options.
    ///
    /// # Errors
    /// If the heartbeat interval is zero or more than half of the election timeout, or a limit that
    /// must be positive is zero.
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

    /// The total size of the applied entries that stay in memory even if no follower is known to
    /// lack them. They are kept in case this server becomes the leader of followers that lag
    /// slightly behind it.
    pub(crate) fn spare_recent_bytes(&self) -> usize {
        self.max_recent_bytes / 32
    }

    /// The time without any acknowledgement after which the leader probes a follower's progress, in
    /// microseconds.
    pub(crate) fn retransmit_after_us(&self) -> u64 {
        (3 * self.heartbeat_interval_us).max(self.election_timeout_us / 2)
    }
}

/// The reason why the options are invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OptionsError {
    /// The heartbeat interval is zero, or so long that followers could time out between two
    /// heartbeats.
    #[error("the heartbeat interval must not be zero, nor more than half of the election timeout")]
    HeartbeatTooSlow,
    /// A limit is zero, which would block progress forever.
    #[error("limits must not be zero")]
    ZeroBound,
}
