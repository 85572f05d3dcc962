//! GFS: a replica that was offline has an old chunk version, which identifies it as stale.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "gfs-stale",
    title: "GFS: stale replica",
    claim: "A replica that was offline serves old data",
    numbers: &["F3"],
    source: "Ghemawat, Gobioff, Leung: The Google File System (2003) §3.1, §4.5",
    captions: &[
        (
            150,
            "n1 is the master, and the others have copies of a file's chunk. n2 has a lease: it is \
             the primary, and puts all records in order.",
        ),
        (
            300,
            "n4 dies. The next record cannot be done, since a record is done when all replicas \
             have it.",
        ),
        (
            450,
            "n1 drops the silent replica, and gives the chunk version 2. Now the record can be \
             done.",
        ),
        (
            700,
            "n4 is back, with version 1. It has missed a record, and version 1 gives that away: \
             nobody reads there.",
        ),
        (
            1000,
            "The client that asks n4 gets its response from the primary. Let it read at stale \
             replicas, below. And if n1 dies? In the first years of GFS, a person had to replace \
             it.",
        ),
    ],
    settings: Settings {
        members: 4,
        length: 1_150,
        engine: Engine::Model(Protocol::Gfs),
        ..Settings::USUAL
    },
    script: "200 put n3 a, 300 crash n4, 350 put n3 a, 700 start n4, 1000 get n4 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n4 has version 1, the others have version 2",
            [2, 3, 4].map(|it| run.last_state(it).term) == [2, 2, 1],
        ),
        Fact::new("The newest record is read", run.request(2).response == "a=2"),
    ]
}
