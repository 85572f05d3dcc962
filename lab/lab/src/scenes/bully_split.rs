//! Under a partition, each side of a bully election has its own leader.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

/// The script of this scene, `bully_majority` and `raft_split`: a partition, with a write on each
/// side.
pub(super) const SCRIPT: &str =
    "20 timeout n7, 300 split n5 n6 n7, 700 put n7 a, 750 put n4 b, 1000 heal";

pub(super) const SCENE: Scene = Scene {
    name: "bully-split",
    title: "Bully: split brain",
    claim: "A partition gives two leaders",
    numbers: &["B2"],
    source: "Garcia-Molina (1982), and what it assumes",
    captions: &[
        (0, "n7 leads seven servers."),
        (300, "The network breaks: n5, n6 and n7 on one side, the other four on the other."),
        (
            450,
            "To n4, three dead servers and three that cannot be reached look the same. Nobody \
             above it answers, so it leads. n7 still does, too.",
        ),
        (700, "Both accept what clients write. What is the truth now?"),
        (1000, "The network heals, and n4 gives way. What its client was told is forgotten."),
    ],
    settings: Settings {
        members: 7,
        length: 1_300,
        engine: Engine::Model(Protocol::Bully),
        mistakes: 0b1,
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Two lead at a time",
            run.verdict.as_ref().is_some_and(|verdict| verdict.checker == "one leader at a time"),
        ),
        Fact::new(
            "Both have accepted a write",
            (0..2).all(|number| run.request(number).response == "done"),
        ),
    ]
}
