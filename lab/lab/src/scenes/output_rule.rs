//! The output rule of VMware FT, and what happens without it.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "output-rule",
    title: "Output rule",
    claim: "A primary must not respond before its backup has the write",
    numbers: &["M1", "M2"],
    source: "Scales, Nelson, Venkitachalam: VMware FT (2010) §2.2",
    captions: &[
        (
            0,
            "n2 executes what clients ask, and n3 executes the same inputs in the same order. n1 \
             is their shared disk.",
        ),
        (
            200,
            "This primary answers at once, before its backup has the input. It is faster, and \
             seems to work.",
        ),
        (
            300,
            "An input gets lost on the way to n3. The client is told that it is done, and then n2 \
             dies.",
        ),
        (
            450,
            "n3 hears nobody. It sets a flag on the shared disk, so that never two go on, and \
             takes over.",
        ),
        (
            900,
            "It has never heard of b. With the output rule, nobody would have been told: switch \
             the mistake off.",
        ),
    ],
    settings: Settings {
        length: 1_000,
        engine: Engine::Model(Protocol::FaultTolerantVm),
        mistakes: 0b1,
        ..Settings::USUAL
    },
    script: "200 put n2 a, 299 cut n2>n3, 300 put n2 b, 303 crash n2, 900 get n3 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The client was told that b is written", run.request(1).response == "done"),
        Fact::new(
            "The backup has taken over without it",
            run.verdict
                .as_ref()
                .is_some_and(|verdict| verdict.checker == "nothing acknowledged is lost"),
        ),
    ]
}
