//! Log compaction and InstallSnapshot in the paper's Raft.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paper-snapshots",
    title: "Log compaction with InstallSnapshot",
    claim: "A snapshot replaces the entries that a follower has missed",
    numbers: &[],
    source: "Raft paper §7, figure 13",
    captions: &[
        (80, "n3 crashes, and misses four writes."),
        (
            185,
            "After three applied entries, a server takes a snapshot of its state machine, and \
             discards those entries.",
        ),
        (
            280,
            "n3 restarts. Its nextIndex is 1, which the leader has discarded, so the leader sends \
             InstallSnapshot.",
        ),
        (
            312,
            "n3 loads the snapshot. Its lastIncludedIndex and lastIncludedTerm pass the \
             consistency check for entry 4.",
        ),
    ],
    settings: Settings { checkpoint: 3, length: 420, ..Settings::PAPER },
    script: "20 timeout n1, 80 crash n3, 100 write n1 a, 130 write n1 b, 160 write n1 c, \
             210 write n1 d, 280 start n3",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The leader discards entries 1 to 3", run.state_at(1, 279).start == 3),
        Fact::new(
            "n3 gets them only as a snapshot",
            (run.state_at(3, 279).last, run.state_at(3, 312).start) == (0, 3),
        ),
        Fact::new("n3 catches up", run.last_state(3).commit == 4),
    ]
}
