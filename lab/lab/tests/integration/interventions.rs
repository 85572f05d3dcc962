//! Tests that the user's interventions on links, disks, clocks and members take effect, and violate
//! no rule.

use tenure_lab::{Recording, RunSpec, play};

/// Plays `steps` on three members and a spare machine, with n1 as the first leader. Asserts that no
/// rule is violated.
fn after(steps: &str) -> Recording {
    let steps = format!("20 timeout n1, {steps}");
    let order = RunSpec::parse([
        ("scene", "bench"),
        ("set", "members:3,spares:1,length:3000"),
        ("do", &steps),
    ]);
    let run = play(&order.expect("it can be played"));
    assert!(run.verdict.is_none(), "{steps}: {:?}", run.verdict);
    run
}

#[test]
fn link_fault_affects_one_direction_until_healed() {
    // Recognises a fault from the send and arrival times of two consecutive messages.
    type Sign = fn([(u64, u64); 2]) -> bool;
    let signs: [(&str, Sign); 4] = [
        ("lose", |[(_, arrives), _]| arrives == 0),
        ("delay", |[(left, arrives), _]| arrives > left + 40_000),
        ("double", |[(left, later), (next, arrives)]| left == next && later > arrives + 9_000),
        ("reorder", |[(_, arrives), (_, sooner)]| arrives > sooner + 9_000),
    ];
    for (verb, is_sign) in signs {
        let run = after(&format!("300 {verb} n1>n2, 2500 heal"));
        let is_seen = |link, from_us| {
            let flights =
                run.flights.iter().filter(|it| (it.from, it.to) == link && it.left_us > from_us);
            let times: Vec<_> = flights.map(|flight| (flight.left_us, flight.arrives_us)).collect();
            times.windows(2).any(|pair| is_sign([pair[0], pair[1]]))
        };
        assert_eq!(
            [is_seen((0, 1), 0), is_seen((1, 0), 0), is_seen((0, 1), 2_500_000)],
            [true, false, false],
            "{verb}"
        );
    }
}

#[test]
fn each_intervention_has_the_expected_effect() {
    for (steps, told) in [
        ("300 drift n1 10", "leads term 2"),
        ("300 crash n3, 310 put n1 a, 900 snapshot n1, 1200 start n3", "n3 has a snapshot instead"),
        ("300 put n1 a, 400 put n1 a, 600 compact n1 3", "(compaction) is committed"),
        ("300 fill n2 500", "space"),
        ("300 rot n2", "n2 loses power"),
        ("300 learner n1 n4, 900 promote n1 n4", "now counts n1 n2 n3 n4"),
        ("300 learner n1 n4, 900 replace n1 n4 n3", "now counts n1 n2 n4"),
    ] {
        let run = after(steps);
        assert!(run.told(told).is_some(), "{steps}: {:#?}", run.moments);
    }
}
