//! Local reads at one member may be stale, but never go back in time.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "timeline-read",
    title: "Timeline consistency",
    claim: "A follower read may be stale, but never goes back in time",
    numbers: &["L1", "M6", "M1"],
    source: "Rao, Shekita, Tata: Spinnaker (2011) §3",
    captions: &[
        (150, "A client writes a=1, and a little later a=2, at the leader n1."),
        (
            330,
            "Spinnaker lets clients choose. A timeline read asks the nearest member, here n3, for \
             what it has. n3 does not know yet that a=2 is committed: it says a=1.",
        ),
        (
            336,
            "A strong read at the same member has to wait for word from the leader. It sees a=2.",
        ),
        (
            450,
            "The next timeline read at n3 sees a=2. All members execute the same writes in the \
             same order, so one member never goes back.",
        ),
    ],
    settings: Settings { length: 600, ..Settings::USUAL },
    script: "20 timeout n1, 150 put n1 a, 300 put n1 a, 330 peek n3 a, 336 get n3 a, 450 peek n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let response = |request: usize| run.request(request).response;
    vec![
        Fact::new("The timeline read was quick, and old", response(2) == "a=1"),
        Fact::new("The strong read was not old", response(3) == "a=2"),
        Fact::new("The next timeline read did not go back", response(4) == "a=2"),
    ]
}
