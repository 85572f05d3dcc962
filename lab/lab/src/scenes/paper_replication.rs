//! Log replication in the paper's Raft, and the meaning of its three indexes.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paper-replication",
    title: "Log replication with AppendEntries",
    claim: "An entry commits when a majority has it",
    numbers: &[],
    source: "Raft paper §5.3, figure 2",
    captions: &[
        (95, "A client writes a=1. The leader appends an entry, and sends it with AppendEntries."),
        (
            120,
            "A reply raises that follower's matchIndex. Once a majority has the entry, the leader \
             advances commitIndex, and responds.",
        ),
        (145, "The followers learn of the commit from leaderCommit in the next AppendEntries."),
        (
            180,
            "n3 is cut off. n1 and n2 are a majority, so three more writes commit. The nextIndex \
             of n3 stays at 2.",
        ),
        (
            285,
            "The network heals. The leader sends n3 the entries from its nextIndex on, two at a \
             time.",
        ),
    ],
    settings: Settings { length: 460, ..Settings::PAPER },
    script: "20 timeout n1, 100 write n1 a, 180 cut n3, 185 write n1 b, 215 write n1 c, \
             245 write n1 d, 285 heal",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Four entries commit while n3 has only one",
            run.state_at(1, 280).commit == 4 && run.state_at(3, 280).last == 1,
        ),
        Fact::new(
            "The leader has nextIndex 2 and matchIndex 1 for n3",
            run.state_at(1, 280).progress.contains(&(2, Some(2), Some(1))),
        ),
        Fact::new("n3 catches up", run.last_state(3).commit == 4),
    ]
}
