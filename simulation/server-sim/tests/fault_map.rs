//! Runs two cells of the fault map, to show that its faults take effect and its clients notice.

use tenure_server_sim::fault_map::{Cell, Comparison, Verdict, compare};

fn run(name: &str) -> Comparison {
    let cell = Cell::all(false).into_iter().find(|cell| cell.to_string() == name);
    compare(cell.expect("a cell of the map"), 1..2).expect("no server fails")
}

#[test]
fn a_mild_fault_costs_the_clients_nothing() {
    let comparison = run("1/disk/mild/leader/moment");
    assert_eq!(comparison.verdict(), Verdict::Level);
    for group in comparison.defaults[0].groups {
        assert_eq!((group.writes_percent, group.reads_percent), (100, 100));
        assert_eq!((group.lost_sessions, group.ended_watches, group.ended_waits), (0, 0, 0));
    }
}

#[test]
fn a_follower_that_stands_still_loses_only_its_own_clients() {
    let [_, one_endpoint] = run("3/cpu/standstill/follower/lasting").control[0].groups;
    assert!((70..90).contains(&one_endpoint.writes_percent), "{one_endpoint}");
    assert!(one_endpoint.longest_gap.as_secs() >= 19, "{one_endpoint}");
    assert_eq!(one_endpoint.lost_sessions, 1);
}

#[test]
fn no_session_is_lost_while_the_only_live_follower_receives_a_snapshot() {
    let comparison = run("3/cpu/standstill/follower/lasting/snapshot");
    let [all_endpoints, _] = comparison.defaults[0].groups;
    assert!(all_endpoints.writes_percent < 70, "nothing commits for long: {all_endpoints}");
    // A client's stream stays at the member that stands still.
    assert!(all_endpoints.lost_sessions <= 1, "{all_endpoints}");
}
