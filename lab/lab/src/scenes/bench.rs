//! A sandbox without a script: all interventions come from the user.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "bench",
    title: "Sandbox",
    claim: "Nothing goes wrong until you make it",
    numbers: &[],
    source: "Yours",
    captions: &[(
        0,
        "Three members, a machine that could join them, and nothing planned. Choose a member or a \
         link, and do something to it.",
    )],
    settings: Settings { spares: 1, length: 5_000, ..Settings::USUAL },
    script: "",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![Fact::new("Nobody has led but the first leader", run.told("leads term 2").is_none())]
}
