//! Figure 8 of the Raft paper, (a) to (d): an entry that is stored on a majority is overwritten.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "figure-8",
    title: "Entries of earlier terms, with no-ops",
    claim: "An entry on a majority may still be overwritten",
    numbers: &["R6"],
    source: "Raft paper §5.4.2; figure 8 with other numbers",
    captions: &[
        (190, "(a) n1 leads term 1. Its new entry, a=1, reaches only n2. Then n1 dies."),
        (
            386,
            "(b) n5 is elected in term 2 by n3, n4 and itself. It begins its term with another \
             entry in the same place, which reaches nobody. Then it dies too.",
        ),
        (470, "(c) n1 is back and leads term 3. It sends its old entry on to n3."),
        (
            600,
            "The entry of term 1 is now on three of five. Counting alone would call it committed. \
             Raft does not: a leader counts only entries of its own term.",
        ),
        (
            640,
            "(d) n1 dies, n5 returns. Its last entry is of term 2, later than those of n3 and n4: \
             they must vote for it.",
        ),
        (
            830,
            "n5 replaces the entry everywhere. Nothing is broken, since nobody was told that it \
             was done.",
        ),
    ],
    settings: Settings {
        members: 5,
        batch: 1,
        spread: 400,
        seed: 2,
        length: 1_450,
        ..Settings::USUAL
    },
    script: "20 timeout n1, 190 cut n1>n3, 190 cut n1>n4, 190 cut n1>n5, 200 put n1 a, \
             235 crash n1, 300 heal, \
             386 timeout n5, 424 cut n5, 450 crash n5, 460 heal, 470 start n1, 480 timeout n1, \
             510 timeout n1, \
             570 cut n1>n4, 595 cut n1, 620 crash n1, 630 heal, 640 start n5, 650 timeout n5, \
             750 timeout n5, 1100 start n1, 1250 get n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The entry of term 1 was on a majority",
            (1..=3).all(|member| run.state_at(member, 619).term_at(3) == Some(1)),
        ),
        Fact::new(
            "Nobody took it for committed",
            (1..=5).all(|member| run.state_at(member, 800).commit < 3),
        ),
        Fact::new(
            "It was replaced by one of term 2",
            (1..=5).all(|member| run.last_state(member).term_at(3) == Some(2)),
        ),
        Fact::new("The client was not told that it was done", run.request(0).response == "unknown"),
    ]
}
