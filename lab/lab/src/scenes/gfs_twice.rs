//! GFS: a record is appended at least once.

use tenure_lab_models::Protocol;

use crate::engine::Engine;
use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "gfs-twice",
    title: "GFS: record append",
    claim: "A record is appended at least once",
    numbers: &["L2"],
    source: "Ghemawat, Gobioff, Leung: The Google File System (2003) §3.3",
    captions: &[
        (190, "n3 appends a record for its client, at the primary n2. All replicas have it…"),
        (230, "…but the response to n3 is lost."),
        (270, "Another client appends a=2."),
        (
            400,
            "n3 has heard nothing, and appends its record again. Now it is there twice, the second \
             time after a=2.",
        ),
        (
            600,
            "What is a? Records have numbers, and readers ignore copies: it is 2. Let them take \
             copies for new records, below. Tenure's members do this for their clients: see “Send \
             it again: it is done once”.",
        ),
    ],
    settings: Settings {
        members: 4,
        length: 700,
        engine: Engine::Model(Protocol::Gfs),
        ..Settings::USUAL
    },
    script: "200 put n3 a, 230 cut n2>n3, 252 heal n2 n3, 270 put n4 a, 600 get n4 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let texts = run.last_state(4).texts;
    vec![
        Fact::new(
            "One record is there twice",
            texts.iter().filter(|text| *text == "a=1").count() == 2,
        ),
        Fact::new("The later one of another client still counts", run.request(2).response == "a=2"),
    ]
}
