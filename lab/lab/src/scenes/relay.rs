//! A third member relays between two that cannot reach each other.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;
use crate::state::Role;

pub(super) const SCENE: Scene = Scene {
    name: "relay",
    title: "Partial partition",
    claim: "A member that is cut off from the leader alone serves through a relay",
    numbers: &["E7"],
    source: "Alfatafta et al., OSDI 2020",
    captions: &[
        (0, "n1 leads."),
        (200, "The link between n1 and n3 breaks. Both still reach n2."),
        (
            350,
            "n3 cannot serve its client. Nor can it be elected, because n2 still hears the leader. \
             With plain Raft, this lasts until the link is repaired.",
        ),
        (600, "n1 and n3 now send through n2, which only passes their messages on."),
        (800, "n3 serves again. Raft has noticed nothing but a slower link."),
        (1000, "The link is repaired, and messages take the direct path again."),
    ],
    settings: Settings { length: 1_200, relay: 400, ..Settings::USUAL },
    script: "20 timeout n1, 200 cut n1 n3, 350 put n3 a, 800 put n3 b, 1000 heal",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let is_done_while_cut = |number| {
        let request = run.request(number);
        request.response == "done" && request.known_us < 1_000_000
    };
    vec![
        Fact::new("The first write had to wait for the relay", run.request(0).known_us > 600_000),
        Fact::new("Both writes were done while the link was cut", (0..2).all(is_done_while_cut)),
        Fact::new(
            "n1 still leads term 1",
            run.last_state(1).role == Role::Leader && run.last_state(1).term == 1,
        ),
    ]
}
