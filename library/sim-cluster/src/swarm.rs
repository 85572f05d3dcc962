//! Draws the network, the disks and the faults of a run, and defines their fault-free versions.
//!
//! Faults hide each other, so each kind of fault is drawn for a run as a whole, and is often off
//! (Groce et al., "Swarm Testing", ISSTA 2012).

use tenure_random::{CERTAIN_PPM, Random};
use tenure_replica::LaneBounds;

use crate::plan::{ClusterPlan, DiskPlan, FaultPlan, NetworkPlan};

impl ClusterPlan {
    /// Returns the plan of a cluster with a fast network, fast disks, exact clocks and no faults.
    pub fn without_faults(
        seed: u64,
        members: usize,
        replica: tenure_replica::Options,
    ) -> ClusterPlan {
        ClusterPlan {
            seed,
            members,
            first_commit_votes: None,
            spares: 0,
            network: NetworkPlan::quiet(),
            disks: DiskPlan::fast(),
            faults: FaultPlan::default(),
            mean_apply_us: 0,
            max_batching_us: 0,
            max_clock_drift_ppm: 0,
            publish_names: true,
            other_catch_up_entries: replica.catch_up_entries,
            replica,
            log: tenure_wal::Options { segment_bytes: 16 << 10, ..tenure_wal::Options::default() },
        }
    }
}

impl NetworkPlan {
    /// Returns a fast network that neither loses, duplicates nor reorders messages.
    pub fn quiet() -> NetworkPlan {
        NetworkPlan {
            min_delay_us: 100,
            mean_extra_delay_us: 200,
            tail_ppm: 0,
            mean_tail_us: 0,
            loss_ppm: 0,
            duplication_ppm: 0,
            in_order: true,
            bandwidth_bytes_per_s: 100_000_000,
            lane_bytes: LaneBounds::BULK.max_bytes,
            notice_ppm: 900_000,
            relay_after_us: None,
        }
    }

    /// Draws random network parameters, with delays that suit the given heartbeat interval.
    pub fn draw(random: &mut Random, heartbeat_interval_us: u64) -> NetworkPlan {
        NetworkPlan {
            min_delay_us: random.pick(&[10, 100, 100, 1_000]),
            mean_extra_delay_us: random.pick(&[20, 200, 200, 1_000, heartbeat_interval_us / 8]),
            tail_ppm: random.pick(&[0, 0, 1_000, 20_000, 100_000]),
            mean_tail_us: random.pick(&[heartbeat_interval_us, 10 * heartbeat_interval_us]),
            loss_ppm: random.pick(&[0, 0, 1_000, 10_000, 50_000, 200_000]),
            duplication_ppm: random.pick(&[0, 0, 1_000, 50_000, 200_000]),
            in_order: random.chance(500_000),
            bandwidth_bytes_per_s: random.pick(&[100_000, 2_000_000, 10_000_000, 100_000_000]),
            lane_bytes: random.pick(&[
                2_000,
                30_000,
                LaneBounds::BULK.max_bytes,
                LaneBounds::BULK.max_bytes,
            ]),
            notice_ppm: random.pick(&[0, 500_000, 1_000_000]),
            relay_after_us: None,
        }
    }

    /// The time within which most requests get their response, in microseconds.
    pub fn round_trip_us(&self) -> u64 {
        2 * (self.min_delay_us + 2 * self.mean_extra_delay_us)
    }

    /// Whether the network is fast, and neither loses, duplicates nor reorders messages.
    pub fn is_quiet(&self) -> bool {
        let is_faithful = self.loss_ppm == 0 && self.duplication_ppm == 0 && self.in_order;
        is_faithful && self.tail_ppm == 0 && self.mean_extra_delay_us <= 1_000
    }
}

impl DiskPlan {
    /// A checkpoint throughput so high that nothing waits for it, in bytes per second.
    pub const FAST_BYTES_PER_S: u64 = 1_000_000_000;

    /// Returns fast disks without faults.
    pub fn fast() -> DiskPlan {
        DiskPlan {
            mean_sync_us: 300,
            stall_ppm: 0,
            mean_stall_us: 0,
            misread_ppm: 0,
            checkpoint_bytes_per_s: Self::FAST_BYTES_PER_S,
        }
    }

