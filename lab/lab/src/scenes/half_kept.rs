//! A leader crashes when its entry has reached only one follower, as in `half_sent`. Here that
//! follower wins the election, and commits the entry.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "half-kept",
    title: "Uncommitted entry, committed later",
    claim: "An entry that was never acknowledged may survive",
    numbers: &["R10", "R3", "R4"],
    source: "Raft paper §5.3",
    captions: &[
        (190, "As in the scene before, the entry reaches n2 alone, and the leader dies."),
        (300, "This time n2 times out first, and wins with its longer log."),
        (
            392,
            "It sends the first entry of its term. The others refuse: they lack the one before it, \
             and say what they have. One answer is enough to find the place.",
        ),
        (
            435,
            "The old entry is committed together with the new leader's own. The client's write is \
             done after all, though nobody has told it.",
        ),
    ],
    settings: Settings { members: 5, length: 800, ..Settings::USUAL },
    script: "20 timeout n1, 190 cut n1>n3, 190 cut n1>n4, 190 cut n1>n5, 200 put n1 a, \
             215 crash n1, 300 timeout n2, 300 heal, 600 start n1",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The entry is committed after its leader's death",
            run.told("entry 3 (a=1) is committed") > Some(300_000),
        ),
        Fact::new(
            "All members have it",
            (1..=5).all(|member| run.last_state(member).term_at(3) == Some(1)),
        ),
        Fact::new("The client still does not know", run.request(0).response == "unknown"),
    ]
}
