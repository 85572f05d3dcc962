//! Flexible quorums: if two of five members can commit an entry, four are needed to elect a leader.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "small-quorum",
    title: "Flexible quorums",
    claim: "A smaller commit quorum needs a larger election quorum",
    numbers: &["Q5", "Q2"],
    source: "Raft dissertation §11; Gifford, “Weighted voting”",
    captions: &[
        (
            0,
            "In this cluster two of five members are enough to commit an entry. So that every \
             leader knows it, four must elect a leader: two and four of five always meet.",
        ),
        (220, "Three members are paused, and a write is done all the same."),
        (
            500,
            "The leader dies. Three others live, a majority! It is not enough here, and they ask \
             in vain.",
        ),
        (
            900,
            "With the fourth they can elect one. It has the entry, since one of any four has it.",
        ),
    ],
    settings: Settings { members: 5, commit: 2, length: 1_350, ..Settings::USUAL },
    script: "20 timeout n1, 200 pause n3, 200 pause n4, 200 pause n5, 220 put n1 a, 400 resume n3, \
             500 crash n1, 550 resume n4, 900 resume n5",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The write was done by two of five", run.request(0).known_us < 280_000),
        Fact::new(
            "Three of five could not elect a leader",
            (2..=4).all(|member| run.state_at(member, 899).term == 1),
        ),
        Fact::new("Four could", run.told("leads term").is_some() && run.last_state(3).term > 1),
        Fact::new("The entry is still there", run.last_state(4).term_at(3) == Some(1)),
    ]
}
