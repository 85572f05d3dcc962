//! A member is added and the leader is removed, while the cluster keeps serving clients.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "new-members",
    title: "Membership change",
    claim: "Members can be added and removed, even the leader",
    numbers: &["C1", "C2", "C4", "C5"],
    source: "Raft paper §6",
    captions: &[
        (300, "n4 is to join. First it is only sent the log, and has no vote."),
        (
            365,
            "When it has caught up, both groups count for a moment: a decision needs a majority of \
             the old three and one of the new four.",
        ),
        (387, "That is committed, so the new group can decide alone."),
        (
            800,
            "Now the leader itself is to leave. It manages the change to the end, without counting \
             itself.",
        ),
        (863, "The change is committed: n1 stops leading, and has told n4 to take over at once."),
        (950, "Clients notice nothing."),
    ],
    settings: Settings { spares: 1, length: 1_250, ..Settings::USUAL },
    script: "20 timeout n1, 200 put n1 a, 300 add n1 n4, 600 put n1 b, 800 remove n1 n1, \
             950 put n2 c",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Both groups counted in between",
            run.told("n1 now counts n1 n2 n3 n4, and the old n1 n2 n3").is_some(),
        ),
        Fact::new(
            "n1 led until it was no longer a member",
            run.told("n1 no longer leads term 1: it is no longer a member").is_some(),
        ),
        Fact::new(
            "All writes were done",
            run.requests.iter().all(|request| request.response == "done"),
        ),
    ]
}
