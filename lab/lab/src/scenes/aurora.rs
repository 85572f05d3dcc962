//! Aurora's quorums: a write needs four of six copies, which are spread over three zones.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "aurora",
    title: "Aurora: 4 of 6 quorum",
    claim: "Six copies survive the loss of a zone, and one more",
    numbers: &["Q5"],
    source: "Verbitski and others: Amazon Aurora (2017) §2.1",
    captions: &[
        (
            140,
            "Six copies in three zones: n1 n2, n3 n4, n5 n6. A write is done when four have it. To \
             find it again, three must be asked, for four and three are more than six.",
        ),
        (300, "A zone loses power. Four copies are left: writes go on."),
        (
            600,
            "While it is gone, one more dies. Three are left, and no write can be done. But \
             nothing is lost: one of any three has each write that was done, so new copies can be \
             made.",
        ),
        (900, "With the fourth one back, everything goes on."),
        (
            1000,
            "Three copies, of which two must have a write, would be cheaper. Then a zone and one \
             more leave one copy, which may have missed the last write.",
        ),
    ],
    settings: Settings {
        members: 6,
        length: 1_200,
        engine: Engine::Model(Protocol::Quorums),
        ..Settings::USUAL
    },
    script: "150 put n1 a, 300 power n5, 300 power n6, 400 put n1 b, 600 power n4, 700 put n1 c, \
             900 start n4, 1000 get n2 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("Without a zone, a write is done", run.request(1).response == "done"),
        Fact::new("Without one more, none is", run.request(2).known_us == 0),
        Fact::new("Nothing is lost", run.request(3).response == "b=2"),
    ]
}
