//! Tests of the plans that seeds draw. No plan is played.

use tenure_sim_cluster::{Modes, missing_pairs};

use crate::plan::Plan;

const SEEDS: u64 = 4_000;

/// The fields whose values follow from those of other fields.
const DERIVED: &[&str] = &[
    // These are fixed multiples of the election timeout.
    "bootstrap_listen_us",
    "bootstrap_timeout_us",
    "disk_stall_timeout_us",
    "forward_repeat_us",
    "heartbeat_interval_us",
    "quorum_grace_us",
    "read_retry_us",
    // This equals `catch_up_entries`, or is large.
    "other_catch_up_entries",
];

/// The pairs of options that no plan has.
const IMPOSSIBLE: &[(&str, &str)] = &[
    // An operator that asks for a change cannot know which members will be lost meanwhile.
    ("ask_any_member=true", "disk_loss_us=Some"),
    ("ask_any_member=true", "rot_us=Some"),
    // Only the runs with such an operator start with configured quorums.
    ("first_commit_votes=Some", "ask_any_member=false"),
    ("first_commit_votes=Some", "disk_loss_us=Some"),
    ("first_commit_votes=Some", "rot_us=Some"),
    // Only value files are damaged, and every value must keep an intact copy on a quorum.
    ("bad_sectors_ppm", "has_value_files=false"),
    ("bad_sectors_ppm", "disk_loss_us=Some"),
    ("bad_sectors_ppm", "rot_us=Some"),
    ("bad_sectors_ppm", "member_change_us=Some"),
    ("bad_sectors_ppm", "spares"),
    ("bad_sectors_ppm", "first_commit_votes=Some"),
    ("bad_sectors_ppm", "members=1"),
    ("bad_sectors_ppm", "members=2"),
    // Only membership changes use spare machines.
    ("member_change_us=None", "spares"),
    // `limit_load` gives the reasons for these.
    ("max_held_log_bytes=10000", "bandwidth_bytes_per_s=100000"),
    ("max_held_log_bytes=10000", "checkpoint_bytes_per_s"),
    ("sessions=100", "bandwidth_bytes_per_s=100000"),
    ("quota_bytes=Some", "sessions"),
    ("quota_bytes=Some", "zookeeper_clients"),
];

#[test]
fn most_seeds_run_the_default_modes_and_none_an_impossible_one() {
    let modes = |seed| Plan::from_seed(seed).cluster.modes().expect("a member can have them");
    let defaults = (0..SEEDS).filter(|&seed| modes(seed) == Modes::DEFAULT).count();
    assert!(2 * defaults as u64 >= SEEDS, "only {defaults} of {SEEDS}");
    assert_eq!(Plan::typical(1).cluster.modes(), Some(Modes::DEFAULT));
}

#[test]
fn every_possible_pair_of_options_occurs() {
    let plans: Vec<Plan> = (1..=SEEDS).map(Plan::swarm).collect();
    let differences = missing_pairs(&plans, DERIVED, IMPOSSIBLE);
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
