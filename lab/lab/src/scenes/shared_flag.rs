//! A test-and-set flag on a shared disk decides which of two replicas continues, and is itself a
//! single point of failure.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "shared-flag",
    title: "Test-and-set arbitration",
    claim: "A shared flag picks the primary, as long as it is available",
    numbers: &["F3", "Z1"],
    source: "VMware FT (2010) §2.3; Raft lecture of MIT 6.824",
    captions: &[
        (
            0,
            "A primary and a backup, n2 and n3. If they lose each other, the first to set a flag \
             on the disk of n1 goes on.",
        ),
        (300, "The disk dies. Nobody notices: the two hear each other."),
        (500, "Now the link between them breaks. Both live, and both ask for the flag."),
        (
            900,
            "Neither may answer its clients: the one thing that could decide is gone. A flag has \
             to be replicated, too, and that takes a majority.",
        ),
    ],
    settings: Settings {
        length: 1_100,
        engine: Engine::Model(Protocol::FaultTolerantVm),
        ..Settings::USUAL
    },
    script: "250 put n2 a, 300 crash n1, 500 cut n2 n3, 900 put n2 b, 950 put n3 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("Before, the write was done", run.request(0).response == "done"),
        Fact::new(
            "Now nobody answers",
            run.request(1).known_us == 0 && run.request(2).response != "done",
        ),
    ]
}
