//! Figure 8 (a) to (d) of the Raft paper, with its indexes and terms.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

/// Five servers in term 1, each with one entry of that term.
pub(super) const DISKS: &[(u64, &[u64])] = &[(1, [1].as_slice()); 5];

pub(super) const SCENE: Scene = Scene {
    name: "paper-figure-8",
    title: "Committing entries of earlier terms (figure 8)",
    claim: "An entry on a majority may still be overwritten",
    numbers: &[],
    source: "Raft paper §5.4.2, figure 8",
    captions: &[
        (80, "(a) n1 leads term 2, and replicates entry 2 only to n2."),
        (
            130,
            "(b) n1 crashes. n5 wins term 3 with the votes of n3 and n4, and accepts another \
             entry 2.",
        ),
        (
            240,
            "(c) n5 crashes. n1 restarts, wins term 4, and replicates its entry of term 2 to n3.",
        ),
        (
            390,
            "A majority has entry 2, but commitIndex must stay: a leader counts replicas only for \
             entries of its own term.",
        ),
        (
            425,
            "(d) n1 crashes. n5 wins term 5, because its last term is 3, and overwrites entry 2 \
             everywhere.",
        ),
    ],
    settings: Settings { members: 5, disks: DISKS, length: 720, ..Settings::PAPER },
    script: "20 timeout n1, 80 split n1 n2, 90 write n1 a, 130 crash n1, 140 heal, 150 timeout n5, \
             200 cut n5, 205 write n5 b, 240 crash n5, 250 heal, 250 start n1, 255 timeout n1, \
             290 timeout n1, 306 cut n1 n4, 385 cut n1, 390 write n1 c, 425 crash n1, 425 heal, \
             425 start n5, 430 timeout n5, 465 timeout n5, 570 start n1",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let figure = ["12 12 1 1 1", "12 12 1 1 13", "124 12 12 1 13"];
    vec![
        Fact::new(
            "The logs are those of (a), (b) and (c)",
            [125, 235, 420].map(|at_ms| run.logs_at(at_ms).join(" ")) == figure,
        ),
        Fact::new("n1 does not commit entry 2", run.state_at(1, 420).commit < 2),
        Fact::new("Term 3 replaces it, as in (d)", run.logs_at(720) == ["13"; 5]),
    ]
}
