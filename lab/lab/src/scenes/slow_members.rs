//! Paused followers do not delay a majority.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "slow-members",
    title: "Commit by majority",
    claim: "Slow followers do not delay a write",
    numbers: &["R5", "M6", "E10"],
    source: "Raft paper §5.3",
    captions: &[
        (200, "Two of five members stop: paused, not dead."),
        (
            220,
            "Writes are committed as fast as before. Three of five are enough, and the leader \
             waits for no one in particular.",
        ),
        (
            600,
            "They go on as if nothing had happened, and are sent what they have missed, in the \
             same order.",
        ),
    ],
    settings: Settings { members: 5, length: 900, ..Settings::USUAL },
    script: "20 timeout n1, 200 pause n4, 200 pause n5, 220 put n1 a, 300 put n1 b, 600 resume n4, \
             700 resume n5",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Both writes took less than 60 ms",
            run.requests.iter().all(|request| request.known_us < request.asked_us + 60_000),
        ),
        Fact::new(
            "The two have everything in the end",
            (4..=5).all(|member| run.last_state(member).commit == 4),
        ),
    ]
}
