//! A cluster starts, and elects its first leader.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;
use crate::state::Role;

pub(super) const SCENE: Scene = Scene {
    name: "first-election",
    title: "Leader election",
    claim: "The first election timeout wins",
    numbers: &["T1", "T3", "E1", "E2", "E4", "E10", "M7"],
    source: "Raft paper §5.2",
    captions: &[
        (
            0,
            "Nobody leads yet. Each member waits for a leader, each for another random time: watch \
             the rings run down.",
        ),
        (
            230,
            "n3 has waited long enough. It asks the others whether they would vote for it, then \
             begins term 1 and asks for their votes.",
        ),
        (
            278,
            "Two of three votes are a majority. The winner makes itself known at once, so that \
             nobody else campaigns.",
        ),
        (330, "From now on heartbeats wind up the others' timers again and again."),
        (
            500,
            "A client writes at n1, which passes it on to the leader. One round of messages to a \
             majority commits the entry.",
        ),
    ],
    settings: Settings { length: 900, ..Settings::USUAL },
    script: "500 put n1 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n3 leads term 1",
            run.last_state(3).role == Role::Leader && run.last_state(3).term == 1,
        ),
        Fact::new("No second election was needed", run.told("begins term 2").is_none()),
        Fact::new(
            "The write is committed on all members",
            (1..=3).all(|member| run.last_state(member).commit == 3),
        ),
    ]
}
