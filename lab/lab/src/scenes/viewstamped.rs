//! Viewstamped Replication changes to the next view when its primary crashes.

use tenure_lab_models::Protocol;

use super::failover::SCRIPT;
use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "viewstamped",
    title: "Viewstamped Replication: view change",
    claim: "The next replica in line becomes primary",
    numbers: &[],
    source: "Liskov, Cowling: Viewstamped Replication Revisited (2012)",
    captions: &[
        (
            0,
            "Views are numbered, and led in turn: n1 leads view 1, n2 view 2. Nobody has to be \
             elected.",
        ),
        (
            200,
            "A client writes. When a majority has it in memory, it is done. No disk is needed for \
             that.",
        ),
        (300, "n1 dies."),
        (
            470,
            "n2 misses it, and calls for view 2. It leads when it has the logs of a majority, and \
             takes the latest of them.",
        ),
        (
            800,
            "n1 comes back without its memory. It takes no part until it has everything from the \
             others.",
        ),
    ],
    settings: Settings {
        length: 1_100,
        engine: Engine::Model(Protocol::Viewstamped),
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("n2 leads view 2", run.told("n2 leads view 2").is_some()),
        Fact::new("The write of view 1 is read there", run.request(1).response == "a=1"),
        Fact::new("n1 has recovered", run.last_state(1).last == run.last_state(2).last),
    ]
}
