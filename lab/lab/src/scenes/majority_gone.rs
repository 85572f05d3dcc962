//! With only two of five members running, the cluster makes no progress but loses nothing.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "majority-gone",
    title: "Quorum loss",
    claim: "Two of five wait, and never guess",
    numbers: &["Q4", "F2"],
    source: "Raft paper §5.4",
    captions: &[
        (200, "Three of five members die at once."),
        (
            300,
            "A client writes at n4. No response: the two that are left cannot know what the others \
             would say.",
        ),
        (
            410,
            "They ask again and again whether they would win. Two votes of five never suffice. A \
             majority is one of all members, not of those alive.",
        ),
        (
            1000,
            "One member returns. Three of five: a leader is elected, and the waiting write is \
             done.",
        ),
    ],
    settings: Settings { members: 5, length: 1_450, ..Settings::USUAL },
    script: "20 timeout n1, 200 crash n1, 200 crash n2, 200 crash n3, 300 put n4 a, 1000 start n2",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Nobody led in between",
            run.told("leads term 2").is_none_or(|at_us| at_us > 1_000_000)
                && run.state_at(4, 999).term == 1,
        ),
        Fact::new(
            "The write was done when a majority was back",
            run.request(0).response == "done" && run.request(0).known_us > 1_000_000,
        ),
    ]
}
