//! One scene for each switch of the paper's Raft, made from its shortest known counterexample.

use std::sync::LazyLock;

use tenure_lab_models::raft::{Counterexample, Switch};

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

/// The time for which a run continues after its violation, in milliseconds.
const AFTERMATH_MS: u64 = 400;

/// The scenes, in the order of [`Switch::BASIC`]. They are built once, so their texts may leak.
pub(super) static SCENES: LazyLock<Vec<Scene>> =
    LazyLock::new(|| Switch::BASIC.iter().copied().map(scene).collect());

/// Returns the scene in which `switch` violates a guarantee.
pub(crate) fn counterexample(switch: Switch) -> &'static Scene {
    &SCENES[switch as usize]
}

fn scene(switch: Switch) -> Scene {
    let Counterexample { rule, plan } =
        Counterexample::of(switch).expect("a test checks that each switch has a counterexample");
    let script: Vec<String> = plan.steps.iter().map(ToString::to_string).collect();
    Scene {
        name: format!("mistake-{}", switch.name()).leak(),
        title: switch.label(),
        claim: format!("Violates {}", rule.name()).leak(),
        numbers: &[],
        source: "The shortest known counterexample",
        captions: vec![(0, switch.reason())].leak(),
        settings: Settings {
            seed: plan.seed,
            members: plan.nodes as u64,
            length: plan.length_ms + AFTERMATH_MS,
            checkpoint: plan.snapshot_entries.unwrap_or(0),
            mistakes: 1 << switch as usize,
            ..Settings::PAPER
        },
        script: script.join(", ").leak(),
        facts,
    }
}

fn facts(run: &Recording) -> Vec<Fact> {
    vec![Fact::new("The mistake does harm in this run", run.verdict.is_some())]
}