    /// Draws random disk parameters, with stalls on the order of the given election timeout.
    pub fn draw(random: &mut Random, election_timeout_us: u64) -> DiskPlan {
        DiskPlan {
            mean_sync_us: random.pick(&[20, 300, 300, 2_000, 10_000]),
            stall_ppm: random.pick(&[0, 0, 1_000, 20_000]),
            mean_stall_us: random.pick(&[election_timeout_us / 4, 2 * election_timeout_us]),
            misread_ppm: random.pick(&[0, 0, 0, 20_000, 200_000]),
            checkpoint_bytes_per_s: Self::FAST_BYTES_PER_S,
        }
    }
}

impl FaultPlan {
    /// Draws random fault rates for a run, scaled by the election timeout.
    pub fn draw(random: &mut Random, election_timeout_us: u64) -> FaultPlan {
        let timeout_us = election_timeout_us;
        let ask_any_member = random.chance(400_000);
        // An operator that asks for a change cannot know which members will be lost before it is
        // made.
        let never_lost_ppm = if ask_any_member { CERTAIN_PPM } else { 700_000 };
        FaultPlan {
            process_crash_us: rate(random, 400_000, timeout_us, 30 * timeout_us),
            power_loss_us: rate(random, 400_000, timeout_us, 30 * timeout_us),
            mid_job_ppm: random.pick(&[0, 300_000, 700_000]),
            recovery_crash_ppm: random.pick(&[0, 100_000, 400_000]),
            mean_down_us: random.pick(&[
                timeout_us / 10,
                timeout_us,
                4 * timeout_us,
                15 * timeout_us,
            ]),
            total_outage_us: rate(random, 850_000, 10 * timeout_us, 40 * timeout_us),
            partition_us: rate(random, 400_000, timeout_us, 30 * timeout_us),
            mean_partition_us: random.pick(&[timeout_us / 2, 3 * timeout_us, 10 * timeout_us]),
            pause_us: rate(random, 600_000, 2 * timeout_us, 30 * timeout_us),
            mean_pause_us: random.pick(&[timeout_us / 4, 2 * timeout_us, 6 * timeout_us]),
            disk_stall_us: rate(random, 700_000, timeout_us, 20 * timeout_us),
            mean_disk_stall_us: random.pick(&[timeout_us / 10, timeout_us, 4 * timeout_us]),
            disk_error_us: rate(random, 700_000, 4 * timeout_us, 30 * timeout_us),
            transfer_us: rate(random, 600_000, timeout_us / 2, 20 * timeout_us),
            connection_loss_us: rate(random, 600_000, timeout_us / 2, 20 * timeout_us),
            clock_change_us: rate(random, 800_000, 4 * timeout_us, 20 * timeout_us),
            member_change_us: rate(random, 600_000, timeout_us, 30 * timeout_us),
            ask_any_member,
            read_replica_ppm: random.pick(&[0, 0, 0, 500_000, 900_000]),
            disk_loss_us: rate(random, never_lost_ppm, 10 * timeout_us, 60 * timeout_us),
            rot_us: rate(random, never_lost_ppm, 4 * timeout_us, 60 * timeout_us),
            bad_sectors_ppm: 0,
            full_disk_us: rate(random, 700_000, 2 * timeout_us, 30 * timeout_us),
            mean_full_disk_us: random.pick(&[timeout_us / 2, 4 * timeout_us, 20 * timeout_us]),
            unknown_peer_us: rate(random, 700_000, timeout_us / 8, 4 * timeout_us),
            replay_us: rate(random, 600_000, timeout_us / 4, 8 * timeout_us),
            slowdown_us: rate(random, 600_000, 2 * timeout_us, 16 * timeout_us),
            priority_change_us: rate(random, 700_000, 4 * timeout_us, 30 * timeout_us),
            at_leader_ppm: random.pick(&[0, 500_000, 900_000]),
            targeted_ppm: random.pick(&[0, 0, 0, 200_000, 600_000]),
        }
    }
}

/// Draws the mean interval between two faults, or `None` with the probability `never_ppm`. The
/// interval is roughly log-uniform, from `at_least_us` to at most twice `at_most_us`.
fn rate(random: &mut Random, never_ppm: u32, at_least_us: u64, at_most_us: u64) -> Option<u64> {
    let doublings = random.below(u64::from((at_most_us / at_least_us).ilog2()) + 1);
    let shortest_us = at_least_us << doublings;
    let interval_us = random.between(shortest_us, 2 * shortest_us);
    (!random.chance(never_ppm)).then_some(interval_us)
}
