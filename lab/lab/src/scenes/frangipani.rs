//! File servers with caches on one shared disk.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "frangipani",
    title: "Frangipani: cache coherence",
    claim: "A cache is safe behind a lock",
    numbers: &["A4"],
    source: "Thekkath, Mann, Lee: Frangipani (1997)",
    captions: &[
        (
            100,
            "n1 is a disk that n2 and n3 share, and it has a lock. n2 gets the lock, and writes: \
             what has changed goes to its log on the disk, and the file stays in its cache.",
        ),
        (
            300,
            "A client reads at n3, which wants the lock. n2 first writes back what it has changed, \
             and then gives it up.",
        ),
        (450, "Now n3 has the lock, and writes. Its client is told that it is done."),
        (500, "n3 dies. Its cache is gone, and it still has the lock."),
        (
            600,
            "A client waits for the file at n2. When the lease of n3 is over, n1 plays back its \
             log, and only then gives its lock away.",
        ),
    ],
    settings: Settings {
        length: 800,
        engine: Engine::Model(Protocol::Frangipani),
        ..Settings::USUAL
    },
    script: "100 put n2 a, 300 get n3 a, 450 put n3 a, 500 crash n3, 550 get n2 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("n3 read what n2 had in its cache", run.request(1).response == "a=1"),
        Fact::new("The write of the dead server is read", run.request(3).response == "a=3"),
    ]
}
