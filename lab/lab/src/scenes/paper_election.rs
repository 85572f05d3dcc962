//! Leader election in the paper's Raft: a first leader, and its successor.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paper-election",
    title: "Leader election with RequestVote",
    claim: "A majority of votes makes one leader in a term",
    numbers: &[],
    source: "Raft paper §5.2, figure 2",
    captions: &[
        (
            0,
            "All servers start as followers. The arc around each is its election timer, a random \
             time from 150 to 300 ms.",
        ),
        (
            100,
            "The scene ends n1's timer early. n1 increments currentTerm, votes for itself, and \
             sends RequestVote.",
        ),
        (
            110,
            "Each server grants one vote in a term, and records it in votedFor. Three of five are \
             a majority.",
        ),
        (
            130,
            "n1 leads. Its heartbeats, which are empty AppendEntries, reset the timers of the \
             others.",
        ),
        (260, "n1 crashes. The heartbeats stop, so a follower times out, and wins term 2."),
        (
            600,
            "n1 restarts as a follower in term 1. The next heartbeat tells it of the newer term.",
        ),
    ],
    settings: Settings { members: 5, length: 750, ..Settings::PAPER },
    script: "100 timeout n1, 260 crash n1, 600 start n1",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("n1 wins term 1", run.told("n1 leads term 1").is_some()),
        Fact::new(
            "Another server wins term 2 while n1 is down",
            run.told("leads term 2").is_some_and(|at_us| at_us < 600_000),
        ),
        Fact::new(
            "n1 returns as a follower, and adopts the newer term",
            run.reigns().len() == 2 && run.last_state(1).term == 2,
        ),
    ]
}
