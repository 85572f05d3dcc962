//! Drawn histories with a known verdict (see `common`): typical anomalies of a broken replicated
//! register, and histories that only look like anomalies.

use tenure_linearizability::Verdict;

use crate::common::{NUMBERS, Numbers, draw, verdict_of};

fn right(drawing: &str) {
    let (history, _) = draw(drawing);
    for partitioned in [true, false] {
        let verdict = verdict_of(&Numbers { partitioned }, &history);
        assert!(verdict.is_linearizable(), "{verdict}, partitioned {partitioned}:\n{drawing}");
    }
}

/// Asserts that the history in the ASCII diagram `drawing` is not linearizable, and that the
/// checker blames the operation written as `stuck`.
fn wrong(stuck: &str, drawing: &str) {
    let (history, words) = draw(drawing);
    for partitioned in [true, false] {
        let Verdict::Violation(violation) = verdict_of(&Numbers { partitioned }, &history) else {
            panic!("passed, partitioned {partitioned}:\n{drawing}");
        };
        let (found, _) =
            words.iter().find(|(_, id)| *id == violation.stuck).expect("of the drawing");
        assert_eq!(found, stuck, "{}\n{drawing}", violation.explain(&NUMBERS, &history));
    }
}

#[test]
fn empty_history_is_linearizable() {
    right("");
    right("A");
}

#[test]
fn one_client_sees_its_own_writes() {
    right("A [rk0] [wk1] [rk1] [wk2] [rk2]");
    wrong("rk1", "A [rk0] [wk1] [rk1] [wk2] [rk1]");
    wrong("rk0", "A [wk1] [rk0]");
}

#[test]
fn stale_read_is_a_violation() {
    wrong(
        "rk1",
        "
A  [wk1]  [wk2]
B                 [rk1]
",
    );
    right(
        "
A  [wk1]  [wk2]
B            [rk1]
",
    );
}

#[test]
fn concurrent_writes_may_linearize_in_either_order() {
    for seen in [1, 2] {
        right(&format!(
            "
A  [wk1   ]
B    [wk2   ]
C            [rk{seen}] [rk{seen}]
"
        ));
    }
}

#[test]
fn all_clients_see_concurrent_writes_in_the_same_order() {
    wrong(
        "rk1",
        "
A  [wk1                 ]
B  [wk2                 ]
C    [rk1] [rk2]
D      [rk2] [rk1]
",
    );
    right(
        "
A  [wk1         ]
B    [wk2         ]
C  [rk1] [rk2]
",
    );
}

#[test]
fn non_monotonic_reads_of_two_clients_are_a_violation() {
    wrong(
        "rk0",
        "
A  [wk1               ]
B    [rk1]
C          [rk0]
",
    );
    // Here the second read was called before the first read was completed.
    right(
        "
A  [wk1               ]
B    [rk1]
C       [rk0]
",
    );
}

#[test]
fn read_of_a_later_write_is_a_violation() {
    wrong(
        "rk1",
        "
A         [wk1]
B  [rk1]
",
    );
    right(
        "
A      [wk1]
B  [rk1]
",
    );
}

#[test]
fn read_of_a_value_never_written_is_a_violation() {
    wrong(
        "rk3",
        "
A  [wk1]
B  [wk2]
C    [rk3]
",
    );
}

#[test]
fn a_write_that_has_certainly_failed_is_never_seen() {
    wrong(
        "rk2",
        "
A  [wk1]  [wk2 x]
B                  [rk2]
",
    );
    // Not even while the write is in flight: a certain failure means that it never took effect.
    wrong(
        "rk2",
        "
A  [wk1]  [wk2         x]
B             [rk2]
",
    );
    right(
        "
A  [wk1]  [wk2 x]
B                  [rk1]
",
    );
}

