//! A member that has missed a committed entry cannot win an election.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "log-behind",
    title: "Election restriction",
    claim: "A member whose log is behind cannot become leader",
    numbers: &["E11", "R9", "R2"],
    source: "Raft paper §5.4.1",
    captions: &[
        (200, "n3 is cut off, and misses a write that the two others commit."),
        (400, "The leader dies, and n3 can talk to n2 again."),
        (
            440,
            "n3 is the first to ask for a vote. n2 refuses: at first because it has heard a leader \
             recently, then because its own log is more up to date.",
        ),
        (642, "n2 asks, and wins. The committed entry is safe."),
        (
            700,
            "n3 refuses the first entry of the term, since the one before it is missing. It gets \
             both.",
        ),
    ],
    settings: Settings { length: 900, ..Settings::USUAL },
    script: "20 timeout n1, 200 cut n3, 250 put n1 a, 400 crash n1, 420 heal, 440 timeout n3, \
             580 timeout n3",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "n2 refuses n3",
            run.told("n2 refuses n3 its vote: its own log is more up to date").is_some(),
        ),
        Fact::new("n2 leads", run.told("n2 leads term 2").is_some()),
        Fact::new("n3 has the entry in the end", run.last_state(3).term_at(3) == Some(1)),
    ]
}
