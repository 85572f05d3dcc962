//! Without an arbiter, two replicas cannot distinguish a crash from a partition, and both become
//! primary.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "two-minds",
    title: "Split brain",
    claim: "Two replicas cannot tell a crash from a partition",
    numbers: &["F3", "Q3"],
    source: "Raft lecture of MIT 6.824",
    captions: &[
        (
            0,
            "The same primary and backup, but nobody decides between them: each may go on alone \
             when it no longer hears the other one.",
        ),
        (300, "The network breaks around n2. Both replicas live."),
        (450, "Each takes the other one for dead, and goes on."),
        (800, "Clients write to both. Both say that it is done."),
        (1000, "The network is whole again, and there are two truths."),
        (1200, "A client asks n3 for what n2 has promised to keep."),
    ],
    settings: Settings {
        length: 1_300,
        engine: Engine::Model(Protocol::Arbiter),
        mistakes: 0b1,
        ..Settings::USUAL
    },
    script: "300 cut n2, 800 put n2 a, 850 put n3 b, 1000 heal, 1200 get n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("Two lead at a time", run.verdict.is_some()),
        Fact::new(
            "A write that was acknowledged is gone",
            run.request(0).response == "done" && run.request(2).response == "there is no a",
        ),
    ]
}
