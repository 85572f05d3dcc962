//! Two fixed kinds of plan: a typical one, and one without faults.

use tenure_sim_cluster::{CERTAIN_PPM, DiskPlan, FaultPlan, Modes, NetworkPlan, Random};

use super::{MILLISECOND_US, SECOND_US};
use crate::plan::{ClientPlan, Plan, Weights};

/// The mean interval between transfers of leadership in a run without faults, in microseconds. It
/// is long enough for the previous transfer to end.
const RARE_US: u64 = 5 * SECOND_US;
/// The request timeout, in microseconds, of fault-free runs with slow commands, which can take
/// longer than an election timeout to apply.
const TIME_LIMIT_US: u64 = 100 * SECOND_US;

impl Plan {
    /// Returns the plan used to measure the simulator's speed: three members, occasional crashes,
    /// power losses and partitions, and at least twenty operations per second.
    pub fn typical(seed: u64) -> Plan {
        let mut plan = Plan::swarm(seed);
        (plan.cluster.members, plan.cluster.spares, plan.cluster.first_commit_votes) = (3, 0, None);
        plan.cluster.replica = tenure_replica::Options {
            checkpoint_entries: 500,
            catch_up_entries: 100,
            request_timeout_us: 3 * SECOND_US,
            ..tenure_replica::Options::default()
        };
        plan.cluster.other_catch_up_entries = plan.cluster.replica.catch_up_entries;
        plan.clients = ClientPlan {
            count: 5,
            think_us: 150 * MILLISECOND_US,
            timeout_us: 2 * SECOND_US,
            keys: 8,
            value_bytes: 32,
            weights: TYPICAL_WEIGHTS,
            loyalty_ppm: 900_000,
        };
        plan.cluster.network = NetworkPlan::quiet();
        plan.cluster.network.loss_ppm = 1_000;
        plan.cluster.network.duplication_ppm = 1_000;
        plan.cluster.disks = DiskPlan::fast();
        plan.cluster.faults = FaultPlan {
            process_crash_us: Some(20 * SECOND_US),
            power_loss_us: Some(20 * SECOND_US),
            mean_down_us: 2 * SECOND_US,
            partition_us: Some(20 * SECOND_US),
            mean_partition_us: 3 * SECOND_US,
            at_leader_ppm: 500_000,
            ..FaultPlan::default()
        };
        // These features stay off, so that the speed can be compared with builds that lack them.
        (plan.watchers, plan.lease_clients, plan.sessions, plan.users) = (0, 0, 0, 0);
        plan.retries.key_clients = 0;
        plan.has_old_library = false;
        plan.zookeeper_clients = 0;
        plan.has_linearizable_znode_reads = false;
        plan.has_znode_quotas = false;
        plan.has_tenant_admin = false;
        plan.has_value_files = false;
        plan.cluster.max_batching_us = 0;
        plan.cluster.mean_apply_us = 1_000;
        plan.cluster.log.segment_bytes = 64 << 10;
        plan.cluster.set_modes(Modes::DEFAULT);
        plan
    }

    /// Returns a plan without faults, in which only an operator's transfers may change the leader.
    pub fn calm(seed: u64) -> Plan {
        let mut plan = Plan::typical(seed);
        let mut random = Random::stream(seed, "calm plan");
        plan.cluster.members = random.pick(&[1, 2, 3, 5]);
        plan.cluster.network = NetworkPlan::quiet();
        plan.cluster.network.bandwidth_bytes_per_s = random.pick(&[100_000, 100_000_000]);
        let election_timeout_us = plan.cluster.replica.raft.election_timeout_us;
        // Clients wait for the first election, which may take two timeouts, and for two executions,
        // each of which takes at most three heartbeat intervals.
        plan.clients.timeout_us = 3 * election_timeout_us;
        plan.cluster.mean_apply_us = random.pick(&[0, election_timeout_us / 10]);
        plan.max_inline_keys = random.pick(&[0, 256]);
        plan.cluster.disks.checkpoint_bytes_per_s =
            random.pick(&[DiskPlan::FAST_BYTES_PER_S, 2_000]);
        if random.chance(CERTAIN_PPM / 3) {
            // Requests are heavy: they take several election timeouts to execute, and clients wait
            // that long.
            plan.cluster.mean_apply_us = 2 * election_timeout_us;
            plan.max_inline_keys = 0;
            plan.cluster.replica.request_timeout_us = TIME_LIMIT_US;
            plan.clients.timeout_us = TIME_LIMIT_US;
            plan.progress_within_us = 3 * TIME_LIMIT_US;
        }
        plan.cluster.faults =
            FaultPlan { transfer_us: random.pick(&[None, Some(RARE_US)]), ..FaultPlan::default() };
        plan.cluster.max_clock_drift_ppm = 0;
        plan.cluster.set_modes(Modes::draw(seed));
        plan
    }

    /// Whether the plan has no faults, so that an unexpected election or a failed operation is a
    /// bug in the members.
    pub fn is_calm(&self) -> bool {
        let is_quick =
            self.cluster.disks.stall_ppm == 0 && self.cluster.disks.mean_sync_us <= MILLISECOND_US;
        // The first election takes some time.
        let is_patient =
            self.clients.timeout_us >= 2 * self.cluster.replica.raft.election_timeout_us;
        has_no_faults(&self.cluster.faults)
            && self.cluster.network.is_quiet()
            && is_quick
            && is_patient
    }
}

/// Whether there are no faults. (Occasional transfers of leadership do not count.)
fn has_no_faults(faults: &FaultPlan) -> bool {
    let kinds = [
        faults.process_crash_us,
        faults.power_loss_us,
        faults.total_outage_us,
        faults.partition_us,
        faults.pause_us,
        faults.slowdown_us,
        faults.priority_change_us,
        faults.disk_stall_us,
        faults.disk_error_us,
        faults.connection_loss_us,
        faults.clock_change_us,
        faults.member_change_us,
        faults.disk_loss_us,
        faults.rot_us,
        faults.full_disk_us,
        faults.unknown_peer_us,
        faults.replay_us,
    ];
    let is_rare = faults.transfer_us.is_none_or(|interval_us| interval_us >= RARE_US);
    kinds.iter().all(Option::is_none)
        && is_rare
        && faults.targeted_ppm == 0
        && faults.bad_sectors_ppm == 0
}

const TYPICAL_WEIGHTS: Weights = Weights {
    put: 30,
    put_two: 5,
    compare_and_swap: 12,
    compare_two: 3,
    compare_some: 3,
    touch: 3,
    delete: 5,
    get: 30,
    get_all: 5,
    get_old: 4,
    get_stale: 5,
    compact: 1,
};