#[test]
fn write_without_a_response_may_take_effect_at_once_late_or_never() {
    right(
        "
A  [wk1]  [wk2
B            [rk2] [rk2]
",
    );
    right(
        "
A  [wk1]  [wk2
B            [rk1] [rk1] [rk2]
",
    );
    right(
        "
A  [wk1]  [wk2
B            [rk1] [rk1] [rk1]
",
    );
    // The write may take effect even after a later write, of another client or of its own.
    right(
        "
A  [wk1]  [wk2
B             [wk3] [rk3] [rk2]
",
    );
    right("A  [wk2  [wk3] [rk3] [rk2]");
}

#[test]
fn write_without_a_response_stays_visible_once_read() {
    wrong(
        "rk1",
        "
A  [wk1]  [wk2
B            [rk2] [rk1]
",
    );
}

#[test]
fn write_without_a_response_is_not_visible_before_its_call() {
    wrong(
        "rk2",
        "
A               [wk2
B  [wk1] [rk2]
",
    );
}

#[test]
fn write_without_a_response_takes_effect_at_most_once() {
    wrong(
        "rk2",
        "
A  [wk2
B       [rk2] [wk3] [rk2]
",
    );
    // Two such writes can take effect once each.
    right(
        "
A  [wk2
B       [rk2] [wk3] [rk2]
C  [wk2
",
    );
    wrong("rk2", "A [+k1  [rk1] [rk2]");
}

#[test]
fn a_write_is_not_applied_twice() {
    // A duplicate may show as a second increment…
    wrong("rk2", "A [+k1] [rk2]");
    right("A [+k1] [rk1] [+k1] [rk2]");
    // …or as an old value that returns after another write.
    wrong(
        "rk1",
        "
A  [wk1] [rk1]
B              [wk2] [rk2] [rk1]
",
    );
}

#[test]
fn lost_update_is_a_violation() {
    wrong(
        "rk1",
        "
A  [+k1  ]
B    [+k1  ]
C            [rk1]
",
    );
    right(
        "
A  [+k1  ]
B    [+k1  ]
C            [rk2]
",
    );
    // A write that is acknowledged, but lost.
    wrong("rk0", "A [wk1]  [rk0]");
}

#[test]
fn one_of_two_compare_and_sets_wins() {
    right(
        "
A  [ck01   ]
B    [ck02!  ]
C              [rk1]
",
    );
    wrong(
        "ck02",
        "
A  [ck01   ]
B    [ck02   ]
",
    );
    wrong(
        "ck01!",
        "
A  [ck01!  ]
B    [ck02!  ]
",
    );
}

#[test]
fn compare_and_sets_form_a_chain_in_any_order_of_the_clients() {
    right(
        "
A  [ck23         ] [rk4]
B  [ck12         ]
C  [ck34         ]
D  [ck01         ]
",
    );
    wrong(
        "ck34",
        "
A  [ck23         ]
B  [ck12         ]
C  [ck35         ]
D  [ck01         ]
E  [ck34          ]
",
    );
}

#[test]
fn a_compare_and_set_without_a_response_may_explain_one_that_failed() {
    right(
        "
A  [ck01
B        [ck02!] [rk1]
",
    );
    wrong(
        "ck02!",
        "
A               [ck01
B        [ck02!] [rk1]
",
    );
    // The compare-and-set cannot take effect if its comparison fails.
    wrong(
        "rk1",
        "
A        [ck01
B  [wk2]       [rk1]
",
    );
}

#[test]
fn a_chain_of_unknown_operations_is_found() {
    right(
        "
A  [ck23
B  [ck12
C  [ck34
D  [ck01
E        [rk4]
",
    );
    wrong(
        "rk4",
        "
A  [ck23
B  [ck12
C  [ck34
D               [ck01
E        [rk4]
",
    );
}

/// A write of 0 to a key that is already 0 must not be ordered first just because it changes
/// nothing there. Here the final read of 0 is valid only if that write is ordered after a
/// concurrent write of 1.
#[test]
fn write_of_the_current_value_may_linearize_later() {
    right(
        "
A  [wk1]      [rk0]
B [wk0     ]
",
    );
}

#[test]
fn read_without_a_response_adds_no_constraint() {
    right(
        "
A  [wk1]  [rk
B           [wk2] [rk2]
",
    );
}

#[test]
fn equal_timestamps_are_concurrent_across_clients_and_ordered_within_one() {
    use crate::common::{Input, Output};
    let seen_by = |reader: u64| {
        let mut history = tenure_linearizability::History::new();
        let write = history.invoke(1, Input::Write('k', 1), 0);
        history.complete(write, Output::Done, 5);
        let read = history.invoke(reader, Input::Read('k'), 5);
        history.complete(read, Output::Seen(0), 9);
        verdict_of(&NUMBERS, &history).is_linearizable()
    };
    assert!(seen_by(2), "nobody knows which was first");
    assert!(!seen_by(1), "it was told of its write before it asked");
}

#[test]
fn client_order_holds_across_operations_without_a_response() {
    use crate::common::{Input, Output};
    let mut history = tenure_linearizability::History::new();
    let write = history.invoke(1, Input::Write('k', 1), 0);
    history.complete(write, Output::Done, 5);
    history.invoke(1, Input::Write('j', 2), 5);
    history.invoke(1, Input::Read('k'), 5);
    let read = history.invoke(1, Input::Read('k'), 5);
    history.complete(read, Output::Seen(0), 9);
    assert!(!verdict_of(&NUMBERS, &history).is_linearizable());
}

/// The checker does not treat two clients' writes of unknown outcome as interchangeable just
/// because they have the same value and call time. Here one client read the value before its own
/// write, so the history is linearizable only with the other client's write.
#[test]
fn identical_unknown_writes_of_different_clients_are_distinguished() {
    use crate::common::{Input, Output};
    for others in [&[2][..], &[]] {
        let mut history = tenure_linearizability::History::new();
        let read = history.invoke(1, Input::Read('k'), 3);
        history.complete(read, Output::Seen(1), 5);
        for &client in [1].iter().chain(others) {
            history.invoke(client, Input::Write('k', 1), 5);
        }
        assert_eq!(verdict_of(&NUMBERS, &history).is_linearizable(), !others.is_empty());
    }
}

#[test]
fn keys_are_independent() {
    right(
        "
A  [wk1] [rj0] [wk2]
B              [wj1] [rk2] [rj1]
",
    );
    wrong(
        "rj0",
        "
A  [wk1] [rj0] [wk2]
B              [wj1] [rk2] [rj0]
",
    );
}

#[test]
fn read_of_all_keys_is_atomic() {
    right(
        "
A  [wk1] [wj1]
B    [ak1j0]
",
    );
    wrong(
        "ak0j1",
        "
A  [wk1] [wj1]
B    [ak0j1   ]
",
    );
    // The two snapshots disagree about which write was first, although each key by itself is
    // linearizable.
    wrong(
        "ak0j1",
        "
A  [wk1       ]
B  [wj1       ]
C   [ak1j0   ]
D   [ak0j1    ]
",
    );
}

#[test]
fn a_violation_names_the_operation_and_its_predecessor() {
    let (history, words) = draw(
        "
A  [wk1]  [wk2]      [wk3]
B                 [rk1]
",
    );
    let Verdict::Violation(violation) = verdict_of(&NUMBERS, &history) else { panic!("passed") };
    let named = |id| &words.iter().find(|(_, other)| *other == id).expect("drawn").0;
    let longest: Vec<&String> = violation.longest.iter().map(|&id| named(id)).collect();
    assert_eq!(longest, ["wk1", "wk2", "wk3"], "an order of as many as can be had");
    assert_eq!(
        violation.explain(&NUMBERS, &history),
        "Read('k') → Seen(1) of client 1, called at 18 and completed at 22, cannot be linearized: \
         at best 3 operations of 4 can be ordered, and then the state is {'k': 3}"
    );
}
