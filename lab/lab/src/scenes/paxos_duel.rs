//! Two Paxos proposers keep preempting each other's ballots, so that no value is chosen.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

/// The script of this scene and of `raft_two_writers`: two clients write at different servers,
/// almost at the same time.
pub(super) const SCRIPT: &str = "400 put n1 a, 425 put n2 a";

pub(super) const SCENE: Scene = Scene {
    name: "paxos-duel",
    title: "Paxos: dueling proposers",
    claim: "Two proposers can block each other",
    numbers: &[],
    source: "Lamport: Paxos Made Simple (2001) §2.4",
    captions: &[
        (
            390,
            "There is one decision to make, and any server may propose. n1 prepares a ballot: will \
             the others ignore all lower ones?",
        ),
        (
            425,
            "n2 does the same before n1 has the votes. Of two ballots with one number, that of n2 \
             is the higher one.",
        ),
        (
            455,
            "So n1 is refused, and prepares a higher ballot. Now n2 is too late. Nothing is ever \
             wrong, and nothing is ever decided.",
        ),
        (
            800,
            "Let them wait for a random time before they try again, below: 200 ms are enough. Or \
             have one leader, as Raft does.",
        ),
    ],
    settings: Settings {
        length: 1_000,
        sync: 20,
        spread: 0,
        engine: Engine::Model(Protocol::Paxos),
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "Both have tried at least three times",
            ["n1 prepares ballot 6", "n2 prepares ballot 5"]
                .iter()
                .all(|text| run.told(text).is_some()),
        ),
        Fact::new("Nothing is decided", run.requests.iter().all(|request| request.known_us == 0)),
    ]
}
