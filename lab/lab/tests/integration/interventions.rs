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

/// The recording of an intercepted message is not an observation of the simulator or of a model, so
/// this test looks at the receiver's response.
#[test]
fn one_message_is_dropped_or_delayed_in_each_engine() {
    for (scene, kind) in [
        ("first-election", "RequestVote"),
        ("paper-election", "RequestVote"),
        ("two-phase", "Prepare"),
    ] {
        let run = |steps: &str| {
            play(&RunSpec::parse([("scene", scene), ("do", steps)]).expect("it is valid"))
        };
        let before = run("");
        let position = before.flights.iter().position(|it| it.kind == kind).expect("a request");
        let request = &before.flights[position];
        let responds = |run: &Recording, after_us: u64| {
            let soon = request.arrives_us + after_us..request.arrives_us + after_us + 8_000;
            run.flights.iter().any(|it| it.from == request.to && soon.contains(&it.left_us))
        };
        let at_ms = request.arrives_us / 1_000 - 1;
        let link = format!("n{}>n{}", request.from + 1, request.to + 1);
        assert!(responds(&before, 0) && !responds(&before, 10_000), "{scene}");

        let dropped = run(&format!("{at_ms} drop {link} 1"));
        assert!(dropped.flights[position].arrives_us == 0 && !responds(&dropped, 0), "{scene}");
        let held = run(&format!("{at_ms} hold {link} 1 10"));
        assert_eq!(held.flights[position].arrives_us, request.arrives_us + 10_000, "{scene}");
        assert!(!responds(&held, 0) && responds(&held, 10_000), "{scene}");
        assert_eq!(run(&format!("{at_ms} drop {link} 2")).flights, before.flights, "{scene}");
    }
}
