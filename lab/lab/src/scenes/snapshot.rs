//! A follower that is behind the leader's compacted log receives a snapshot instead of entries.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "snapshot",
    title: "InstallSnapshot",
    claim: "A follower that is behind the compacted log gets a snapshot",
    numbers: &["P3", "P2"],
    source: "Raft paper §7",
    captions: &[
        (200, "n3 dies, and the others go on writing."),
        (
            350,
            "After every five entries they save their state and forget the log before it. The dots \
             are what is forgotten.",
        ),
        (700, "n3 returns. The leader no longer has the entries that it needs."),
        (760, "It sends the saved state (S) instead. From there the log goes on."),
    ],
    settings: Settings { length: 1_050, checkpoint: 5, ..Settings::USUAL },
    script: "20 timeout n1, 200 crash n3, 220 put n1 a, 260 put n1 b, 300 put n1 c, 340 put n1 a, \
             380 put n1 b, 420 put n1 c, 460 put n1 a, 500 put n1 b, 700 start n3, 900 put n1 d",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("n3 was given a snapshot", run.told("n3 has a snapshot").is_some()),
        Fact::new(
            "It follows from there",
            run.last_state(3).commit == run.last_state(1).commit && run.last_state(3).start > 0,
        ),
    ]
}
