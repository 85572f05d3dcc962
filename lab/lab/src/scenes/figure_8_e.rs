//! Figure 8 (e) of the Raft paper: committing an entry of the leader's own term also commits all
//! earlier entries.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "figure-8-e",
    title: "The no-op commits earlier entries",
    claim: "One entry of its own term commits the leader's whole log",
    numbers: &["R6", "R9"],
    source: "Raft paper §5.4.2; figure 8 with other numbers",
    captions: &[
        (
            190,
            "This begins like the scene before: a=1 reaches only n2, n5 has another entry in its \
             place, n1 returns and leads term 3.",
        ),
        (
            570,
            "(e) This time n1 lives long enough to bring an entry of its own term to a majority. \
             With it everything before it is committed, a=1 too.",
        ),
        (
            640,
            "n1 dies, n5 returns and asks for votes. But now a majority has an entry of term 3, \
             later than n5's: they refuse.",
        ),
        (900, "Every further leader has a=1. A read finds it."),
    ],
    settings: Settings {
        members: 5,
        batch: 1,
        spread: 400,
        seed: 2,
        length: 1_500,
        ..Settings::USUAL
    },
    script: "20 timeout n1, 190 cut n1>n3, 190 cut n1>n4, 190 cut n1>n5, 200 put n1 a, \
             235 crash n1, 300 heal, \
             386 timeout n5, 424 cut n5, 450 crash n5, 460 heal, 470 start n1, 480 timeout n1, \
             510 timeout n1, \
             640 crash n1, 650 start n5, 660 timeout n5, 760 timeout n5, 1300 get n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The entry of term 1 is committed with the leader's own",
            run.told("entry 3 (a=1) is committed").is_some(),
        ),
        Fact::new(
            "The others refuse n5",
            run.told("refuses n5 its vote: its own log is more up to date").is_some(),
        ),
        Fact::new("The read finds it", run.request(1).response == "a=1"),
    ]
}
