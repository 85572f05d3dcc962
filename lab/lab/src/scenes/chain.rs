//! Chain replication with its configuration manager.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "chain",
    title: "Chain replication",
    claim: "A configuration manager repairs a chain whose middle fails",
    numbers: &["Z7"],
    source: "van Renesse, Schneider: Chain Replication (2004)",
    captions: &[
        (
            0,
            "Writes go to the head, n2, and down the chain. What the tail, n4, has, all have. So \
             the tail answers, and it answers reads.",
        ),
        (300, "n3 dies, in the middle."),
        (
            450,
            "n1 has not heard it for a while, and numbers a new chain: n2 → n4. n1 stands for a \
             group such as Tenure: chains are fast, but cannot decide who belongs to them.",
        ),
        (700, "Writes go on."),
    ],
    settings: Settings {
        members: 4,
        length: 1_000,
        engine: Engine::Model(Protocol::Chain),
        ..Settings::USUAL
    },
    script: "200 put n2 a, 300 crash n3, 700 put n2 b, 900 get n2 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The manager has made a new chain", run.told("the chain is n2 → n4").is_some()),
        Fact::new("The write after that is read", run.request(2).response == "b=2"),
    ]
}
