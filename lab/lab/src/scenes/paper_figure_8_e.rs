//! Figure 8 (e) of the Raft paper, with its indexes and terms.

use super::paper_figure_8::DISKS;
use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paper-figure-8-e",
    title: "Committing in the current term (figure 8e)",
    claim: "An entry of the leader's term commits all before it",
    numbers: &[],
    source: "Raft paper §5.4.2, figure 8",
    captions: &[
        (
            380,
            "This run is the same as figure 8 up to (c): n1 leads term 4, and a majority has its \
             entry of term 2.",
        ),
        (
            390,
            "(e) This time n1 replicates an entry of term 4 to a majority. commitIndex moves to \
             3, which also commits entry 2.",
        ),
        (
            425,
            "n1 crashes, and n5 requests votes. n2 and n3 refuse, because their last term is \
             later.",
        ),
        (520, "Only a server with both entries can win. n2 does, and replaces the entry of n5."),
    ],
    settings: Settings { members: 5, disks: DISKS, length: 720, ..Settings::PAPER },
    script: "20 timeout n1, 80 split n1 n2, 90 write n1 a, 130 crash n1, 140 heal, 150 timeout n5, \
             200 cut n5, 205 write n5 b, 240 crash n5, 250 heal, 250 start n1, 255 timeout n1, \
             290 timeout n1, 306 cut n1 n4, 390 write n1 c, 425 crash n1, 425 heal, 425 start n5, \
             430 timeout n5, 465 timeout n5, 520 timeout n2",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The logs are those of (e)", run.logs_at(424).join(" ") == "124 124 124 1 13"),
        Fact::new("n1 commits entries 2 and 3", run.state_at(1, 424).commit == 3),
        Fact::new("Both entries survive", run.logs_at(720) == ["124"; 5]),
    ]
}
