//! A leader transfers its leadership without an outage.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;
use crate::state::Role;

pub(super) const SCENE: Scene = Scene {
    name: "hand-over",
    title: "Leadership transfer",
    claim: "A leader can hand over without an election timeout",
    numbers: &["L4"],
    source: "Raft dissertation §3.10",
    captions: &[
        (0, "n1 leads."),
        (
            400,
            "An operator wants n3 to lead, because n1's machine has to restart. n1 makes sure that \
             n3 has everything, and tells it to campaign at once (!).",
        ),
        (411, "n3 needs no election timeout and no PreVote. n1 votes for it as well."),
        (437, "After 40 ms the leader is another one. After a crash it takes five times as long."),
    ],
    settings: Settings { length: 700, ..Settings::USUAL },
    script: "20 timeout n1, 400 transfer n1 n3, 410 put n2 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n3 leads term 2",
            run.last_state(3).role == Role::Leader && run.last_state(3).term == 2,
        ),
        Fact::new(
            "It took less than 50 ms",
            run.told("n3 leads term 2").is_some_and(|at_us| at_us < 450_000),
        ),
        Fact::new("A write in the middle of it was done", run.request(0).response == "done"),
    ]
}
