//! Generates the cluster and the faults of a simulation run from its seed.

use tenure_replica::Options;
use tenure_sim_cluster::{ClusterPlan, DiskPlan, FaultPlan, Modes, NetworkPlan, Random};

pub(crate) const ELECTION_TIMEOUT_US: u64 = 100_000;
pub(crate) const REQUEST_TIMEOUT_US: u64 = 7 * ELECTION_TIMEOUT_US;
const HEARTBEAT_INTERVAL_US: u64 = ELECTION_TIMEOUT_US / 5;

/// The choices of a run that concern its clients and its releases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// The share of the retriable commands that have an idempotency key instead of a session, in
    /// percent.
    pub(crate) key_percent: u64,
    /// Whether the cluster begins at the first library level, and is upgraded.
    pub(crate) upgrades_library: bool,
}

impl Usage {
    pub(crate) fn draw(seed: u64) -> Usage {
        let mut random = Random::stream(seed, "usage");
        // A checkpoint has several files only if most of it consists of keys.
        Usage {
            key_percent: random.pick(&[0, 50, 90, 100]),
            upgrades_library: random.below(4) == 0,
        }
    }
}

/// Generates the random parameters of a simulation run from `seed`: the cluster's size and options,
/// its network, its disks and its faults. `is_upgrade` says whether the run tests a rolling
/// upgrade.
pub(crate) fn draw(seed: u64, is_upgrade: bool) -> ClusterPlan {
    let stream = |name| Random::stream(seed, name);
    let random = &mut stream("cluster plan");
    let options = options(&mut stream("options"));
    let calm = ClusterPlan::without_faults(seed, random.pick(&[3, 3, 5]), options);
    // The sizes of commands and snapshots are unknown, so a slow link might never carry them.
    let NetworkPlan { bandwidth_bytes_per_s, lane_bytes, .. } = calm.network;
    let network = NetworkPlan::draw(&mut stream("network plan"), HEARTBEAT_INTERVAL_US);
    let faults = faults(&mut stream("fault plan"), is_upgrade);
    let mut plan = ClusterPlan {
        spares: if faults.member_change_us.is_some() { 2 } else { 0 },
        network: NetworkPlan { bandwidth_bytes_per_s, lane_bytes, ..network },
        disks: DiskPlan::draw(&mut stream("disk plan"), ELECTION_TIMEOUT_US),
        faults,
        mean_apply_us: random.pick(&[1_000, ELECTION_TIMEOUT_US / 4]),
        max_batching_us: random.pick(&[0, 500]),
        max_clock_drift_ppm: random.pick(&[0, 200, 50_000]),
        ..calm
    };
    plan.set_modes(Modes::draw(seed));
    plan
}

fn faults(random: &mut Random, is_upgrade: bool) -> FaultPlan {
    let mut faults = FaultPlan::draw(random, ELECTION_TIMEOUT_US);
    // A cluster that is down for most of the run would test little of its state machine.
    faults.mean_down_us = faults.mean_down_us.min(2 * ELECTION_TIMEOUT_US);
    if is_upgrade {
        // Members change their release when they restart.
        faults.process_crash_us = Some(4 * ELECTION_TIMEOUT_US);
        // The feature level rises only after every member has announced its release. A lost member
        // never does, nor does one that was added again by bypassing the replica's checks.
        faults.disk_loss_us = None;
        faults.rot_us = None;
        faults.ask_any_member = true;
    }
    faults
}

fn options(random: &mut Random) -> Options {
    Options {
        raft: tenure_raft::Options {
            election_timeout_us: ELECTION_TIMEOUT_US,
            election_spread_us: ELECTION_TIMEOUT_US,
            heartbeat_interval_us: HEARTBEAT_INTERVAL_US,
            snapshot_chunk_bytes: random.pick(&[4 << 10, 1 << 20]),
            ..Options::default().raft
        },
        request_timeout_us: REQUEST_TIMEOUT_US,
        read_retry_us: ELECTION_TIMEOUT_US / 2,
        forward_repeat_us: ELECTION_TIMEOUT_US / 2,
        checkpoint_entries: random.pick(&[5, 20, 100]),
        catch_up_entries: random.pick(&[0, 10]),
        compare_entries: 32,
        scrub_interval_us: 30 * ELECTION_TIMEOUT_US,
        reserve_bytes: 4_000,
        space_retry_us: ELECTION_TIMEOUT_US,
        ..Options::default()
    }
}

#[cfg(test)]
mod tests {
    use tenure_sim_cluster::missing_pairs;

    use super::*;

    fn plans() -> Vec<ClusterPlan> {
        (1..=1_500).map(|seed| draw(seed, false)).collect()
    }

    #[test]
    fn most_seeds_run_the_default_modes_and_none_an_impossible_one() {
        let modes = plans().into_iter().map(|plan| plan.modes().expect("a member can have them"));
        assert!(2 * modes.filter(|&modes| modes == Modes::DEFAULT).count() >= plans().len());
    }

    #[test]
    fn every_possible_pair_of_options_occurs() {
        let derived = ["spares", "other_catch_up_entries"];
        // An operator that asks for a change cannot know which members will be lost meanwhile.
        let impossible =
            [("ask_any_member=true", "disk_loss_us=Some"), ("ask_any_member=true", "rot_us=Some")];
        assert_eq!(missing_pairs(&plans(), &derived, &impossible), [""; 0]);
    }
}
