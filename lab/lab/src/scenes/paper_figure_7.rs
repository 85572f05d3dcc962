//! Figure 7 of the Raft paper, repaired by decrementing nextIndex.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

/// The leader's log, and the rows (a) to (f).
const DISKS: &[(u64, &[u64])] = &[
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6]),
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6]),
    (7, &[1, 1, 1, 4]),
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6]),
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7]),
    (7, &[1, 1, 1, 4, 4, 4, 4]),
    (7, &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3]),
];

pub(super) const SCENE: Scene = Scene {
    name: "paper-figure-7",
    title: "Log matching (figure 7)",
    claim: "The leader lowers nextIndex until the logs agree",
    numbers: &[],
    source: "Raft paper §5.3, figure 7",
    captions: &[
        (
            0,
            "n1 has the leader's log of figure 7, and n2 to n7 have the rows (a) to (f). n1 wins \
             term 8, although n4 and n5 refuse their votes.",
        ),
        (
            50,
            "The leader sets each nextIndex to 11. Its AppendEntries has prevLogIndex 10 and \
             prevLogTerm 6, which only n4 and n5 accept.",
        ),
        (
            80,
            "After each rejection, the leader decrements nextIndex. Where the logs agree, the \
             follower replaces its conflicting entries.",
        ),
        (
            400,
            "n4 and n5 keep their extra entries until a new one conflicts with them. That entry \
             of term 8 commits the whole log.",
        ),
    ],
    settings: Settings { members: 7, disks: DISKS, length: 540, ..Settings::PAPER },
    script: "20 timeout n1, 400 write n1 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Each nextIndex begins at 11",
            (1..7).all(|machine| {
                run.state_at(1, 55).progress.contains(&(machine, Some(11), Some(0)))
            }),
        ),
        Fact::new("Heartbeats delete no extra entries", run.state_at(5, 399).last == 12),
        Fact::new(
            "All logs end as the leader's, with an entry of term 8",
            run.logs_at(540) == ["11144556668"; 7],
        ),
    ]
}
