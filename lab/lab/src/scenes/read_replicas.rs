//! Read replicas serve clients, and no commit waits for them.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "read-replicas",
    title: "Read replicas",
    claim: "Members without a vote serve clients, and never delay a commit",
    numbers: &["C5", "R5"],
    source: "Raft thesis §4.2.1",
    captions: &[
        (200, "n4 and n5 join as read replicas. They are sent the log, and never get a vote."),
        (600, "A replica forwards its client's write to the leader, as a follower does."),
        (
            800,
            "Both replicas and one voter stop. Two of five members are left, but they are two of \
             three voters, so the next write is committed as fast as ever.",
        ),
        (
            1_000,
            "n5 is back, and is asked for a key that it lacks. It gets the commit index from the \
             leader, and responds once it has caught up.",
        ),
    ],
    settings: Settings { spares: 2, length: 1_300, ..Settings::USUAL },
    script: "20 timeout n1, 200 replica n1 n4, 300 replica n1 n5, 600 put n4 a, 800 pause n3, \
             800 pause n4, 800 pause n5, 820 put n1 b red, 1000 resume n5, 1000 get n5 b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let [forwarded, alone, read] = [0, 1, 2].map(|at| run.requests.get(at));
    vec![
        Fact::new(
            "n4 and n5 joined without a vote",
            run.told("n1 now counts n1 n2 n3; n4 n5 without a vote").is_some(),
        ),
        Fact::new(
            "The write at a replica was done",
            forwarded.is_some_and(|it| it.response == "done"),
        ),
        Fact::new(
            "With three of five members stopped, a write took less than 60 ms",
            alone.is_some_and(|it| it.response == "done" && it.known_us < it.asked_us + 60_000),
        ),
        Fact::new(
            "The replica's read returned that write",
            read.is_some_and(|it| it.response.contains("red")),
        ),
    ]
}
