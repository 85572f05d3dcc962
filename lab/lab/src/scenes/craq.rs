//! CRAQ: every server of a chain serves reads.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "craq",
    title: "CRAQ",
    claim: "Every server of a chain serves reads",
    numbers: &["Q5"],
    source: "Terrace, Freedman: Object Storage on CRAQ (2009)",
    captions: &[
        (
            200,
            "A chain again: n2, n3, n4. A write goes down the chain, and is done when the tail has \
             it.",
        ),
        (
            300,
            "The next write of a is on its way. n3 has it, and the tail not yet. If n3 answered \
             with it, the next read, at the tail, would see the older value.",
        ),
        (316, "So n3 asks the tail how much is done, and answers a=1."),
        (
            400,
            "Now nothing is on its way. n2 and n3 answer at once, without a word to anybody: three \
             times as many reads as in a plain chain.",
        ),
    ],
    settings: Settings {
        members: 4,
        length: 500,
        engine: Engine::Model(Protocol::Craq),
        ..Settings::USUAL
    },
    script: "200 put n2 a, 300 put n2 a, 315 get n3 a, 318 get n4 a, 420 get n2 a, 420 get n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let response = |request: usize| run.request(request).response;
    let took_us = |request: usize| run.request(request).known_us - run.request(request).asked_us;
    vec![
        Fact::new(
            "n3 did not tell what the tail lacks",
            response(2) == "a=1" && response(3) == "a=1",
        ),
        Fact::new(
            "Later all answered at once",
            response(4) == "a=2" && response(5) == "a=2" && took_us(5) < 5_000,
        ),
    ]
}
