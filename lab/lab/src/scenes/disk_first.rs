//! A member's copy of an entry counts towards commitment only when it is durable.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "disk-first",
    title: "Persistence before acknowledgement",
    claim: "A write is acknowledged only when it is durable",
    numbers: &["P1", "P4"],
    source: "Raft paper §5.1, §5.2",
    captions: &[
        (200, "The disks of both followers stall, one for longer than the other."),
        (
            220,
            "A client writes. Both followers have the entry in memory within 10 ms, and say \
             nothing: if the power failed now, it would be gone.",
        ),
        (350, "n2's disk is done, and n2 answers. Two of three disks: committed."),
        (700, "One slow disk alone delays nobody."),
    ],
    settings: Settings { length: 900, ..Settings::USUAL },
    script: "20 timeout n1, 200 stall n2 150, 200 stall n3 300, 220 put n1 a, 700 stall n3 200, \
             710 put n1 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The entry waited in memory",
            run.state_at(2, 300).last == 3 && run.state_at(2, 300).durable == 2,
        ),
        Fact::new("The first write waited for the second disk", run.request(0).known_us > 350_000),
        Fact::new("The second did not wait for the slow one", run.request(1).known_us < 800_000),
    ]
}
