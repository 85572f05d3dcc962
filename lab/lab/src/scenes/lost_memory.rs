//! Viewstamped Replication loses a write if a server that has lost its state takes part without
//! recovering first.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

/// The script of this scene and of `raft_remembers`: n3 misses a write, then n2 crashes and
/// restarts, and n1 is cut off.
pub(super) const SCRIPT: &str = "20 timeout n1, 90 cut n3, 100 put n1 a, 200 crash n2, 210 cut n1, \
                                 210 heal n2 n3, 220 start n2, 800 get n3 a";

pub(super) const SCENE: Scene = Scene {
    name: "lost-memory",
    title: "Viewstamped Replication: recovery",
    claim: "A replica that has lost its state must not take part",
    numbers: &["P1"],
    source: "Liskov, Cowling: Viewstamped Replication Revisited (2012) §4.3",
    captions: &[
        (
            90,
            "n3 is cut off. A client writes, and n1 and n2 have it in their memories: it is done.",
        ),
        (
            200,
            "n2 crashes, and is back at once, without its memory. This one makes the mistake of \
             going on as if nothing had been.",
        ),
        (
            210,
            "At the same time n1 is cut off, and n3 is back. Never has more than one of them been \
             missing.",
        ),
        (
            395,
            "n2 and n3 are a majority, and begin view 2. One has never heard of the write, and the \
             other one has forgotten it.",
        ),
        (
            800,
            "It is gone. Switch the mistake off: then n2 waits for somebody who remembers. Raft \
             writes to a disk instead, before it answers.",
        ),
    ],
    settings: Settings {
        length: 1_000,
        engine: Engine::Model(Protocol::Viewstamped),
        mistakes: 0b1,
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The write was acknowledged", run.request(0).response == "done"),
        Fact::new(
            "It is lost",
            run.request(1).response == "there is no a" && run.verdict.is_some(),
        ),
    ]
}
