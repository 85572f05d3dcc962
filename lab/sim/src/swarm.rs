//! Swarm testing: each seed draws its own mix (Groce et al., "Swarm Testing", ISSTA 2012).
//!
//! A run with all faults at once reaches fewer states than one in which some faults never happen,
//! because faults hide each other. So each kind of fault, each size and each rate is drawn for a
//! run as a whole, and is often off.

use tenure_replica::{EarlyCommit, FeatureLevel, LeaderPlacement};
use tenure_sim_cluster::{CERTAIN_PPM, ClusterPlan, DiskPlan, FaultPlan, NetworkPlan, Random};

use crate::plan::{ClientPlan, Plan, Weights};

const MILLISECOND_US: u64 = 1_000;
const SECOND_US: u64 = 1_000_000;
/// The mean interval between transfers of leadership in a run without faults, in microseconds. It
/// is long enough for the previous transfer to end.
const RARE_US: u64 = 5 * SECOND_US;
/// The bandwidth, in bytes per second, at or below which a link counts as slow: sending a snapshot
/// may outlast the clients' timeout.
const SLOW_BYTES_PER_S: u64 = 100_000;
/// The request timeout, in microseconds, of fault-free runs with slow commands, which can take
/// longer than an election timeout to apply.
const TIME_LIMIT_US: u64 = 100 * SECOND_US;
/// On average, one in this many seeds gives a run without faults.
const CALM_EVERY: u64 = 25;
/// A snapshot chunk size that is large enough for most checkpoints of a run to fit into one chunk.
const LARGE_CHUNK_BYTES: usize = 256 << 10;
/// The approximate maximum number of client operations in a run. It is limited because checkpoints
/// may grow with each operation.
const MAX_OPERATIONS: u64 = 6_000;

impl Plan {
    /// Draws the plan of a seed. Some plans have no faults at all, since some bugs show only when
    /// no fault can explain the behaviour.
    pub fn from_seed(seed: u64) -> Plan {
        if Random::new(!seed).below(CALM_EVERY) == 0 { Plan::calm(seed) } else { Plan::swarm(seed) }
    }

