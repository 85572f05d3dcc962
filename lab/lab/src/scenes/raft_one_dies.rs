//! Raft survives the crash that stops the system in the scene `arbiter`.

use super::arbiter::SCRIPT;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "raft-one-dies",
    title: "Leader failure",
    claim: "Any one of three members may crash",
    numbers: &["F2", "F3"],
    source: "Raft paper §5.1",
    captions: &[
        (0, "Three equal members. They elect a leader; nobody is special."),
        (400, "A client writes."),
        (500, "n1 dies. If it led, the others elect another one. If not, nothing happens."),
        (1000, "The next write is done."),
    ],
    settings: Settings { length: 1_300, ..Settings::USUAL },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![Fact::new(
        "Both writes are done",
        (0..2).all(|number| run.request(number).response == "done"),
    )]
}
