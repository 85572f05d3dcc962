//! Gifford's read and write quorums must intersect, or a read can miss a write.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "quorums",
    title: "Read and write quorums",
    claim: "A read quorum that is too small misses a write",
    numbers: &["Q5"],
    source: "Gifford: Weighted Voting for Replicated Data (1979)",
    captions: &[
        (0, "Five equal servers, and no leader. A write is done when three of them have it."),
        (90, "n5 is cut off, and misses the write."),
        (200, "n5 is back."),
        (
            250,
            "A client asks n5, which asks nobody else: a quorum of one. One and three are not more \
             than five, so the two need not meet. The read misses what was done long ago.",
        ),
        (300, "Switch the mistake off: then a read asks three, and one of them has the write."),
    ],
    settings: Settings {
        members: 5,
        length: 500,
        engine: Engine::Model(Protocol::Quorums),
        mistakes: 0b1,
        ..Settings::USUAL
    },
    script: "90 cut n5, 100 put n1 a, 200 heal, 250 get n5 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The write was acknowledged", run.request(0).response == "done"),
        Fact::new(
            "A later read has missed it",
            run.verdict
                .as_ref()
                .is_some_and(|verdict| verdict.checker == "nothing acknowledged is lost"),
        ),
    ]
}
