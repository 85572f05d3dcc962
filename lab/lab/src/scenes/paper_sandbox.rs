//! A sandbox for the paper's Raft: all faults and all mistakes come from the user.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paper-sandbox",
    title: "Sandbox with switches",
    claim: "Combine mistakes, and find your own counterexample",
    numbers: &[],
    source: "Raft paper, figures 2 and 3",
    captions: &[(
        0,
        "Nothing is planned. Switch on any mistakes, then choose a member, a link or a \
             message. The five properties of figure 3 and linearizability are checked after every \
             step.",
    )],
    settings: Settings { length: 4_000, ..Settings::PAPER },
    script: "",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![Fact::new("All guarantees hold", run.verdict.is_none())]
}
