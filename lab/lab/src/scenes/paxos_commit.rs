//! Paxos Commit: two-phase commit with a replicated coordinator.

use tenure_lab_models::Protocol;

use super::two_phase::SCRIPT;
use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paxos-commit",
    title: "Paxos Commit",
    claim: "Replicated coordinators do not block",
    numbers: &["Q2"],
    source: "Gray, Lamport: Consensus on Transaction Commit (2006)",
    captions: &[
        (
            100,
            "n2, n3 and n4 have the data. The coordinators are n1, n5 and n6. When all have said \
             yes, n1 lets the two others record that the transaction commits, and then tells \
             everybody.",
        ),
        (300, "The next transaction. All get ready, and lock what it touches."),
        (318, "n1 dies while their responses are on the way."),
        (
            390,
            "n4 has waited for long enough, and asks another coordinator. That one asks the group. \
             A majority has recorded nothing, so nobody can have committed: it records that the \
             transaction is aborted.",
        ),
        (600, "b is free again, and n1 is still dead. It learns what was decided when it is back."),
    ],
    settings: Settings {
        members: 6,
        length: 1_600,
        engine: Engine::Model(Protocol::PaxosCommit),
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let is_free = run.request(2).response == "there is no b" && run.request(2).known_us < 1_000_000;
    vec![
        Fact::new("While n1 is dead, b can be read", is_free),
        Fact::new(
            "In the end all agree",
            run.verdict.is_none() && run.last_state(1).does == "coordinator",
        ),
    ]
}
