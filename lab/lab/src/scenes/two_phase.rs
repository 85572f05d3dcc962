//! Two-phase commit blocks while its coordinator is dead.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

/// The script of this scene and of `paxos_commit`: the coordinator n1 crashes in the middle of a
/// transaction.
pub(super) const SCRIPT: &str =
    "100 put n1 a, 300 put n1 b, 318 crash n1, 600 get n2 b, 1000 start n1, 1500 get n2 b";

pub(super) const SCENE: Scene = Scene {
    name: "two-phase",
    title: "Two-phase commit",
    claim: "Participants block on a dead coordinator",
    numbers: &[],
    source: "Gray: Notes on Data Base Operating Systems (1978)",
    captions: &[
        (
            100,
            "n1 coordinates. It asks all to prepare, each says yes, and then all commit: all or \
             nothing.",
        ),
        (300, "The next transaction. All get ready, and lock what it touches."),
        (318, "n1 dies while their responses are on the way."),
        (
            450,
            "n2, n3 and n4 have said yes. They may not abort, for n1 may have committed; and not \
             commit, for it may have aborted.",
        ),
        (
            600,
            "So they wait, and b stays locked. Let them give up, below, and cut n1 → n4 at 126 ms: \
             then one aborts what the others have committed.",
        ),
        (1000, "n1 is back. It finds no decision on its disk, so there was none: all abort."),
    ],
    settings: Settings {
        members: 4,
        length: 1_600,
        engine: Engine::Model(Protocol::TwoPhase),
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("While n1 is dead, b cannot be read", run.request(2).response == "refused"),
        Fact::new(
            "When it is back, all agree",
            run.request(3).response == "there is no b" && run.verdict.is_none(),
        ),
    ]
}
