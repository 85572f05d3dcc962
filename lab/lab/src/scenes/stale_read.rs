//! A local read at a deposed leader returns stale data; a linearizable read waits instead.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "stale-read",
    title: "ReadIndex and stale reads",
    claim: "A read that asks only one member may return old data",
    numbers: &["L1", "L3", "M8", "Z6"],
    source: "Raft paper §8, dissertation §6.4",
    captions: &[
        (0, "A client writes a=1 at the leader n1."),
        (300, "n1 is cut off. The others elect a new leader, and a client writes a=2 there."),
        (
            600,
            "Somebody reads from n1's own state, unchecked. The response is a=1, though a=2 was \
             written before.",
        ),
        (
            620,
            "The next read is checked: n1 must learn from a leader with a majority how far it has \
             to see. It cannot, so there is no response.",
        ),
        (900, "The network heals, and the waiting read is answered: a=2."),
    ],
    settings: Settings { length: 1_150, ..Settings::USUAL },
    script: "20 timeout n1, 200 put n1 a, 300 split n1, 520 put n2 a, 600 peek n1 a, 620 get n1 a, \
             900 heal",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The unchecked read is stale", run.request(2).response == "a=1"),
        Fact::new(
            "The checked one waited, and is not",
            run.request(3).response == "a=2" && run.request(3).known_us > 900_000,
        ),
    ]
}
