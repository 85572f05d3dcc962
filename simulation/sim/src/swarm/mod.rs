//! Swarm testing: each seed draws its own mix (Groce et al., "Swarm Testing", ISSTA 2012).
//!
//! A run with all faults at once reaches fewer states than one in which some faults never happen,
//! because faults hide each other. So each kind of fault, each size and each rate is drawn for a
//! run as a whole, and is often off.
//!
//! Each part of a plan is drawn from a stream with its own name, so no two parts are correlated,
//! and another draw in one part does not change the others. A test checks that every possible pair
//! of options occurs.

mod options;
mod presets;
#[cfg(test)]
mod tests;

use tenure_sim_cluster::{
    CERTAIN_PPM, ClusterPlan, DiskPlan, FaultPlan, Modes, NetworkPlan, Random,
};

use crate::plan::{ClientPlan, Plan, RetryPlan, Weights};

const MILLISECOND_US: u64 = 1_000;
const SECOND_US: u64 = 1_000_000;
/// The bandwidth, in bytes per second, at or below which a link counts as slow: sending a snapshot
/// may outlast the clients' timeout.
const SLOW_BYTES_PER_S: u64 = 100_000;
/// On average, one in this many seeds gives a run without faults.
const CALM_EVERY: u64 = 25;
/// The approximate maximum number of client operations in a run. It is limited because checkpoints
/// may grow with each operation.
const MAX_OPERATIONS: u64 = 6_000;

impl Plan {
    /// Draws the plan of a seed. Some plans have no faults at all, since some bugs show only when
    /// no fault can explain the behaviour.
    pub fn from_seed(seed: u64) -> Plan {
        let mut random = Random::stream(seed, "kind of plan");
        if random.below(CALM_EVERY) == 0 {
            return Plan::calm(seed);
        }
        let mut plan = Plan::swarm(seed);
        if plan.zookeeper_clients > 0 && random.chance(CERTAIN_PPM / 4) {
            reconfigure_without_restarts(&mut plan);
        }
        plan
    }

    fn swarm(seed: u64) -> Plan {
        let cluster = cluster_plan(seed);
        let mut random = Random::stream(seed, "workload plan");
        let faults_us = random.between(10, 60) * SECOND_US;
        let clients = client_plan(&mut random, cluster.replica.request_timeout_us, faults_us);
        let round_trip_us = cluster.network.round_trip_us();
        let mut plan = Plan {
            faults_us,
            progress_within_us: 30 * cluster.replica.raft.election_timeout_us
                + 3 * clients.timeout_us
                + 100 * round_trip_us,
            convergence_within_us: 100 * SECOND_US + 3_000 * round_trip_us,
            clients,
            sessions: random.pick(&[0, 1, 100]),
            retries: retry_plan(&mut Random::stream(seed, "retry plan")),
            has_old_library: Random::stream(seed, "library level").chance(CERTAIN_PPM / 5),
            watchers: random.pick(&[0, 1, 4]),
            lease_clients: random.pick(&[0, 0, 1, 4]),
            zookeeper_clients: random.pick(&[0, 0, 0, 0, 4, 8]),
            has_linearizable_znode_reads: random.chance(CERTAIN_PPM / 5),
            has_znode_quotas: random.chance(CERTAIN_PPM / 3),
            users: random.pick(&[0, 0, 0, 1, 3]),
            has_tenant_admin: random.chance(CERTAIN_PPM / 4),
            max_inline_keys: random.pick(&[0, 1, 256]),
            has_value_files: random.chance(400_000),
            cluster,
            rules_off: Vec::new(),
        };
        if plan.has_value_files {
            damage_values(&mut plan.cluster);
        }
        limit_load(&mut plan);
        plan
    }
}

fn cluster_plan(seed: u64) -> ClusterPlan {
    let stream = |name| Random::stream(seed, name);
    let replica = options::draw(&mut stream("options"));
    let timeout_us = replica.raft.election_timeout_us;
    let faults = FaultPlan::draw(&mut stream("fault plan"), timeout_us);
    let mut random = stream("cluster plan");
    let members = random.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7]);
    let spares = random.between(0, 3) as usize;
    // Operators that request single changes never configure quorums, so such runs may start with
    // configured quorums instead.
    let sets_quorums = random.chance(CERTAIN_PPM / 3) && faults.ask_any_member;
    let commit_votes = random.between(1, members as u64);
    let fast = DiskPlan::FAST_BYTES_PER_S;
    let mut plan = ClusterPlan {
        seed,
        members,
        first_commit_votes: sets_quorums.then_some(commit_votes),
        spares: if faults.member_change_us.is_some() { spares } else { 0 },
        network: NetworkPlan::draw(&mut stream("network plan"), replica.raft.heartbeat_interval_us),
        disks: DiskPlan {
            checkpoint_bytes_per_s: random.pick(&[200_000, 2_000_000, fast, fast]),
            ..DiskPlan::draw(&mut stream("disk plan"), timeout_us)
        },
        faults,
        mean_apply_us: random.pick(&[0, 1_000, timeout_us / 4, 2 * timeout_us]),
        max_batching_us: random.pick(&[0, 0, 0, 50, 500]),
        max_clock_drift_ppm: random.pick(&[0, 200, 50_000]),
        other_catch_up_entries: random.pick(&[replica.catch_up_entries, 1_000]),
        publish_names: true,
        replica,
        log: tenure_wal::Options {
            // In some runs the first segment is below the full size, so that segments have to grow.
            first_segment_bytes: random.pick(&[8, 64, 64]) << 10,
            segment_bytes: random.pick(&[8, 16, 64]) << 10,
            max_spares: random.pick(&[0, 1, 2]),
            salt: random.next_u64(),
        },
    };
    plan.set_modes(Modes::draw(seed));
    plan
}

