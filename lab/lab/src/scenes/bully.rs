//! The bully algorithm as published, on the textbook example, with servers numbered from 1 instead
//! of 0.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "bully",
    title: "Bully algorithm",
    claim: "The highest id that is alive becomes leader",
    numbers: &["B1"],
    source: "Garcia-Molina, Elections in a Distributed Computing System (1982)",
    captions: &[
        (0, "Seven servers with numbers. The highest, n7, says that it leads."),
        (200, "n7 dies."),
        (
            250,
            "n5 notices first. It asks the higher ones: is anybody above me alive? n6 says yes, \
             and asks n7 in turn.",
        ),
        (291, "n7 has not answered n6 in time. So n6 is the highest, and tells everybody."),
        (
            600,
            "n7 comes back and takes the lead again: hence the name. Until n6 hears it, both lead. \
             The algorithm trusts that messages arrive in time.",
        ),
    ],
    settings: Settings {
        members: 7,
        length: 850,
        engine: Engine::Model(Protocol::Bully),
        mistakes: 0b1,
        ..Settings::USUAL
    },
    script: "200 crash n7, 250 timeout n5, 600 start n7",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n5 has noticed, and n6 has taken over",
            run.told("n5 hears no leader") < run.told("n6 hears nobody above it"),
        ),
        Fact::new(
            "In the end all follow n7 again",
            (1..=7).all(|member| run.last_state(member).term == 7),
        ),
    ]
}
