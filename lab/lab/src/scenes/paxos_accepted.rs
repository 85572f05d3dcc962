//! A Paxos proposer must adopt a value that may have been chosen.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paxos-accepted",
    title: "Paxos: accepted values",
    claim: "A value that may be chosen is adopted",
    numbers: &[],
    source: "Lamport: Paxos Made Simple (2001) §2.2",
    captions: &[
        (
            90,
            "n1 cannot reach n2. It proposes a=1, and n3 accepts. With n1 that is a majority: a=1 \
             is chosen.",
        ),
        (134, "n1 dies before it can tell anybody. Now nobody knows that it is chosen."),
        (
            200,
            "A client asks n2 to write a=2. n2 prepares a ballot, and hears from n3 that it has \
             accepted a=1.",
        ),
        (
            225,
            "That may have been chosen, so n2 proposes it instead of its own. Its client is \
             refused. Let it insist on its own value, below, and see.",
        ),
    ],
    settings: Settings { length: 500, engine: Engine::Model(Protocol::Paxos), ..Settings::USUAL },
    script: "90 cut n1 n2, 100 put n1 a, 134 crash n1, 200 put n2 a, 400 get n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The second client is refused", run.request(1).response == "refused"),
        Fact::new("The first value is the decision", run.request(2).response == "a=1"),
    ]
}
