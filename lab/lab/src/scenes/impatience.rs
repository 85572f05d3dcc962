//! With PreVote, a member that times out too early does not disrupt the leader.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;
use crate::state::Role;

pub(super) const SCENE: Scene = Scene {
    name: "impatience",
    title: "PreVote",
    claim: "A member that times out too early does not disrupt the leader",
    numbers: &["E7", "E6"],
    source: "Raft dissertation §9.6",
    captions: &[
        (0, "n1 leads, and everything is well."),
        (
            200,
            "n2's timer ends though the leader is alive. It asks first whether it would win. The \
             others have a leader, and refuse.",
        ),
        (240, "The next heartbeat calms n2 down. No term was lost, and nobody had to wait."),
        (260, "A client's write is not disturbed."),
    ],
    settings: Settings { length: 500, ..Settings::USUAL },
    script: "20 timeout n1, 200 timeout n2, 260 put n2 a, 350 timeout n3",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n1 still leads term 1",
            run.last_state(1).role == Role::Leader && run.last_state(1).term == 1,
        ),
        Fact::new("The write was done", run.request(0).response == "done"),
    ]
}
