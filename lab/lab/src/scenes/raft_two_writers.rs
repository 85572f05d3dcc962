//! Raft under the concurrent writes that make two Paxos proposers duel (`paxos_duel`).

use super::paxos_duel::SCRIPT;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "raft-two-writers",
    title: "Strong leader",
    claim: "One leader orders concurrent writes",
    numbers: &["E10", "M7"],
    source: "Raft paper §3, §5.3",
    captions: &[
        (
            390,
            "Two clients write at different members, almost at the same time. The disks are slow.",
        ),
        (
            415,
            "Only the leader proposes. A member that is asked passes the write on to it, and it \
             puts them in order.",
        ),
        (
            480,
            "One round of messages is enough for each. The ballot was settled when the leader was \
             elected.",
        ),
    ],
    settings: Settings { length: 1_000, sync: 20, ..Settings::USUAL },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let is_done = |request: usize| {
        run.request(request).response == "done" && run.request(request).known_us < 600_000
    };
    vec![Fact::new("Both writes are done within 200 ms", is_done(0) && is_done(1))]
}