/// Draws whether the value files of one member are corrupted.
fn damage_values(plan: &mut ClusterPlan) {
    let mut random = Random::stream(plan.seed, "damaged values");
    // Every value must have an intact copy: so only one machine is damaged, and no other is lost.
    if plan.members >= 3 && plan.first_commit_votes.is_none() && random.chance(CERTAIN_PPM / 2) {
        plan.faults.bad_sectors_ppm = random.pick(&[1, 20_000, 200_000]);
        plan.faults.member_change_us = None;
        plan.faults.disk_loss_us = None;
        plan.faults.rot_us = None;
        plan.spares = 0;
    }
}

/// Adjusts the options that were drawn independently, where their combination would ask more of the
/// hardware or of the quota than any cluster could serve.
fn limit_load(plan: &mut Plan) {
    let ClusterPlan { replica, network, disks, mean_apply_us, .. } = &mut plan.cluster;
    if replica.raft.max_append_bytes <= plan.clients.value_bytes {
        // A member that replicates one entry at a time must not accept more of them than clients
        // wait for: it would only commit entries whose clients have timed out.
        replica.raft.max_uncommitted_bytes = 1_000;
    }
    // The same holds for a slow link: what waits to be committed must have been sent before its
    // clients time out.
    let timeout_us = plan.clients.timeout_us.min(replica.request_timeout_us);
    let sendable_bytes = network.bandwidth_bytes_per_s.saturating_mul(timeout_us) / SECOND_US / 4;
    replica.raft.max_uncommitted_bytes =
        replica.raft.max_uncommitted_bytes.min(sendable_bytes.max(1_000) as usize);
    if replica.raft.max_apply_bytes == 1 {
        // The duration is drawn for each job. With one entry per job, apply would never keep up
        // with the clients.
        *mean_apply_us = (*mean_apply_us).min(replica.raft.election_timeout_us / 4);
    }
    let has_slow_links = network.bandwidth_bytes_per_s <= SLOW_BYTES_PER_S;
    if has_slow_links || disks.checkpoint_bytes_per_s < DiskPlan::FAST_BYTES_PER_S {
        // If the log is compacted before a checkpoint can be sent and installed, no follower ever
        // catches up.
        replica.max_held_log_bytes = 1 << 30;
    }
    if has_slow_links {
        // Each part of a checkpoint contains the stored responses of all sessions. With many
        // sessions, clients write faster than a slow link can send the checkpoint.
        plan.sessions = plan.sessions.min(1);
    }
    if replica.quota_bytes.is_some() {
        // The probes that free space delete neither znodes nor the responses that sessions keep.
        plan.sessions = 0;
        plan.zookeeper_clients = 0;
    }
}

/// Restricts the plan's faults to partitions and frequent membership changes. This lets a deposed
/// leader keep its volatile state across several configurations, which hardly ever happens in runs
/// with restarts.
fn reconfigure_without_restarts(plan: &mut Plan) {
    let timeout_us = plan.cluster.replica.raft.election_timeout_us;
    plan.cluster.members = 3;
    plan.cluster.spares = plan.cluster.spares.min(1);
    plan.faults_us = 60 * SECOND_US;
    plan.clients.count = 1;
    plan.clients.think_us = plan.clients.think_us.max(100 * MILLISECOND_US);
    plan.cluster.faults = FaultPlan {
        partition_us: Some(5 * timeout_us),
        mean_partition_us: 4 * timeout_us,
        member_change_us: Some(timeout_us),
        ask_any_member: true,
        at_leader_ppm: 500_000,
        ..FaultPlan::default()
    };
}

fn retry_plan(random: &mut Random) -> RetryPlan {
    RetryPlan {
        key_clients: random.pick(&[0, 2, 100]),
        key_retention_s: random.pick(&[1, 3, 20]),
        key_space_bytes: random.pick(&[1_000, 5_000, 30_000]),
        session_window: random.pick(&[1, 4, 32]),
        old_form_writes: random.pick(&[0, 5, 50]),
    }
}

fn client_plan(random: &mut Random, request_timeout_us: u64, faults_us: u64) -> ClientPlan {
    let some = |random: &mut Random, most: u64| {
        if random.chance(300_000) { 0 } else { random.between(1, most) }
    };
    let count = random.between(1, 12);
    let think_us = random.pick(&[1_000, 20_000, 100_000, 400_000, 2_000_000]);
    ClientPlan {
        count: count as usize,
        think_us: think_us.max(faults_us * count / MAX_OPERATIONS),
        timeout_us: random.pick(&[request_timeout_us / 2, 2 * request_timeout_us]),
        keys: random.between(1, 12) as u8,
        value_bytes: random.pick(&[8, 8, 64, 700]),
        weights: Weights {
            put: random.between(1, 30),
            put_two: some(random, 10),
            compare_and_swap: some(random, 30),
            compare_two: some(random, 10),
            compare_some: some(random, 10),
            touch: some(random, 10),
            delete: some(random, 15),
            get: some(random, 40),
            get_all: some(random, 10),
            get_old: some(random, 10),
            get_stale: some(random, 10),
            compact: some(random, 3),
        },
        loyalty_ppm: random.pick(&[0, 500_000, 950_000]),
    }
}
