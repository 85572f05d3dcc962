//! A leader crashes when its entry has reached only one follower. Another member wins the election,
//! and the entry is overwritten.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "half-sent",
    title: "Uncommitted entry, overwritten",
    claim: "An entry that no majority has may be lost",
    numbers: &["R10", "M3"],
    source: "Raft paper §5.3",
    captions: &[
        (
            190,
            "Three links of the leader break, and a client writes: the entry reaches n2 alone. \
             Then the leader dies.",
        ),
        (225, "The client does not know whether its write is done. Neither does anybody else."),
        (
            300,
            "n3 times out first. n2 refuses it, since its own log is longer; n4 and n5 agree. \
             Three votes are enough.",
        ),
        (430, "n3 does not have the entry, so n2 drops it. It was never committed."),
        (
            600,
            "n1 returns, and drops it too. Had n2 won, everybody would have it: try it with “end \
             its timer”.",
        ),
    ],
    settings: Settings { members: 5, length: 800, ..Settings::USUAL },
    script: "20 timeout n1, 190 cut n1>n3, 190 cut n1>n4, 190 cut n1>n5, 200 put n1 a, \
             215 crash n1, 300 timeout n3, 300 heal, 600 start n1",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The entry was on two members",
            (1..=2).all(|member| run.state_at(member, 299).last == 3),
        ),
        Fact::new(
            "It has vanished",
            run.told("n1 drops").is_some() && run.told("n2 drops").is_some(),
        ),
        Fact::new("Nobody was told that it was done", run.request(0).response == "unknown"),
    ]
}
