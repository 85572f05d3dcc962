//! The small scenarios of the model checker.

use tenure_sim::exhaustive::{Scenario, search};

#[test]
fn no_order_of_events_within_small_bounds_breaks_a_property() {
    // The commit indexes show that the bounds allow an election, and the whole change.
    for (name, committed) in [
        ("election-small", 1),
        ("figure-8-small", 2),
        ("read-index-small", 2),
        ("joint-change-small", 3),
        ("early-commit-small", 3),
        ("early-read-small", 2),
        ("extension-small", 4),
    ] {
        let scenario = Scenario::named(name).expect("it exists");
        let explored =
            search(&scenario).unwrap_or_else(|counterexample| panic!("{name}: {counterexample}"));
        assert_eq!(explored.max_commit_index, committed, "{name}");
    }
}
