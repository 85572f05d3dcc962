//! Raft under the partition that gives the bully algorithm two leaders (`bully_split`).

use super::bully_split::SCRIPT;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "raft-split",
    title: "Network partition",
    claim: "The majority goes on, and the minority waits",
    numbers: &["Q2", "Q3", "T1"],
    source: "Raft paper §5.2",
    captions: &[
        (0, "n7 leads seven members."),
        (300, "The network breaks: n5, n6 and n7 on one side, the other four on the other."),
        (
            450,
            "n7 hears no majority, and stops leading. The other side has four of seven votes, and \
             elects.",
        ),
        (
            700,
            "A client asks n7 to write, and another one asks n4. Only the side with a majority can \
             say that it is done.",
        ),
        (1000, "The network heals. The write at n7, which had to wait, is done now."),
    ],
    settings: Settings { members: 7, length: 1_300, ..Settings::USUAL },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The majority has written",
            run.request(1).response == "done" && run.request(1).known_us < 1_000_000,
        ),
        Fact::new(
            "The others had to wait",
            run.request(0).known_us == 0 || run.request(0).known_us > 1_000_000,
        ),
    ]
}
