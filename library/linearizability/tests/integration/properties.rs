//! Property tests that compare the checker with a brute-force reference, which tries all orders of
//! all subsets of the operations.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tenure_linearizability::{History, Model, Operation, Verdict, check};

use crate::common::{Input, Numbered, Numbers, Output, STEPS, draw, verdict_of};

/// Whether the model and the times allow some order of all completed operations and any subset of
/// the pending operations.
fn is_linearizable_by_trying_all(model: &Numbers, history: &Numbered) -> bool {
    let operations: Vec<&Operation<Input, Output>> =
        history.operations().map(|(_, operation)| operation).collect();
    try_all(model, &operations, &mut Vec::new())
}

fn try_all(
    model: &Numbers,
    operations: &[&Operation<Input, Output>],
    order: &mut Vec<usize>,
) -> bool {
    let all_completed =
        (0..operations.len()).all(|at| order.contains(&at) || operations[at].response.is_none());
    if all_completed && is_allowed(model, operations, order) {
        return true;
    }
    (0..operations.len()).any(|next| {
        if order.contains(&next) {
            return false;
        }
        order.push(next);
        let found = try_all(model, operations, order);
        order.pop();
        found
    })
}

/// Finds by brute force the largest number of completed operations in any valid prefix of a
/// linearization. A prefix may include an operation only after all those that completed before its
/// call.
fn longest_by_trying_all(
    model: &Numbers,
    operations: &[&Operation<Input, Output>],
    order: &mut Vec<usize>,
) -> usize {
    let mut longest = order.iter().filter(|&&at| operations[at].response.is_some()).count();
    for next in 0..operations.len() {
        let others = || (0..operations.len()).filter(|at| !order.contains(at));
        if order.contains(&next) || others().any(|other| is_before(operations, other, next)) {
            continue;
        }
        order.push(next);
        if is_allowed(model, operations, order) {
            longest = longest.max(longest_by_trying_all(model, operations, order));
        }
        order.pop();
    }
    longest
}

fn is_allowed(model: &Numbers, operations: &[&Operation<Input, Output>], order: &[usize]) -> bool {
    let in_time = (0..order.len())
        .all(|at| order[at + 1..].iter().all(|&later| !is_before(operations, later, order[at])));
    in_time
        && order
            .iter()
            .try_fold(model.initial(), |state, &at| {
                model.step(&state, &operations[at].input, operations[at].output())
            })
            .is_some()
}

/// Whether operation `one` was completed before operation `two` was called. At equal times, only
/// operations of the same client are ordered, as they were recorded.
fn is_before(operations: &[&Operation<Input, Output>], one: usize, two: usize) -> bool {
    let first = operations[one];
    let second = operations[two];
    first.returned().is_some_and(|at| {
        at < second.called || (at == second.called && first.client == second.client && one < two)
    })
}

/// An operation of a generated history, with relative instead of absolute times.
#[derive(Clone, Debug)]
struct Sketch {
    client: u64,
    /// The time since the client's last response.
    pause: u64,
    duration: u64,
    is_completed: bool,
    input: Input,
    output: Output,
}

fn value() -> impl Strategy<Value = u32> {
    0_u32..3
}

fn asked(keys: &'static [char]) -> impl Strategy<Value = (Input, Output)> {
    let key = || proptest::sample::select(keys);
    let held = prop_oneof![Just(Output::Done), Just(Output::Differs)];
    prop_oneof![
        3 => (key(), value()).prop_map(|(key, value)| (Input::Write(key, value), Output::Done)),
        5 => (key(), value()).prop_map(|(key, value)| (Input::Read(key), Output::Seen(value))),
        2 => (key(), value(), value(), held)
            .prop_map(|(key, old, new, output)| (Input::CompareAndSet(key, old, new), output)),
        1 => key().prop_map(|key| (Input::Add(key, 1), Output::Done)),
    ]
}

fn sketch(keys: &'static [char], pauses: std::ops::Range<u64>) -> impl Strategy<Value = Sketch> {
    sketch_with(keys, pauses, 0.75)
}

/// A strategy for operations that are completed with probability `completed`.
fn sketch_with(
    keys: &'static [char],
    pauses: std::ops::Range<u64>,
    completed: f64,
) -> impl Strategy<Value = Sketch> {
    (0_u64..3, pauses, 0_u64..6, proptest::bool::weighted(completed), asked(keys)).prop_map(
        |(client, pause, duration, is_completed, (input, output))| Sketch {
            client,
            pause,
            duration,
            is_completed,
            input,
            output,
        },
    )
}

fn history_of(sketches: &[Sketch]) -> Numbered {
    let mut history = History::new();
    let mut free_at: BTreeMap<u64, u64> = BTreeMap::new();
    for sketch in sketches {
        let called = free_at.get(&sketch.client).copied().unwrap_or(0) + sketch.pause;
        let returned = called + sketch.duration;
        let id = history.invoke(sketch.client, sketch.input.clone(), called);
        if sketch.is_completed {
            history.complete(id, sketch.output.clone(), returned);
        }
        free_at.insert(sketch.client, returned);
    }
    history
}

