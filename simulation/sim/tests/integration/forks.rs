//! A run is a value: it can be copied at any moment, and the copies continue independently.

use std::cell::RefCell;
use std::rc::Rc;

use tenure_sim::{Activity, Observation, Plan, Run};

use crate::search::seeds;

/// Returns the plan of a seed, with a short phase of faults. Such plans exercise everything that a
/// cloned run could share with its original by mistake: disks, logs, checkpoints, clients and
/// faults.
fn plan(seed: u64) -> Plan {
    let mut plan = Plan::from_seed(seed);
    plan.faults_us = 4_000_000;
    plan
}

#[test]
fn fork_at_any_time_gives_the_same_trace() {
    for seed in seeds(1) {
        let untouched = Run::new(plan(seed)).finish().unwrap();
        let mut original = Run::new(plan(seed));
        for moment_us in [0, 1_000, 700_000, 1_900_000, 3_999_000, 4_100_000] {
            original.play_until(moment_us).unwrap();
            let fork = original.clone().finish().unwrap();
            assert_eq!(
                fork.trace_hash, untouched.trace_hash,
                "seed {seed}, forked at {moment_us} us"
            );
            assert_eq!((fork.events, &fork.coverage), (untouched.events, &untouched.coverage));
        }
        // The copies have not affected the original.
        assert_eq!(original.finish().unwrap().trace_hash, untouched.trace_hash, "seed {seed}");
    }
}

#[test]
fn reseeded_fork_gives_a_different_trace() {
    let mut original = Run::new(plan(3));
    original.play_until(1_000_000).unwrap();
    let fork = |reseeded: Option<u64>| {
        let mut fork = original.clone();
        if let Some(seed) = reseeded {
            fork.reseed(seed);
        }
        fork.finish().unwrap().trace_hash
    };
    assert_eq!(fork(Some(7)), fork(Some(7)));
    assert_ne!(fork(Some(7)), fork(Some(8)));
    assert_ne!(fork(Some(7)), fork(None));
}

#[test]
fn listener_receives_observations_and_is_not_inherited_by_a_fork() {
    let mut run = Run::new(plan(3));
    let seen = Rc::new(RefCell::new((0, 0)));
    let counts = Rc::clone(&seen);
    run.listen(Box::new(move |_, observation| match observation {
        Observation::Started { .. } => counts.borrow_mut().0 += 1,
        Observation::Workload(Activity::Invoked { .. }) => counts.borrow_mut().1 += 1,
        _ => {}
    }));
    assert!(run.step().unwrap());
    let members = run.members().len();
    assert_eq!(seen.borrow().0, members, "all members have started");
    let before = *seen.borrow();
    run.clone().finish().unwrap();
    assert_eq!(*seen.borrow(), before, "the fork has no listener");
    let report = run.finish().unwrap();
    assert!(seen.borrow().1 >= report.operations && report.operations > 0);
}
