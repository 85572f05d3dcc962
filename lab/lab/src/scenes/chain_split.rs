//! A chain without a manager, under a partition.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "chain-split",
    title: "Chain replication: partition",
    claim: "Without a manager, a broken chain is two chains",
    numbers: &["Z7", "Q3"],
    source: "van Renesse, Schneider (2004) §4",
    captions: &[
        (0, "The same chain, but each server decides by itself who is dead."),
        (300, "The network breaks around the head."),
        (450, "n2 drops the others, and is head and tail at once. The others drop n2."),
        (700, "n2 writes a=1, and n3 and n4 write a=2. Both clients are told that it is done."),
        (
            1000,
            "Only one of them is right. Give the chain its manager back: switch the mistake off.",
        ),
    ],
    settings: Settings {
        members: 4,
        length: 1_200,
        engine: Engine::Model(Protocol::Chain),
        mistakes: 0b1,
        ..Settings::USUAL
    },
    script: "300 cut n2, 700 put n2 a, 800 put n3 a, 1000 get n4 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "There are two heads",
            run.verdict.as_ref().is_some_and(|verdict| verdict.checker == "one leader at a time"),
        ),
        Fact::new("Both have written", (0..2).all(|number| run.request(number).response == "done")),
    ]
}