fn agree(model: &Numbers, history: &Numbered) -> Result<bool, TestCaseError> {
    let verdict = verdict_of(model, history);
    let expected = is_linearizable_by_trying_all(model, history);
    prop_assert!(!matches!(verdict, Verdict::BudgetSpent { .. }), "six operations are no work");
    prop_assert_eq!(verdict.is_linearizable(), expected, "{}", verdict);
    if let Verdict::Violation(violation) = &verdict {
        prop_assert!(!violation.longest.contains(&violation.stuck));
        let of_partition: Vec<_> =
            violation.operations.iter().map(|&id| history.operation(id)).collect();
        let completed = violation
            .longest
            .iter()
            .filter(|&&id| history.operation(id).response.is_some())
            .count();
        prop_assert_eq!(completed, longest_by_trying_all(model, &of_partition, &mut Vec::new()));
        // Panics unless the model allows the longest order.
        prop_assert!(violation.explain(model, history).contains("cannot be linearized"));
    }
    Ok(expected)
}

proptest! {
    #[test]
    fn verdict_for_one_key_matches_brute_force(
        sketches in proptest::collection::vec(sketch(&['k'], 0..4), 0..=6),
    ) {
        agree(&Numbers { partitioned: true }, &history_of(&sketches))?;
    }

    /// Checking each key separately, checking the whole history, and a brute-force search all give
    /// the same verdict.
    #[test]
    fn verdict_for_two_keys_matches_brute_force(
        sketches in proptest::collection::vec(sketch(&['j', 'k'], 1..4), 0..=6),
    ) {
        let mut sketches = sketches;
        for (at, sketch) in sketches.iter_mut().enumerate() {
            // Scale the times by 64, and add the operation's own number to break ties.
            sketch.pause = sketch.pause * 64 + at as u64;
            sketch.duration = sketch.duration * 64 + at as u64 + 8;
        }
        let history = history_of(&sketches);
        let alone = agree(&Numbers { partitioned: true }, &history)?;
        let whole = agree(&Numbers { partitioned: false }, &history)?;
        prop_assert_eq!(alone, whole);
    }

    /// A history of a correct register is linearizable, however long it is. With one read of a
    /// value that was never written, the history is not linearizable.
    #[test]
    fn register_histories_pass_and_an_invented_read_fails(
        sketches in proptest::collection::vec(sketch_with(&['k'], 0..4, 0.95), 20..200),
        moments in proptest::collection::vec(0_u64..6, 200),
        spoiled in any::<proptest::sample::Index>(),
    ) {
        let model = Numbers { partitioned: true };
        let history = history_of(&completed_by_a_register(&model, &sketches, &moments));
        prop_assert!(verdict_of(&model, &history).is_linearizable());

        let mut spoiled_history = history.clone();
        let reader = spoiled.index(sketches.len()) as u64;
        let id = spoiled_history.invoke(100, Input::Read('k'), reader);
        spoiled_history.complete(id, Output::Seen(u32::MAX), reader + 5);
        let verdict = check(&model, &spoiled_history, STEPS);
        prop_assert!(matches!(verdict, Verdict::Violation(_)), "{}", verdict);
    }
}

/// Returns the generated operations `sketches` with the outputs that a correct register would give,
/// in which each operation takes effect at a moment between its call and its response. About half
/// of the operations without a response take effect, at some time after their call.
fn completed_by_a_register(model: &Numbers, sketches: &[Sketch], moments: &[u64]) -> Vec<Sketch> {
    let mut sketches = sketches.to_vec();
    let plain = history_of(&sketches);
    let mut effects: Vec<(u64, usize)> = Vec::new();
    for (at, (_, operation)) in plain.operations().enumerate() {
        let moment = moments[at];
        match operation.returned() {
            Some(returned) => {
                effects.push((operation.called + moment.min(returned - operation.called), at));
            }
            None if moment.is_multiple_of(2) => effects.push((operation.called + moment * 10, at)),
            None => {}
        }
    }
    effects.sort_unstable();
    let mut state = model.initial();
    for (_, at) in effects {
        let input = &sketches[at].input;
        let outputs =
            [Output::Done, Output::Differs, Output::Seen(state.get(&'k').copied().unwrap_or(0))];
        let output =
            outputs.into_iter().find(|output| model.step(&state, input, Some(output)).is_some());
        let output = output.expect("the register answers everything");
        state = model.step(&state, input, Some(&output)).expect("it was just found");
        sketches[at].output = output;
    }
    sketches
}

/// Between 20% and 80% of the generated histories are linearizable. The property tests would prove
/// little if nearly all had the same verdict.
#[test]
fn generator_yields_both_linearizable_and_non_linearizable_histories() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;

    let mut runner = TestRunner::deterministic();
    let strategy = proptest::collection::vec(sketch(&['k'], 0..4), 4..=6);
    let model = Numbers { partitioned: true };
    let right = (0..500)
        .filter(|_| {
            let sketches = strategy.new_tree(&mut runner).expect("no filter rejects").current();
            verdict_of(&model, &history_of(&sketches)).is_linearizable()
        })
        .count();
    assert!((100..400).contains(&right), "{right} of 500 are right");
}

#[test]
fn brute_force_reference_classifies_known_histories() {
    let model = Numbers { partitioned: true };
    for (expected, drawing) in [
        (true, "A [wk1] [rk1]"),
        (false, "A [wk1] [rk0]"),
        (true, "A [wk1\nB      [rk0] [rk1]"),
        (false, "A [wk1\nB      [rk1] [rk0]"),
    ] {
        assert_eq!(is_linearizable_by_trying_all(&model, &draw(drawing).0), expected, "{drawing}");
    }
}
