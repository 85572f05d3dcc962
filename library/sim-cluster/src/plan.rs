//! The parameters of a simulated cluster. All are plain numbers, so that a run can be described,
//! changed and shrunk.

/// The parameters of a simulated cluster, all fixed before it starts.
#[derive(Clone, Debug)]
pub struct ClusterPlan {
    /// The seed of all randomness in the run.
    pub seed: u64,
    /// The initial number of members.
    pub members: usize,
    /// The size of the initial configuration's commit quorum, in votes; `None` for a majority. The
    /// election quorum is chosen so that the two quorums intersect.
    pub first_commit_votes: Option<u64>,
    /// The number of additional machines, for members that are added later.
    pub spares: usize,
    /// The latency, bandwidth and reliability of the network.
    pub network: NetworkPlan,
    /// The speed and reliability of the disks.
    pub disks: DiskPlan,
    /// The kinds of injected faults, and their frequency.
    pub faults: FaultPlan,
    /// The mean time to apply a slow command on the apply worker, in microseconds.
    pub mean_apply_us: u64,
    /// The maximum time, in microseconds, for which a member collects input before it emits the
    /// resulting jobs in one batch, as a busy thread does. 0 disables batching.
    pub max_batching_us: u64,
    /// The maximum error of a clock's rate, in millionths.
    pub max_clock_drift_ppm: u64,
    /// Whether each member proposes its own name for the cluster's configuration, which takes one
    /// log entry per member.
    pub publish_names: bool,
    /// The options of each member's replica.
    pub replica: tenure_replica::Options,
    /// The replica option `catch_up_entries` for machines with odd numbers: the number of entries
    /// before a checkpoint that stay in the log. If it differs from the other machines' value, one
    /// leader may still have entries that another has compacted.
    pub other_catch_up_entries: u64,
    /// The options of each member's write-ahead log.
    pub log: tenure_wal::Options,
}

impl ClusterPlan {
    /// The number of machines, with or without members on them.
    pub fn machines(&self) -> usize {
        self.members + self.spares
    }
}

/// A fault of one link, in addition to the faults that the [`NetworkPlan`] gives all links.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Disturbance {
    /// Half of the messages are lost.
    Loses,
    /// Each message takes about five times as long as usual.
    Delays,
    /// Each message arrives twice.
    Doubles,
    /// Each message takes up to ten times as long as usual, so that messages overtake each other.
    Reorders,
}

/// A lasting fault that makes a machine slow, while its heartbeats still arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Slowdown {
    /// Each message from or to the machine takes a twentieth of the election timeout longer.
    Links,
    /// Each log write takes a fifth of the election timeout longer.
    Disk,
    /// The process runs for a tenth of the time, ten times per election timeout.
    Cpu,
    /// Each link from the machine carries 20 kB per election timeout.
    Uplinks,
    /// The machine's links have an MTU black hole, in both directions.
    BlackHole {
        /// The size above which messages with entries or snapshots are lost, in bytes.
        max_bytes: usize,
    },
}

impl Slowdown {
    /// The slowdowns that even small messages show.
    pub const OF_LATENCY: [Slowdown; 3] = [Slowdown::Links, Slowdown::Disk, Slowdown::Cpu];
    /// The slowdowns that only replication shows.
    pub const OF_BANDWIDTH: [Slowdown; 3] = [
        Slowdown::Uplinks,
        Slowdown::BlackHole { max_bytes: 0 },
        Slowdown::BlackHole { max_bytes: 300 },
    ];
}

/// The network's properties.
#[derive(Clone, Debug)]
pub struct NetworkPlan {
    /// The minimum latency of a message, in microseconds.
    pub min_delay_us: u64,
    /// The mean latency that is added to the minimum, in microseconds.
    pub mean_extra_delay_us: u64,
    /// The probability that a message has a long tail latency, in millionths.
    pub tail_ppm: u32,
    /// The mean additional delay of a message with tail latency, in microseconds.
    pub mean_tail_us: u64,
    /// The probability that a message is lost, in millionths.
    pub loss_ppm: u32,
    /// The probability that a message arrives twice, in millionths.
    pub duplication_ppm: u32,
    /// Whether messages that pass through the same send queue arrive in order, as on one
    /// connection. A member has two queues per peer, for bulk and for urgent messages.
    pub in_order: bool,
    /// The bandwidth from one member to another for bulk messages, such as appends and snapshot
    /// chunks, in bytes per second.
    pub bandwidth_bytes_per_s: u64,
    /// The capacity, in bytes, of a member's queue of bulk messages (such as appends and snapshot
    /// chunks) for one peer. Further messages are returned to the sender.
    pub lane_bytes: usize,
    /// The probability that a member notices that its connection to a crashed or cut-off peer is
    /// broken, in millionths.
    pub notice_ppm: u32,
    /// The time after which messages avoid a cut link through a third machine, in microseconds.
    /// `None` if machines do not relay.
    pub relay_after_us: Option<u64>,
}

