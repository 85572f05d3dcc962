//! All members time out at the same time, so no candidate gets a majority.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "split-votes",
    title: "Split vote",
    claim: "Without randomized timeouts, every member votes for itself",
    numbers: &["E3", "E5"],
    source: "Raft paper §5.2, §9.3",
    captions: &[
        (
            0,
            "Here all election timeouts are equal: 150 ms. In the first scene, chance kept them \
             apart.",
        ),
        (
            150,
            "All three time out at once, and each begins term 1 with a vote for itself. One vote a \
             term: nobody can get a second one.",
        ),
        (
            190,
            "Term 1 has no leader, and never will. Each waits for a random time again, and one is \
             the first.",
        ),
        (
            275,
            "Term 2 has a leader. In the settings below a spread of 150 ms would have saved a \
             term.",
        ),
    ],
    settings: Settings { spread: 0, length: 500, ..Settings::USUAL },
    script: "",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "All three were candidates in term 1",
            (1..=3).all(|member| run.told(&format!("n{member} begins term 1")).is_some()),
        ),
        Fact::new("Term 1 has no leader", run.told("leads term 1").is_none()),
        Fact::new("A later term has one", run.told("leads term").is_some()),
    ]
}
