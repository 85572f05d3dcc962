//! The leader crashes, and the new leader has every committed entry.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

/// The script of this scene and of `viewstamped`: a write, a crash of the first leader, and a read.
pub(super) const SCRIPT: &str =
    "20 timeout n1, 200 put n2 a, 300 crash n1, 700 get n2 a, 800 start n1";

pub(super) const SCENE: Scene = Scene {
    name: "failover",
    title: "Leader completeness",
    claim: "A committed entry outlives its leader",
    numbers: &["M2", "M5", "Q1", "F2", "R9", "P2"],
    source: "Raft paper §5.3, §5.4",
    captions: &[
        (0, "n1 becomes leader first."),
        (
            200,
            "A client writes at n2 and is told that it is done: the entry is on the disks of a \
             majority.",
        ),
        (300, "The leader dies. Nobody is told; the others only hear nothing any more."),
        (
            497,
            "n2 has waited long enough, and wins. A winner has every committed entry, for a \
             majority has it and a majority must vote.",
        ),
        (700, "A read finds what was written."),
        (800, "n1 comes back as a follower, and is sent what it missed."),
    ],
    settings: Settings { length: 1_100, ..Settings::USUAL },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("n2 has taken over", run.told("n2 leads term 2").is_some()),
        Fact::new("The read sees the write of the earlier term", run.request(1).response == "a=1"),
        Fact::new("n1 has caught up", run.last_state(1).last == run.last_state(2).last),
    ]
}
