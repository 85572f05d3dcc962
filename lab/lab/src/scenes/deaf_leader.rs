//! A leader that can send but not receive steps down.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "deaf-leader",
    title: "CheckQuorum",
    claim: "A leader that hears no quorum steps down",
    numbers: &["E9"],
    source: "Raft dissertation §6.2",
    captions: &[
        (0, "n1 leads."),
        (
            300,
            "Two links break in one direction only: n1 still speaks to the others, but hears \
             nobody. Its heartbeats keep the others quiet, and nothing can be committed.",
        ),
        (
            434,
            "No majority has answered for an election timeout, so n1 gives up. Otherwise it would \
             block the others forever.",
        ),
        (575, "Now the others time out, and elect n2."),
        (
            700,
            "Clients are served again. n1 asks around without end; nobody's response reaches it.",
        ),
    ],
    settings: Settings { length: 900, ..Settings::USUAL },
    script: "20 timeout n1, 300 cut n2>n1, 300 cut n3>n1, 320 put n2 a, 700 put n2 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n1 has stepped down by itself",
            run.told("n1 no longer leads term 1: no majority answers it").is_some(),
        ),
        Fact::new("Another one leads", run.told("leads term 2").is_some()),
        Fact::new("The last write was answered", run.request(1).response == "done"),
    ]
}
