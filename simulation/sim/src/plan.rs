//! The parameters of a run: the numbers of members and clients, the quality of the network and the
//! disks, the frequency of faults. All are plain numbers, so that a run can be described, changed
//! and shrunk.
//!
//! The module `swarm` draws a plan from a seed.

use tenure_sim_cluster::ClusterPlan;

use crate::rule::Rule;

/// The parameters of a run, all fixed before it begins. All further randomness comes from the seed.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a parameter")]
pub struct Plan {
    /// The seed, the members with their network and disks, and the faults.
    pub cluster: ClusterPlan,
    /// The duration of the phase with faults, in microseconds.
    pub faults_us: u64,
    /// The maximum time, in microseconds, that the cluster may go without progress once the faults
    /// have ended for a quorum of the members. It applies until that quorum has served a write and
    /// a read.
    pub progress_within_us: u64,
    /// The maximum time, in microseconds, that the fully healed cluster may go without progress
    /// while its members converge to equal states.
    pub convergence_within_us: u64,
    /// The load of the key-value clients.
    pub clients: ClientPlan,
    /// The number of key-value clients that have a session: a lease and serial numbers with which
    /// the store deduplicates their writes. These clients may retry a write whose outcome is
    /// unknown.
    pub sessions: usize,
    /// The idempotency keys, and the forms of the sessions' writes.
    pub retries: RetryPlan,
    /// Whether member 1 runs a release with the first library level, which the other members leave
    /// when they restart. It has no effect in a run with membership changes.
    pub has_old_library: bool,
    /// The number of clients that watch keys, in addition to the key-value clients.
    pub watchers: usize,
    /// The number of clients that hold leases and contend for a lock, in addition to the key-value
    /// clients.
    pub lease_clients: usize,
    /// The number of ZooKeeper clients.
    pub zookeeper_clients: usize,
    /// Whether members serve every znode read linearizably, as if it followed a sync.
    pub has_linearizable_znode_reads: bool,
    /// Whether ZooKeeper clients set, read and remove quotas.
    pub has_znode_quotas: bool,
    /// The number of auth users besides `root`. Simulated operators change their permissions during
    /// the run. If it is 0, authentication is never enabled.
    pub users: usize,
    /// Whether an operator changes the quotas of prefixes, and ends ZooKeeper sessions.
    pub has_tenant_admin: bool,
    /// The maximum number of keys that a command may touch and still be applied in the event loop.
    /// A worker applies larger commands.
    pub max_inline_keys: usize,
    /// Whether members may keep the values of keys in files instead of in memory. If so, each
    /// member randomly picks three settings at every start: the minimum size of such a value, the
    /// file size and the cache size.
    pub has_value_files: bool,
    /// The rules whose violations are ignored.
    pub rules_off: Vec<Rule>,
}

impl Plan {
    /// Whether a member keeps the cluster at the first library level for the whole run.
    pub(crate) fn keeps_old_library(&self) -> bool {
        self.has_old_library && self.cluster.faults.member_change_us.is_none()
    }

    /// A short description of the plan in one line.
    pub fn summary(&self) -> String {
        let ClusterPlan { members, spares, network, faults, .. } = &self.cluster;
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
            often(faults.slowdown_us, "slow machines"),
            often(faults.priority_change_us, "changes of priorities"),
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
        if self.has_tenant_admin {
            kinds.push("changes of quotas".to_owned());
        }
        if faults.targeted_ppm > 0 {
            kinds.push(format!("{} ppm of targeted faults", faults.targeted_ppm));
        }
        format!(
            "{members} members and {spares} spares, {} clients, {} s, {} ppm lost, \
             {} ppm doubled; {}",
            self.clients.count,
            self.faults_us / 1_000_000,
            network.loss_ppm,
            network.duplication_ppm,
            if kinds.is_empty() { "no faults".to_owned() } else { kinds.join(", ") }
        )
    }
}

/// The load that the key-value clients generate.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    /// The number of clients; each has one operation in flight at a time.
    pub count: usize,
    /// The mean time between a response and the client's next operation, in microseconds.
    pub think_us: u64,
    /// The client's request timeout, in microseconds. After it, the operation's outcome is unknown
    /// to the client.
    pub timeout_us: u64,
    /// The number of keys. It is small, so that clients conflict.
    pub keys: u8,
    /// The length of each value, in bytes.
    pub value_bytes: usize,
    /// The relative frequency of each kind of operation.
    pub weights: Weights,
    /// The probability that a client sends its next operation to the same member, in millionths.
    pub loyalty_ppm: u32,
}

/// The parameters of the key-value clients' exactly-once writes.
#[derive(Clone, Copy, Debug)]
pub struct RetryPlan {
    /// The number of clients that use idempotency keys. One that has a session uses both.
    pub key_clients: usize,
    /// The retention of most keys, in seconds. The others have one second.
    pub key_retention_s: u32,
    /// The space for all keys, in bytes.
    pub key_space_bytes: u64,
    /// The number of responses that a session keeps.
    pub session_window: u64,
    /// The number of serial numbers with which a session begins in the form of feature level 2, as
    /// before an upgrade.
    pub old_form_writes: u64,
}

/// The relative frequency of each kind of client operation.
#[derive(Clone, Copy, Default, Debug)]
pub struct Weights {
    /// The weight of puts of one key.
    pub put: u64,
    /// The weight of transactions that write two keys.
    pub put_two: u64,
    /// The weight of transactions that compare one key with what the client last saw, and write it
    /// on success.
    pub compare_and_swap: u64,
    /// The weight of transactions that compare two keys, and write both on success.
    pub compare_two: u64,
    /// The weight of transactions that compare all keys of a range, write the first key on success,
    /// and otherwise read the range.
    pub compare_some: u64,
    /// The weight of transactions that write one key and, in a nested transaction, rewrite another
    /// key with its current value.
    pub touch: u64,
    /// The weight of deletes of a key or a range.
    pub delete: u64,
    /// The weight of linearizable reads of one key.
    pub get: u64,
    /// The weight of range reads over all keys, some of which are filtered, sorted and limited.
    pub get_all: u64,
    /// The weight of reads of all keys at an earlier revision.
    pub get_old: u64,
    /// The weight of serializable reads of one key, which a member serves from its local state.
    pub get_stale: u64,
    /// The weight of compactions of the MVCC history.
    pub compact: u64,
}
