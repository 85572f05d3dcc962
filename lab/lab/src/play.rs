//! Plays the run that a `RunSpec` specifies, and records it.

use std::cell::RefCell;
use std::rc::Rc;

use tenure_sim::{Intervention, Plan, Rule, Run};

use crate::engine::Engine;
use crate::order::{RunSpec, Source};
use crate::recorder::Recorder;
use crate::recording::{Recording, Verdict};
use crate::{beside, paper};

/// The maximum length of the recording of a run that is generated from a seed, in simulated
/// microseconds.
const MAX_LENGTH_US: u64 = 120_000_000;
/// The simulated time between two checks of the recording's size limit, in microseconds.
const CHECK_INTERVAL_US: u64 = 10_000;

/// Sets up the simulator for a Raft run, and schedules the faults and requests in `order`. Returns
/// the run before its first event, its parameters, and the length to record in microseconds.
pub(crate) fn begin(order: &RunSpec) -> (Run, Plan, u64) {
    let (plan, length_us) = match order.source {
        Source::Scene(_) => (order.settings.plan(), order.settings.length * 1_000),
        Source::Seed(seed) => {
            let mut plan = Plan::from_seed(seed);
            if !order.added.is_empty() {
                plan.rules_off.push(Rule::Calm);
            }
            (plan, MAX_LENGTH_US)
        }
    };
    let mut run = Run::new(plan.clone());
    for step in order.steps() {
        if let Some(intervention) = step.intervention() {
            run.intervene(step.at_us, intervention.clone());
        }
    }
    (run, plan, length_us)
}

/// Plays the run that `order` specifies, and returns its recording. The same specification always
/// gives the same recording.
pub fn play(order: &RunSpec) -> Recording {
    let mut recording = match order.settings.engine {
        Engine::Server => play_server(order),
        Engine::Paper => paper::play(order),
        Engine::Model(protocol) => beside::play(order, protocol),
    };
    // The simulator and the models announce the arrival of a message when it is sent.
    let mut steps: Vec<_> = order.steps().collect();
    steps.sort_by_key(|step| step.at_us);
    for step in steps {
        if let Some(&Intervention::Intercept { link, position, delay_us }) = step.intervention() {
            recording.intercept(step.at_us, link, position, delay_us);
        }
    }
    if let Source::Scene(scene) = order.source {
        recording.facts = (scene.facts)(&recording);
    }
    recording
}

fn play_server(order: &RunSpec) -> Recording {
    let (mut run, plan, length_us) = begin(order);
    let mut recorder = Recorder::new(&plan, length_us);
    recorder.expect(order.steps());
    let recorder = Rc::new(RefCell::new(recorder));
    let listener = Rc::clone(&recorder);
    run.listen(Box::new(move |at_us, observation| listener.borrow_mut().take(at_us, observation)));
    let mut verdict = None;
    while run.now_us() < length_us && !recorder.borrow().is_full() {
        let before_us = run.now_us();
        if let Err(failure) = run.play_until((before_us + CHECK_INTERVAL_US).min(length_us)) {
            let at_us = failure.at_us;
            let violation = failure.violation;
            verdict = Some(Verdict {
                at_us,
                checker: violation.checker,
                statement: "",
                cause: violation.cause,
                machine: None,
            });
            break;
        }
        if run.now_us() == before_us {
            break;
        }
    }
    let end_us = run.now_us().min(length_us);
    let hash = run.report().trace_hash;
    drop(run);
    let mut recording = recorder.take().finish(end_us);
    recording.hash = format!("{hash:016x}");
    recording.verdict = verdict;
    recording
}
