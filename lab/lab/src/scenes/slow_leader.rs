//! A leader with slow links transfers its leadership by itself.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;
use crate::state::Role;

pub(super) const SCENE: Scene = Scene {
    name: "slow-leader",
    title: "Leader placement",
    claim: "A slow leader hands over to a faster member",
    numbers: &["L4"],
    source: "Raft dissertation §3.10",
    captions: &[
        (0, "n1 leads. All members measure their round trips, with probes that are not drawn."),
        (
            300,
            "n1's links become five times slower. Its heartbeats still arrive, so plain Raft would \
             keep it as the leader for ever.",
        ),
        (400, "A write at n2 is slow too, although n2 and n3 are a healthy majority."),
        (750, "n1 finds that the others would commit much faster. It waits to see if that lasts."),
        (1_500, "n1 has handed over. Writes are fast again, because they do not need n1."),
    ],
    settings: Settings { length: 1_800, delay: 8, placement: 1, ..Settings::USUAL },
    script: "20 timeout n1, 300 delay n1, 400 put n2 a, 1500 put n2 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let took_us = |number| run.request(number).known_us - run.request(number).asked_us;
    vec![
        Fact::new(
            "Leadership has moved once",
            run.last_state(1).role != Role::Leader && run.last_state(1).term == 2,
        ),
        Fact::new("The second write took less than half as long", 2 * took_us(1) < took_us(0)),
    ]
}
