//! Raft keeps a write under the faults that make the diskless group of `lost_memory` lose it.

use super::lost_memory::SCRIPT;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "raft-remembers",
    title: "Crash recovery",
    claim: "A restarted member remembers its term, its vote and its log",
    numbers: &["P1", "P2", "E11"],
    source: "Raft paper §5.2, §5.4.1",
    captions: &[
        (90, "n3 is cut off. A client writes, and n1 and n2 have it on their disks: it is done."),
        (200, "n2 crashes, and is back at once, with everything that was on its disk."),
        (210, "At the same time n1 is cut off, and n3 is back."),
        (
            335,
            "n2 and n3 are a majority. n3 has missed the write, so n2 does not vote for it. Only \
             n2 can lead, and it has the write.",
        ),
        (800, "The write is still there."),
    ],
    settings: Settings { length: 1_000, ..Settings::USUAL },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The write was acknowledged", run.request(0).response == "done"),
        Fact::new("It is still there", run.request(1).response == "a=1"),
    ]
}