/// The disks' properties.
#[derive(Clone, Debug)]
pub struct DiskPlan {
    /// The mean duration of an fsync, in microseconds.
    pub mean_sync_us: u64,
    /// The probability that an fsync stalls, in millionths.
    pub stall_ppm: u32,
    /// The mean duration of a stalled fsync, in microseconds.
    pub mean_stall_us: u64,
    /// The probability that a chunk of a checkpoint is read with a flipped bit, in millionths.
    pub misread_ppm: u32,
    /// The rate at which a checkpoint is encoded and written, read, or decoded, in bytes per
    /// second.
    pub checkpoint_bytes_per_s: u64,
}

impl DiskPlan {
    /// The time to process `bytes` bytes of a checkpoint, in microseconds.
    pub fn checkpoint_us(&self, bytes: u64) -> u64 {
        bytes * 1_000_000 / self.checkpoint_bytes_per_s
    }
}

/// The kinds of faults in a run, and their frequency.
///
/// Each `Option` is the mean interval between two faults of its kind in the whole cluster; `None`
/// means never. All times are in microseconds.
#[derive(Clone, Default, Debug)]
pub struct FaultPlan {
    /// The mean interval between process crashes, after which all written data is still readable.
    pub process_crash_us: Option<u64>,
    /// The mean interval between power losses. After one, any subset of the machine's unsynced data
    /// may be lost.
    pub power_loss_us: Option<u64>,
    /// The probability that a process crash or power loss is timed to hit in the middle of a disk
    /// job, in millionths.
    pub mid_job_ppm: u32,
    /// The probability that a recovery is interrupted by another crash, in millionths.
    pub recovery_crash_ppm: u32,
    /// The mean downtime of a crashed member.
    pub mean_down_us: u64,
    /// The mean interval between outages in which all members crash at once.
    pub total_outage_us: Option<u64>,
    /// The mean interval between network partitions.
    pub partition_us: Option<u64>,
    /// The mean duration of a partition.
    pub mean_partition_us: u64,
    /// The mean interval between pauses of a process.
    pub pause_us: Option<u64>,
    /// The mean duration of a pause.
    pub mean_pause_us: u64,
    /// The mean interval between stalls of one disk of a member.
    pub disk_stall_us: Option<u64>,
    /// The mean duration of a disk stall.
    pub mean_disk_stall_us: u64,
    /// The mean interval between injected I/O errors, such as a failed write or fsync.
    pub disk_error_us: Option<u64>,
    /// The mean interval between transfers of leadership that an operator requests.
    pub transfer_us: Option<u64>,
    /// The mean interval between the times at which a machine becomes slow, or recovers from that.
    pub slowdown_us: Option<u64>,
    /// The mean interval between operators' changes of an election priority.
    pub priority_change_us: Option<u64>,
    /// The mean interval between faults in which all connections of one member break, although its
    /// peers are alive.
    pub connection_loss_us: Option<u64>,
    /// The mean interval between changes of a clock's rate, some of which include a forward jump.
    pub clock_change_us: Option<u64>,
    /// The mean interval between operators' requests for membership changes.
    pub member_change_us: Option<u64>,
    /// Whether operators request single membership changes from any member, as clients of the
    /// service do. Otherwise they propose arbitrary configurations directly to the leader's Raft
    /// core.
    pub ask_any_member: bool,
    /// The probability that a learner which an operator adds is a read replica, in millionths.
    pub read_replica_ppm: u32,
    /// The mean interval between permanent losses of a member and its disk.
    pub disk_loss_us: Option<u64>,
    /// The mean interval between disk corruptions: a bit is flipped or a file is lost while the
    /// member is down.
    pub rot_us: Option<u64>,
    /// The fraction of bad sectors in the state machine's data files, in millionths. Only the
    /// member with id 1 is affected. If the fraction is not 0, those files also get flipped bits or
    /// are lost.
    pub bad_sectors_ppm: u32,
    /// The mean interval between times at which the disks of one or all members run out of space.
    pub full_disk_us: Option<u64>,
    /// The mean time for which a disk stays full.
    pub mean_full_disk_us: u64,
    /// The mean interval between forged messages from a non-member, which knows the cluster and
    /// sends messages that would do harm if they were accepted.
    pub unknown_peer_us: Option<u64>,
    /// The mean interval between replays, in which messages that a member sent at any earlier time
    /// are delivered again. If it is set, a member's messages are also replayed at each of its
    /// elections.
    pub replay_us: Option<u64>,
    /// The probability that a fault targets the leader instead of a random machine, in millionths.
    pub at_leader_ppm: u32,
    /// The probability, in millionths, of an extra fault at a critical moment: on a leader just
    /// after it is elected or changes the configuration, or on the sender or receiver of a
    /// snapshot. Situations like the paper's figure 8 arise from such unfinished work.
    pub targeted_ppm: u32,
}