    fn swarm(seed: u64) -> Plan {
        let mut random = Random::new(seed);
        // Splitting decorrelates the first draws of consecutive seeds.
        let mut random = random.split();
        let members = random.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7]);
        let (election_timeout_us, heartbeat_interval_us) =
            random.pick(&[(1_000, 100), (1_000, 100), (300, 50), (150, 25), (2_000, 500)]);
        let election_timeout_us = election_timeout_us * MILLISECOND_US;
        let heartbeat_interval_us = heartbeat_interval_us * MILLISECOND_US;
        let (mut replica, max_inline_keys) =
            replica_options(&mut random, election_timeout_us, heartbeat_interval_us);
        let network = NetworkPlan::draw(&mut random, heartbeat_interval_us);
        let disks = DiskPlan::draw(&mut random, election_timeout_us);
        let mut faults = FaultPlan::draw(&mut random, election_timeout_us);
        faults.draw_unknown_peers(&mut Random::new(!seed).split(), election_timeout_us);
        let faults_us = random.between(10, 60) * SECOND_US;
        let spares =
            if faults.member_change_us.is_some() { random.between(0, 3) as usize } else { 0 };
        let clients = client_plan(&mut random, replica.request_timeout_us, faults_us);
        if replica.raft.max_append_bytes <= clients.value_bytes {
            // A member that replicates one entry at a time must not accept more of them than
            // clients wait for: it would only commit entries whose clients have timed out.
            replica.raft.max_uncommitted_bytes = 1_000;
        }
        // The same holds for a slow link: what waits to be committed must have been sent before its
        // clients time out.
        let timeout_us = clients.timeout_us.min(replica.request_timeout_us);
        let sendable_bytes =
            network.bandwidth_bytes_per_s.saturating_mul(timeout_us) / SECOND_US / 4;
        replica.raft.max_uncommitted_bytes =
            replica.raft.max_uncommitted_bytes.min(sendable_bytes.max(1_000) as usize);
        // Operators that request single changes never configure quorums, so such runs may start
        // with configured quorums instead.
        let sets_quorums = random.chance(CERTAIN_PPM / 3) && faults.ask_any_member;
        let first_commit_votes = sets_quorums.then(|| random.between(1, members as u64));
        let mut plan = Plan {
            faults_us,
            progress_within_us: 30 * election_timeout_us
                + 3 * clients.timeout_us
                + 100 * network.round_trip_us(),
            convergence_within_us: 100 * SECOND_US + 3_000 * network.round_trip_us(),
            clients,
            // See `waiting_clients`.
            sessions: 0,
            watchers: 0,
            lease_clients: 0,
            zookeeper_clients: 0,
            users: users(seed),
            has_tenant_admin: has_tenant_admin(seed),
            max_inline_keys,
            // See `values_on_disk`.
            has_value_files: false,
            cluster: ClusterPlan {
                seed,
                members,
                first_commit_votes,
                spares,
                network,
                disks,
                faults,
                mean_apply_us: random.pick(&[
                    0,
                    1_000,
                    election_timeout_us / 4,
                    2 * election_timeout_us,
                ]),
                max_batching_us: random.pick(&[0, 0, 0, 50, 500]),
                max_clock_drift_ppm: random.pick(&[0, 200, 50_000]),
                other_catch_up_entries: random.pick(&[replica.catch_up_entries, 1_000]),
                publish_names: true,
                replica,
                log: tenure_wal::Options {
                    first_segment_bytes: first_segment_bytes(seed),
                    segment_bytes: random.pick(&[8, 16, 64]) << 10,
                    max_spares: random.pick(&[0, 1, 2]),
                    salt: random.next_u64(),
                },
            },
            rules_off: Vec::new(),
        };
        if plan.cluster.replica.raft.max_apply_bytes == 1 {
            // The duration is drawn for each job. With one entry per job, apply would never keep up
            // with the clients.
            plan.cluster.mean_apply_us = plan.cluster.mean_apply_us.min(election_timeout_us / 4);
        }
        draw_apart(&mut plan);
        plan
    }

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
        plan.zookeeper_clients = 0;
        plan.has_tenant_admin = false;
        plan.has_value_files = false;
        plan.cluster.max_batching_us = 0;
        plan.cluster.mean_apply_us = 1_000;
        plan.cluster.log.segment_bytes = 64 << 10;
        plan
    }

    /// Returns a plan without faults, in which only an operator's transfers may change the leader.
    pub fn calm(seed: u64) -> Plan {
        let mut plan = Plan::typical(seed);
        let mut random = Random::new(seed);
        plan.cluster.members = random.pick(&[1, 2, 3, 5]);
        plan.cluster.replica.early_commit = early_commit(seed);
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

/// Draws further parameters of the plan, such as the quota and the number of watchers. They use
/// separate random number generators, so that adding one does not change the rest of a seed's plan.
fn draw_apart(plan: &mut Plan) {
    fill_disks(plan);
    place_leaders(plan);
    values_on_disk(plan);
    plan.cluster.faults.read_replica_ppm =
        Random::new(plan.cluster.seed.rotate_left(57)).split().pick(&[0, 0, 0, 500_000, 900_000]);
    let mut random = Random::new(plan.cluster.seed.rotate_left(52)).split();
    let timeout_us = plan.cluster.replica.raft.election_timeout_us;
    plan.cluster.faults.draw_replays(&mut random, timeout_us);
    let mut random = Random::new(plan.cluster.seed.rotate_left(58)).split();
    plan.cluster.network.draw_relays(&mut random, timeout_us);
    plan.cluster.disks.checkpoint_bytes_per_s = slow_checkpoints(plan.cluster.seed);
    let has_slow_links = plan.cluster.network.bandwidth_bytes_per_s <= SLOW_BYTES_PER_S;
    if has_slow_links || plan.cluster.disks.checkpoint_bytes_per_s < DiskPlan::FAST_BYTES_PER_S {
        // If the log is compacted before a checkpoint can be sent and installed, no follower ever
        // catches up.
        plan.cluster.replica.max_held_log_bytes = 1 << 30;
    }
    (plan.watchers, plan.lease_clients, plan.sessions) = waiting_clients(plan.cluster.seed);
    let raft = &mut plan.cluster.replica.raft;
    raft.first_election_timeout_us =
        campaign_at_start(plan.cluster.seed).then_some(raft.heartbeat_interval_us);
    raft.distant_follower_us =
        Random::new(plan.cluster.seed.rotate_left(55)).split().pick(&[None, Some(0), Some(2_000)]);
    raft.read_overlap_us =
        Random::new(plan.cluster.seed.rotate_left(27)).split().pick(&[0, 1_000, u64::MAX]);
    plan.cluster.replica.suspect_silent_leader =
        Random::new(plan.cluster.seed.rotate_left(12)).split().pick(&[false, true]);
    plan.cluster.replica.early_commit = early_commit(plan.cluster.seed);
    plan.cluster.replica.quota_bytes = quota(plan.cluster.seed);
    if plan.cluster.replica.quota_bytes.is_some() {
        // The responses that sessions keep count towards the quota, and no delete removes them.
        plan.sessions = 0;
    }
    // The probes that free space under a quota do not delete znodes.
    if plan.cluster.replica.quota_bytes.is_none() {
        plan.zookeeper_clients =
            Random::new(plan.cluster.seed.rotate_left(41)).split().pick(&[0, 0, 0, 0, 4, 8]);
    }
    if has_slow_links {
        // Each part of a checkpoint contains the stored responses of all sessions. With many
        // sessions, clients write faster than a slow link can send the checkpoint.
        plan.sessions = plan.sessions.min(1);
    }
    if plan.zookeeper_clients > 0
        && Random::new(plan.cluster.seed.rotate_left(19)).split().chance(CERTAIN_PPM / 4)
    {
        reconfigure_without_restarts(plan);
    }
}

/// Restricts the plan's faults to partitions and frequent membership changes. This lets a deposed
/// leader keep its volatile state across several configurations, which hardly ever happens in runs
/// with restarts.
fn reconfigure_without_restarts(plan: &mut Plan) {
    let timeout_us = plan.cluster.replica.raft.election_timeout_us;
    (plan.cluster.members, plan.cluster.spares, plan.faults_us) =
        (3, plan.cluster.spares.min(1), 60 * SECOND_US);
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

/// Draws whether leaders transfer by themselves, and the faults that make them, from a separate
/// random stream.
fn place_leaders(plan: &mut Plan) {
    let mut random = Random::new(plan.cluster.seed.rotate_left(59)).split();
    if random.chance(CERTAIN_PPM / 3) {
        plan.cluster.replica.leader_placement = LeaderPlacement::On;
        let timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.faults.draw_placement(&mut random, timeout_us);
    }
}

/// Draws the parameters of full disks, from a separate random stream so that the rest of the plan
/// does not change.
fn fill_disks(plan: &mut Plan) {
    let mut random = Random::new(plan.cluster.seed).split();
    let random = &mut random.split();
    plan.cluster.replica.reserve_bytes = random.pick(&[500, 4_000, 16 << 20]);
    plan.cluster.replica.space_retry_us = random.pick(&[100 * MILLISECOND_US, SECOND_US]);
    let timeout_us = plan.cluster.replica.raft.election_timeout_us;
    plan.cluster.faults.draw_full_disks(random, timeout_us);
}

/// Draws whether members store the values of keys in files, and how those files are corrupted, from
/// a separate random stream.
fn values_on_disk(plan: &mut Plan) {
    let mut random = Random::new(plan.cluster.seed.rotate_left(28)).split();
    plan.has_value_files = random.chance(400_000);
    if !plan.has_value_files {
        return;
    }
    plan.cluster.replica.max_unsaved_bytes = random.pick(&[2_000, 20_000, 32 << 20]);
    plan.cluster.replica.scrub_interval_us = random.pick(&[0, 3 * SECOND_US]);
    plan.cluster.replica.raft.max_backlog_bytes = random.pick(&[10_000, 128 << 20]);
    // Every value must have an intact copy: so only one machine is damaged, and no other is lost.
    if plan.cluster.members >= 3
        && plan.cluster.first_commit_votes.is_none()
        && random.chance(CERTAIN_PPM / 2)
    {
        plan.cluster.faults.bad_sectors_ppm = random.pick(&[1, 20_000, 200_000]);
        (
            plan.cluster.faults.member_change_us,
            plan.cluster.faults.disk_loss_us,
            plan.cluster.faults.rot_us,
            plan.cluster.spares,
        ) = (None, None, None, 0);
    }
}

/// Draws the numbers of watchers, of lease clients and of clients whose retried writes are
/// deduplicated, from a separate random stream.
fn waiting_clients(seed: u64) -> (usize, usize, usize) {
    let mut random = Random::new(seed.rotate_left(16)).split();
    (random.pick(&[0, 1, 4]), random.pick(&[0, 0, 1, 4]), random.pick(&[0, 1, 100]))
}

/// Draws the size of a new log's first segment, from a separate random stream. In some runs it is
/// below the full segment size, so that segments have to grow.
fn first_segment_bytes(seed: u64) -> u64 {
    let mut random = Random::new(seed.rotate_left(8)).split();
    random.pick(&[8, 64, 64]) << 10
}

/// Draws whether a starting member waits only a heartbeat or two for a leader before it campaigns,
/// as the server does. Uses a separate random stream.
fn campaign_at_start(seed: u64) -> bool {
    Random::new(seed.rotate_left(24)).split().pick(&[false, true])
}

/// Draws when followers may commit early, from a separate random stream. In a run without leader
/// placement nothing is measured, so `Auto` means never.
fn early_commit(seed: u64) -> EarlyCommit {
    Random::new(seed.rotate_left(57)).split().pick(&[EarlyCommit::Auto, EarlyCommit::Always])
}

/// Draws the number of users besides `root`, from a separate random stream.
fn users(seed: u64) -> usize {
    let mut random = Random::new(seed.rotate_left(48)).split();
    random.pick(&[0, 0, 0, 1, 3])
}

/// Draws whether an operator limits the clients, from a separate random stream.
fn has_tenant_admin(seed: u64) -> bool {
    Random::new(seed ^ 0x76f3).split().chance(CERTAIN_PPM / 4)
}

/// Draws the quota on the state's size in bytes, if any, from a separate random stream. Every quota
/// leaves room for the tombstones of all keys, which stay until the next compaction.
fn quota(seed: u64) -> Option<u64> {
    let mut random = Random::new(seed.rotate_left(24)).split();
    random.pick(&[None, None, None, None, None, None, None, Some(10_000), Some(30_000)])
}

/// Draws the checkpoint throughput in bytes per second, from a separate random stream.
fn slow_checkpoints(seed: u64) -> u64 {
    let mut random = Random::new(seed.rotate_left(32)).split();
    random.pick(&[200_000, 2_000_000, DiskPlan::FAST_BYTES_PER_S, DiskPlan::FAST_BYTES_PER_S])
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

/// Draws the replica's options, and the value of [`Plan::max_inline_keys`].
fn replica_options(
    random: &mut Random,
    election_timeout_us: u64,
    heartbeat_interval_us: u64,
) -> (tenure_replica::Options, usize) {
    let raft = raft_options(random, election_timeout_us, heartbeat_interval_us);
    let request_timeout_us = random.pick(&[2, 3, 7]) * election_timeout_us;
    let max_forwarded_bytes = random.pick(&[1, 500, 16 << 20]);
    let max_requests = random.pick(&[4, 1 << 16]);
    let max_forward_bytes = random.pick(&[1, 200, 1 << 20]);
    let max_inline_keys = random.pick(&[0, 1, 256]);
    let options = tenure_replica::Options {
        raft,
        feature_level: FeatureLevel::MAX,
        // No disk is wiped here, so new members need not wait. The simulation of whole servers
        // covers that wait.
        bootstrap_timeout_us: 0,
        bootstrap_listen_us: 0,
        // See `draw_apart`.
        suspect_silent_leader: false,
        early_commit: EarlyCommit::Off,
        imitates_next_release: false,
        request_timeout_us,
        read_retry_us: election_timeout_us / 2,
        forward_repeat_us: election_timeout_us / 2,
        max_forwarded_bytes,
        forward_retry_us: 10 * MILLISECOND_US,
        max_learners: 1,
        // See `place_leaders`.
        leader_placement: LeaderPlacement::Off,
        max_read_replicas: 2,
        max_requests,
        max_forward_bytes,
        max_write_bytes: random.pick(&[1, 300, 8 << 20]),
        checkpoint_entries: random.pick(&[10, 50, 300, 100_000]),
        checkpoint_bytes: random.pick(&[2_000, 64 << 20]),
        max_dead_checkpoint_bytes: random.pick(&[0, 2_000, 1 << 20]),
        // See `values_on_disk`.
        max_unsaved_bytes: 32 << 20,
        scrub_interval_us: 0,
        max_checkpoint_delay: random.pick(&[1, 8, 100]),
        // See `fill_disks`.
        reserve_bytes: 16 << 20,
        space_retry_us: SECOND_US,
        // See `quota`.
        quota_bytes: None,
        acknowledged_us: SECOND_US,
        detect_forks: true,
        compare_entries: 64,
        catch_up_entries: random.pick(&[0, 5, 100]),
        catch_up_bytes: random.pick(&[0, 2_000, 64 << 20]),
        max_held_log_bytes: random.pick(&[10_000, 1 << 30]),
        max_backup_lag_bytes: 0,
        spread_leaders: false,
        unix_time: std::time::Duration::ZERO,
    };
    (options, max_inline_keys)
}

fn raft_options(
    random: &mut Random,
    election_timeout_us: u64,
    heartbeat_interval_us: u64,
) -> tenure_raft::Options {
    tenure_raft::Options {
        election_timeout_us,
        election_spread_us: random.pick(&[
            election_timeout_us / 50,
            election_timeout_us / 5,
            election_timeout_us,
            election_timeout_us,
        ]),
        // See `campaign_at_start`.
        first_election_timeout_us: None,
        heartbeat_interval_us,
        broken_connection_spread_us: random.pick(&[
            0,
            election_timeout_us / 50,
            election_timeout_us / 10,
        ]),
        disk_stall_timeout_us: 2 * election_timeout_us,
        max_append_bytes: random.pick(&[1, 500, 1 << 20]),
        max_inflight_messages: random.pick(&[1, 3, 256]),
        max_inflight_bytes: random.pick(&[100, 2_000, 16 << 20]),
        max_uncommitted_bytes: random.pick(&[1_000, 64 << 20]),
        max_apply_bytes: random.pick(&[1, 1_000, 4 << 20]),
        max_recent_bytes: random.pick(&[0, 2_000, 32 << 20]),
        max_out_of_order_bytes: random.pick(&[0, 2_000, 4 << 20]),
        snapshot_chunk_bytes: random.pick(&[1_000, 10_000, LARGE_CHUNK_BYTES]),
        max_waiting_reads: random.pick(&[1, 1 << 16]),
        ..tenure_raft::Options::default()
    }
}
