//! A lease has only one holder at a time, although the machines' clocks drift.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "lease-clocks",
    title: "Leases and clock drift",
    claim: "One lease, three clocks, one holder",
    numbers: &["A1", "A2", "A3"],
    source: "Gray, Cheriton: Leases (1989)",
    captions: &[
        (
            0,
            "n1 gives a lease to one of the others, for 150 ms. n2's clock is a fifth too fast, \
             and n3's a fifth too slow. n3 asks first, and renews it.",
        ),
        (300, "n3 can no longer reach n1, which cannot know why. It waits until the time is over."),
        (
            419,
            "n3 stops by itself. Its slow clock says that only 120 ms are over, but it knows how \
             slow it may be.",
        ),
        (436, "n1 gives the lease to n2. Let n3 trust its clock, below, and both have it."),
        (
            700,
            "n2 dies, and the network is whole again. n3 gets the lease when that of n2 is over, \
             and not before.",
        ),
    ],
    settings: Settings {
        length: 1_100,
        engine: Engine::Model(Protocol::Leases),
        ..Settings::USUAL
    },
    script: "10 timeout n3, 200 put n3 a, 300 cut n1 n3, 600 put n2 a, 700 crash n2, 700 heal, \
             750 put n3 a, 1000 put n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let ended = run.told("the lease of n3 is over");
    let next = run.told("n1 gives the lease to n2");
    vec![
        Fact::new(
            "n3 had stopped when n2 got the lease",
            ended.zip(next).is_some_and(|(ended, next)| ended < next),
        ),
        Fact::new(
            "After the death of n2 nobody had it for a while",
            run.request(2).response == "refused",
        ),
        Fact::new("Then n3 had it again", run.request(3).response == "done"),
    ]
}
