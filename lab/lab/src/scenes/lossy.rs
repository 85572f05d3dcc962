//! Messages are lost, duplicated and reordered.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "lossy",
    title: "Message loss and reordering",
    claim: "A bad network costs time, and nothing else",
    numbers: &["F1", "M1", "M9", "R8"],
    source: "Raft paper §2",
    captions: &[
        (0, "Every tenth message is lost, as many arrive twice, and they overtake each other."),
        (300, "Clients write one key again and again. Some wait longer than others."),
        (
            1200,
            "All members have executed the same entries in the same order. An entry that comes too \
             early is kept until the one before it is there.",
        ),
    ],
    settings: Settings { loss: 10, length: 2_500, seed: 3, ..Settings::USUAL },
    script: "20 timeout n1, 300 put n1 a, 400 put n2 a, 500 put n3 a, 600 put n1 a, 700 put n2 a, \
             800 put n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Messages were lost",
            run.flights.iter().filter(|flight| flight.arrives_us == 0).count() > 10,
        ),
        Fact::new(
            "All logs are equal",
            (2..=3).all(|member| {
                run.last_state(member).terms == run.last_state(1).terms
                    && run.last_state(member).commit == run.last_state(1).commit
            }),
        ),
        Fact::new(
            "No write was executed twice",
            run.entries.iter().all(|(_, _, text)| {
                !text.contains('=')
                    || run.entries.iter().filter(|(_, _, other)| other == text).count() == 1
            }),
        ),
    ]
}
