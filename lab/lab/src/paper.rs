//! Plays the scenes of the paper's Raft, whose model runs in the Raft tester.

use tenure_lab_models::raft::{PaperRaft, Switch, disk};
use tenure_raft_tester::{Plan, Rule, Step};

use crate::order::RunSpec;
use crate::recording::Recording;
use crate::script::Effect;
use crate::tester;

/// Plays the run that `order` specifies. The verdict is the first violation of a guarantee. The
/// run continues after it, to show the consequences.
pub(crate) fn play(order: &RunSpec) -> Recording {
    let settings = order.settings;
    let steps = order.steps().filter_map(|step| match &step.effect {
        Effect::Tester(action) => Some(Step { at_ms: step.at_us / 1_000, action: action.clone() }),
        Effect::Simulator(_) => None,
    });
    let mut plan = Plan {
        snapshot_entries: (settings.checkpoint > 0).then_some(settings.checkpoint),
        disks: settings.disks.iter().map(|(term, log)| disk(*term, log)).collect(),
        steps: steps.collect(),
        // A switch breaks a rule of figure 2 on purpose. The page shows the harm that follows.
        ignored: Rule::INVARIANTS.to_vec(),
        ..Plan::new(settings.members as usize, settings.seed, settings.length)
    };
    let record = |plan: &Plan| {
        let mut program = PaperRaft::new(&settings.switched_on(Switch::BASIC));
        tester::recording(&tenure_raft_tester::play(&mut program, plan), plan.nodes)
    };
    let checked = record(&plan);
    if checked.verdict.is_none() {
        return checked;
    }
    // The tester stops at a violation. Runs are deterministic, so this one has the same beginning.
    plan.ignored.extend(Rule::GUARANTEES);
    Recording { verdict: checked.verdict, ..record(&plan) }
}
