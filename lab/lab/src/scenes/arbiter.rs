//! A single arbiter is a single point of failure. Raft under the same fault is in `raft_one_dies`.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

/// The script of this scene and of `raft_one_dies`: n1 crashes between two writes.
pub(super) const SCRIPT: &str = "400 put n2 a, 500 crash n1, 1000 put n2 b";

pub(super) const SCENE: Scene = Scene {
    name: "arbiter",
    title: "Single point of failure",
    claim: "When the arbiter dies, healthy servers stop",
    numbers: &["F3"],
    source: "Raft lecture of MIT 6.824; GFS, whose one master gives leases",
    captions: &[
        (
            0,
            "n1 is the arbiter: it alone decides who is the primary of two replicas. So two can \
             never lead.",
        ),
        (400, "n2 is the primary. It writes, and answers when n3 has it, too."),
        (500, "The arbiter dies. n2 and n3 are well, hear each other, and have all data."),
        (
            650,
            "But n2 may only serve while the arbiter says so. It has to stop: for all it knows, n3 \
             has been chosen.",
        ),
        (1000, "A client is refused. Raft has no such machine: any one of three may die."),
    ],
    settings: Settings {
        length: 1_300,
        engine: Engine::Model(Protocol::Arbiter),
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("Before, the write was done", run.request(0).response == "done"),
        Fact::new(
            "After the death of the arbiter nobody serves",
            run.request(1).response == "refused" && run.verdict.is_none(),
        ),
    ]
}
