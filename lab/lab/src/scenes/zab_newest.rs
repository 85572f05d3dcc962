//! Elections as in ZAB: the server with the newest log wins, not the one with the highest id.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "zab-newest",
    title: "ZAB",
    claim: "The newest log wins, not the highest id",
    numbers: &["B4"],
    source: "Junqueira, Reed, Serafini: Zab (2011)",
    captions: &[
        (0, "n5 leads, as in Bully. Each leader has an epoch of its own."),
        (
            200,
            "n5 dies. The others compare their logs, which are equal, and then their numbers: n4 \
             leads.",
        ),
        (500, "A client writes, and is told that it is done. n5 has missed it."),
        (700, "n4 dies, and n5 comes back: the highest number, with the oldest log."),
        (
            812,
            "n1 asks first. n2 and n3 know as much and have higher numbers, so n3 leads. n5 \
             follows, and gets what it has missed.",
        ),
        (
            1200,
            "The write is still there. Let them elect by number alone, below, and see what happens \
             to it.",
        ),
    ],
    settings: Settings {
        members: 5,
        length: 1_350,
        engine: Engine::Model(Protocol::Zab),
        ..Settings::USUAL
    },
    script: "20 timeout n5, 200 crash n5, 500 put n4 a, 700 crash n4, 720 start n5, 1200 get n5 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n3 leads in the end, though n5 is there",
            run.last_state(3).does == "leads" && run.last_state(5).does == "follows",
        ),
        Fact::new("The write of the dead leader is read", run.request(1).response == "a=1"),
    ]
}
