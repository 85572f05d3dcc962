//! The parameters of a run: the numbers of members and clients, the quality of the network and the
//! disks, the frequency of faults. All are plain numbers, so that a run can be described, changed
//! and shrunk.
//!
//! [`swarm`](crate::swarm) draws one from a seed.

/// Everything that is decided before a run begins. All further randomness comes from `seed`.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The source of all randomness.
    pub seed: u64,
    /// How many members the cluster has at first.
    pub members: usize,
    /// The initial commit quorum in votes, if it is not a majority. The election quorum follows
    /// from it.
    pub first_commit_votes: Option<u64>,
    /// The number of additional machines, for members that are added later.
    pub spares: usize,
    /// The duration of the phase with faults.
    pub faults_us: u64,
    /// After the faults: how long a healed majority may be without progress, until it has
    /// acknowledged a write.
    pub progress_within_us: u64,
    /// After the faults: how long the whole healed cluster may take, without load, until all
    /// members are equal.
    pub convergence_within_us: u64,
    /// The clients.
    pub clients: ClientPlan,
    /// How many of them have a session, and repeat what may have been done.
    pub sessions: usize,
    /// How many more there are that watch.
    pub watchers: usize,
    /// The number of additional clients that hold leases.
    pub lease_clients: usize,
    /// The number of clients of ZooKeeper.
    pub zookeeper_clients: usize,
    /// The number of users besides `root`, whose permissions operators change. Without any,
    /// authentication is never enabled.
    pub users: usize,
    /// The network.
    pub network: NetworkPlan,
    /// The disks.
    pub disks: DiskPlan,
    /// The faults.
    pub faults: FaultPlan,
    /// The mean time to execute a request that touches many keys.
    pub mean_apply_us: u64,
    /// A member handles messages that arrive within this time together, as a busy thread does.
    pub max_batching_us: u64,
    /// The maximum error of a clock's rate.
    pub max_clock_drift_ppm: u64,
    /// Whether members publish their names, which takes an entry of the log for each.
    pub publishes_names: bool,
    /// The settings of the members.
    pub replica: tenure_replica::Options,
    /// A command that touches more keys than this is applied by a worker.
    pub max_inline_keys: usize,
    /// Whether members keep values in files. At each start a member then draws its own threshold,
    /// file size and cache size.
    pub has_value_files: bool,
    /// On every second machine, how many entries before a checkpoint stay in the log: a leader may
    /// still have entries that another one has compacted.
    pub other_catch_up_entries: u64,
    /// The settings of their logs.
    pub log: tenure_wal::Options,
    /// Rules that are switched off, by their short names (see [`rules`](crate::rules)).
    pub rules_off: Vec<&'static str>,
}

impl Plan {
    /// The number of machines, with or without members on them.
    pub fn machines(&self) -> usize {
        self.members + self.spares
    }

    /// Whether members serve each read of a znode as if it followed a sync.
    pub(crate) fn has_linearizable_znode_reads(&self) -> bool {
        self.zookeeper_clients > 0 && self.seed.is_multiple_of(5)
    }

    /// A short description of the plan in one line.
    pub fn summary(&self) -> String {
        let Plan { members, spares, clients, network, faults, .. } = self;
        let often = |interval_us: Option<u64>, what: &str| {
            interval_us.map(|us| format!("{what} every {} ms", us / 1_000))
        };
        let kinds = [
            often(faults.process_crash_us, "crashes"),
            often(faults.power_loss_us, "power losses"),
            often(faults.total_outage_us, "outages of all"),
            often(faults.partition_us, "partitions"),
            often(faults.pause_us, "pauses"),
            often(faults.disk_stall_us, "stalled disks"),
            often(faults.disk_error_us, "disk errors"),
            often(faults.transfer_us, "transfers"),
            often(faults.connection_loss_us, "broken connections"),
            often(faults.clock_change_us, "changes of clocks"),
            often(faults.member_change_us, "changes of members"),
            often(faults.disk_loss_us, "lost disks"),
            often(faults.rot_us, "corrupt disks"),
            often(faults.full_disk_us, "full disks"),
            often(faults.unknown_peer_us, "unknown peers"),
            often(faults.replay_us, "replayed messages"),
        ];
        let mut kinds: Vec<String> = kinds.into_iter().flatten().collect();
        if faults.bad_sectors_ppm > 0 {
            kinds.push("damaged value files".to_owned());
        }
        if faults.targeted_ppm > 0 {
            kinds.push(format!("{} ppm of targeted faults", faults.targeted_ppm));
        }
        format!(
            "{members} members and {spares} spares, {} clients, {} s, {} ppm lost, {} ppm doubled; {}",
            clients.count,
            self.faults_us / 1_000_000,
            network.loss_ppm,
            network.duplication_ppm,
            if kinds.is_empty() { "no faults".to_owned() } else { kinds.join(", ") }
        )
    }
}

/// The clients' load.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    /// The number of clients; each has one operation in flight at a time.
    pub count: usize,
    /// The mean time between a response and the next operation.
    pub think_us: u64,
    /// After this time a client gives an operation up: its outcome is unknown.
    pub timeout_us: u64,
    /// The number of keys. Few, so that clients conflict.
    pub keys: u8,
    /// The length of values.
    pub value_bytes: usize,
    /// The relative frequency of each kind of operation.
    pub weights: Weights,
    /// The probability that a client stays with the member that served it, in millionths.
    pub loyalty_ppm: u32,
}

