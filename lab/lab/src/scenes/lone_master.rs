//! A master without a backup is a single point of failure.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "lone-master",
    title: "Unreplicated master",
    claim: "A master without a backup takes the job with it",
    numbers: &["F3"],
    source: "MapReduce (2004) §3.3: a job is given up when its master dies",
    captions: &[
        (0, "n2 keeps its state in memory, and n3 is its backup."),
        (
            300,
            "The backup dies. n2 sets the flag on the shared disk and goes on alone, as a master \
             that never had a backup.",
        ),
        (700, "It is quick: it waits for nobody before it says that a write is done."),
        (800, "Then it dies, too."),
        (
            850,
            "Its machine comes back at once, and knows nothing. Whoever worked with it has to \
             begin again.",
        ),
    ],
    settings: Settings {
        length: 1_100,
        engine: Engine::Model(Protocol::FaultTolerantVm),
        ..Settings::USUAL
    },
    script: "200 put n2 a, 300 crash n3, 700 put n2 b, 800 crash n2, 850 start n2, 1000 get n2 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Both writes were acknowledged",
            (0..2).all(|number| run.request(number).response == "done"),
        ),
        Fact::new(
            "Nobody has them any more",
            (1..=3).all(|member| run.last_state(member).last == 0),
        ),
    ]
}
