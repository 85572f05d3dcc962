//! Tests of interventions, which change the future of a run but not its past.

use std::cell::RefCell;
use std::rc::Rc;

use tenure_sim::{Action, Activity, ClientResponse, Intervention, Observation, Plan, Rule, Run};

use crate::search::seeds;

const HALF_US: u64 = 2_000_000;

fn plan(seed: u64) -> Plan {
    let mut plan = Plan::typical(seed);
    plan.faults_us = 2 * HALF_US;
    plan
}

/// Plays a seed with `interventions`, and returns the trace lines before `until_us` and the hash of
/// the whole run.
fn played(seed: u64, interventions: &[(u64, Intervention)], until_us: u64) -> (Vec<String>, u64) {
    let mut run = Run::new(plan(seed));
    for (at_us, intervention) in interventions {
        run.intervene(*at_us, intervention.clone());
    }
    let lines = Rc::new(RefCell::new(Vec::new()));
    let writer = Rc::clone(&lines);
    run.listen(Box::new(move |at_us, observation| {
        if at_us < until_us {
            writer.borrow_mut().push(format!("{at_us} {observation}"));
        }
    }));
    let hash = run.finish().unwrap().trace_hash;
    (lines.take(), hash)
}

#[test]
fn intervention_changes_only_later_events() {
    for seed in seeds(1) {
        let cut = [(HALF_US, Intervention::Cut { links: vec![(0, 1), (1, 2), (2, 0)] })];
        let (untouched, hash) = played(seed, &[], HALF_US);
        let (past, other_hash) = played(seed, &cut, HALF_US);
        assert!(untouched.len() > 100 && untouched == past, "seed {seed}");
        assert_ne!(hash, other_hash, "seed {seed}");
        assert_eq!(played(seed, &cut, HALF_US).1, other_hash, "seed {seed}: the same again");
    }
}

#[test]
fn a_machine_that_was_taken_down_stays_down_until_it_is_started() {
    let mut quiet = Plan::calm(1);
    (quiet.cluster.members, quiet.faults_us, quiet.clients.count) = (3, 10_000_000, 0);
    quiet.rules_off.push(Rule::Calm);
    let mut run = Run::new(quiet);
    run.intervene(3_000_000, Intervention::Crash { machine: 0, crash: tenure_disk::Crash::Power });
    run.intervene(6_000_000, Intervention::Start { machine: 0 });
    run.intervene(6_500_000, Intervention::Request { machine: 1, action: Action::Put { key: 0 } });
    let done = Rc::new(RefCell::new(0));
    let count = Rc::clone(&done);
    run.listen(Box::new(move |_, observation| {
        if let Observation::Workload(Activity::Completed {
            response: ClientResponse::Done { .. },
            ..
        }) = observation
        {
            *count.borrow_mut() += 1;
        }
    }));
    for (until_us, members) in [(2_500_000, 3), (5_500_000, 2), (9_000_000, 3)] {
        run.play_until(until_us).unwrap();
        assert_eq!(run.members().len(), members, "after {until_us} us");
    }
    assert_eq!(*done.borrow(), 1, "the request was made once, and answered");
}

#[test]
#[should_panic(expected = "existing machines")]
fn intervention_on_an_unknown_machine_is_rejected() {
    Run::new(Plan::calm(1)).intervene(0, Intervention::Start { machine: 99 });
}

/// L2: a client sends a write again, as it would after losing the response, and another client has
/// overwritten the key in between. The write is executed only once.
#[test]
fn l2_resent_write_is_executed_once() {
    let mut quiet = Plan::calm(1);
    (quiet.cluster.members, quiet.faults_us, quiet.clients.count) = (3, 10_000_000, 0);
    quiet.rules_off.push(Rule::Calm);
    let mut run = Run::new(quiet);
    let put = Action::Put { key: 0 };
    run.intervene(2_000_000, Intervention::Send { machine: 1, client: 7, action: put });
    run.intervene(3_000_000, Intervention::Request { machine: 0, action: put });
    run.intervene(4_000_000, Intervention::SendAgain { machine: 2, client: 7 });
    run.intervene(4_000_000, Intervention::SendAgain { machine: 2, client: 8 });
    run.intervene(5_000_000, Intervention::Request { machine: 0, action: Action::Get { key: 0 } });
    let responses = Rc::new(RefCell::new(Vec::new()));
    let listener = Rc::clone(&responses);
    run.listen(Box::new(move |_, observation| {
        if let Observation::Workload(Activity::Completed {
            response: ClientResponse::Done { pair, .. },
            ..
        }) = observation
        {
            listener.borrow_mut().push(pair.map(|pair| (pair.writer.0, pair.version)));
        }
    }));
    run.play_until(6_000_000).expect("nothing is wrong");
    // The retry gets the response of the first execution, and the later write is still there.
    assert_eq!(responses.take(), [Some((0, 1)), Some((1, 2)), Some((0, 1)), Some((1, 2))]);
}
