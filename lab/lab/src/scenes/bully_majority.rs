//! The bully algorithm avoids split brain if the winner also needs a majority.

use tenure_lab_models::Protocol;

use super::bully_split::SCRIPT;
use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "bully-majority",
    title: "Bully with a quorum",
    claim: "At most one leader",
    numbers: &["B3", "A3"],
    source: "The remedy that Raft, ZAB and Paxos share",
    captions: &[
        (0, "Now a server leads only while a majority follows it: four of seven."),
        (300, "The same cut. n7 has two followers left."),
        (
            420,
            "n7 hears no majority for 150 ms, and stops. The others have promised to follow nobody \
             else for as long, so n4 can only begin after that.",
        ),
        (700, "n7 refuses to write, and n4 does it."),
        (1000, "The network heals. n7 is the highest, asks for followers, and n4 gives way."),
    ],
    settings: Settings {
        members: 7,
        length: 1_300,
        engine: Engine::Model(Protocol::Bully),
        ..Settings::USUAL
    },
    script: SCRIPT,
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("Never do two lead at a time", run.verdict.is_none()),
        Fact::new(
            "Only the side with a majority accepts writes",
            run.request(0).response == "refused" && run.request(1).response == "done",
        ),
    ]
}
