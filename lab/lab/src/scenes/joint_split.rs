//! The network is partitioned in the middle of a membership change.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;
use crate::state::Role;

pub(super) const SCENE: Scene = Scene {
    name: "joint-split",
    title: "Joint consensus",
    claim: "Neither the old nor the new configuration decides alone",
    numbers: &["C1", "C3"],
    source: "Raft paper §6",
    captions: &[
        (200, "n4 is to join n1, n2 and n3."),
        (
            266,
            "The leader n1 has just begun the step in which both groups count: the old three, and \
             the new four.",
        ),
        (
            276,
            "The network breaks. n1 and n4 on one side know the new group, n2 and n3 on the other \
             only the old one.",
        ),
        (
            434,
            "n1 stops leading: it has two of the new four, and one of the old three. That is no \
             majority of either.",
        ),
        (
            600,
            "n4 asks in vain for the same reason. Without this step, each side could have elected \
             a leader of its own, one by the old count and one by the new.",
        ),
        (900, "The network heals, and the next leader completes the change."),
    ],
    settings: Settings { spares: 1, spread: 400, length: 1_150, ..Settings::USUAL },
    script: "20 timeout n1, 200 add n1 n4, 276 split n1 n4, 900 heal",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The side that knows the new group elected nobody",
            run.state_at(1, 899).role != Role::Leader && run.state_at(4, 899).role != Role::Leader,
        ),
        Fact::new("No term had two leaders", run.verdict.is_none()),
        Fact::new(
            "The change is complete in the end",
            (1..=4).all(|member| &*run.last_state(member).members == "n1 n2 n3 n4"),
        ),
    ]
}