/// How often each kind of operation is chosen, relative to the others.
#[derive(Clone, Copy, Debug)]
pub struct Weights {
    /// Write one key.
    pub put: u64,
    /// Write two keys in a transaction.
    pub put_two: u64,
    /// Write a key if it was not changed since the client last saw it.
    pub compare_and_swap: u64,
    /// Write two keys if both were not.
    pub compare_two: u64,
    /// Write a key if all existing keys of a range are as expected, otherwise read them.
    pub compare_some: u64,
    /// Write a key and, in a nested transaction, another one that keeps its value.
    pub touch: u64,
    /// Delete a key.
    pub delete: u64,
    /// Read a key.
    pub get: u64,
    /// Read all keys.
    pub get_all: u64,
    /// Read all keys as they were at an earlier revision.
    pub get_old: u64,
    /// Read a key from the member's current state.
    pub get_stale: u64,
    /// Compact the history.
    pub compact: u64,
}

/// What one link does to its messages, in addition to what the [`NetworkPlan`] does to all.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Disturbance {
    /// Half of them are lost.
    Loses,
    /// Each takes about five times as long.
    Delays,
    /// Each arrives twice.
    Doubles,
    /// Each takes up to ten times as long, so that they overtake each other.
    Reorders,
}

/// The network's properties.
#[derive(Clone, Debug)]
pub struct NetworkPlan {
    /// The minimum latency of a message.
    pub min_delay_us: u64,
    /// The mean additional latency.
    pub mean_extra_delay_us: u64,
    /// How many messages take much longer, in millionths.
    pub tail_ppm: u32,
    /// How much longer, on average.
    pub mean_tail_us: u64,
    /// How many are lost.
    pub loss_ppm: u32,
    /// How many arrive twice.
    pub duplication_ppm: u32,
    /// Whether messages of one lane between two members stay in order, as on one connection.
    pub in_order: bool,
    /// The bandwidth of the lane for large messages, in bytes a second.
    pub bandwidth_bytes_per_s: u64,
    /// How much may wait for that lane; further messages are returned to the sender.
    pub lane_bytes: usize,
    /// The probability that the peers of a process that dies notice the broken connection.
    pub notice_ppm: u32,
}

/// The disks' properties.
#[derive(Clone, Debug)]
pub struct DiskPlan {
    /// The mean time of a sync.
    pub mean_sync_us: u64,
    /// How many syncs stall, in millionths.
    pub stall_ppm: u32,
    /// For how long, on average.
    pub mean_stall_us: u64,
    /// How many chunks of a checkpoint are read with a flipped bit, in millionths.
    pub misread_ppm: u32,
    /// How fast a checkpoint is encoded and written, read, or decoded, in bytes a second.
    pub checkpoint_bytes_per_s: u64,
}

impl DiskPlan {
    /// How long this many bytes of a checkpoint take.
    pub(crate) fn checkpoint_us(&self, bytes: u64) -> u64 {
        bytes * 1_000_000 / self.checkpoint_bytes_per_s
    }
}

/// The faults and their frequency: mean times between two of a kind in the whole cluster; zero
/// means never.
#[derive(Clone, Default, Debug)]
pub struct FaultPlan {
    /// A process dies; everything that it wrote stays readable.
    pub process_crash_us: Option<u64>,
    /// A machine loses power; any part of the unsynced data may remain.
    pub power_loss_us: Option<u64>,
    /// How many of the crashes above hit in the middle of a disk job, in millionths.
    pub mid_job_ppm: u32,
    /// How many recoveries are interrupted by another crash, in millionths.
    pub recovery_crash_ppm: u32,
    /// How long a member stays down on average.
    pub mean_down_us: u64,
    /// All processes die at once.
    pub total_outage_us: Option<u64>,
    /// The network is partitioned.
    pub partition_us: Option<u64>,
    /// The mean duration of a partition.
    pub mean_partition_us: u64,
    /// A process is paused, and continues later as if nothing had happened.
    pub pause_us: Option<u64>,
    /// The mean duration of a pause.
    pub mean_pause_us: u64,
    /// One disk of a member stalls.
    pub disk_stall_us: Option<u64>,
    /// The mean duration of a stall.
    pub mean_disk_stall_us: u64,
    /// A write or a sync fails.
    pub disk_error_us: Option<u64>,
    /// An operator transfers leadership.
    pub transfer_us: Option<u64>,
    /// A connection breaks, and a member is notified though its peer is alive.
    pub connection_loss_us: Option<u64>,
    /// A clock changes its rate, or jumps ahead.
    pub clock_change_us: Option<u64>,
    /// An operator asks for other members.
    pub member_change_us: Option<u64>,
    /// Operators ask any member for one change at a time, as clients of the service do; otherwise
    /// they have the leader's core change from any configuration to any other.
    pub asks_any_member: bool,
    /// A disk is lost for good, and with it a member.
    pub disk_loss_us: Option<u64>,
    /// A bit is flipped on a disk, or a file is lost, while its member is down.
    pub rot_us: Option<u64>,
    /// The share of bad sectors in the value files of member 1, in millionths. With any, its value
    /// files also have flipped bits or are lost.
    pub bad_sectors_ppm: u32,
    /// A member's disk is filled by other programs…
    pub full_disk_us: Option<u64>,
    /// …for this long, on average.
    pub mean_full_disk_us: u64,
    /// An unknown peer that knows the cluster sends a member a message that would do harm if it
    /// were accepted.
    pub unknown_peer_us: Option<u64>,
    /// Messages that a member has sent at any earlier time are delivered again; with this, also at
    /// each of its elections.
    pub replay_us: Option<u64>,
    /// How many of the faults target the leader, in millionths.
    pub at_leader_ppm: u32,
    /// How many leaders are hit shortly after they were elected or began a membership change, and
    /// how many members that install or send a snapshot, in millionths: unfinished work is where
    /// situations like the paper's figure 8 arise.
    pub targeted_ppm: u32,
}
