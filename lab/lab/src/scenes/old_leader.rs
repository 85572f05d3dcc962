//! A leader on the minority side of a partition still considers itself the leader, but cannot
//! commit.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "old-leader",
    title: "Stale leader",
    claim: "A leader without a majority cannot commit",
    numbers: &["Q2", "Q3", "E8", "T2", "M4", "R1"],
    source: "Raft paper §5.4, §8",
    captions: &[
        (0, "n1 leads five members."),
        (
            300,
            "The network breaks. n1 and n2 are on one side, three members on the other. n1 cannot \
             know whether the others are dead or unreachable.",
        ),
        (
            350,
            "A client writes at n1. The entry gets to two disks, and two of five are no majority: \
             no response.",
        ),
        (438, "After an election timeout without responses from a majority, n1 stops leading."),
        (
            440,
            "The other side elects a leader, after some split votes. It can commit: here are three \
             of five.",
        ),
        (
            900,
            "The network heals. n1 and n2 hear of the later term and follow. Their entry, which \
             was promised to nobody, gives way; n1 then asks the new leader to write it.",
        ),
    ],
    settings: Settings { members: 5, length: 1_150, ..Settings::USUAL },
    script: "20 timeout n1, 300 split n1 n2, 350 put n1 a, 700 put n3 b, 900 heal",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("The minority has committed nothing", run.state_at(1, 899).commit == 2),
        Fact::new("The majority has gone on", run.state_at(4, 899).commit > 3),
        Fact::new(
            "n1 and n2 have replaced their entry",
            run.told("n1 drops").is_some() && run.told("n2 drops").is_some(),
        ),
        Fact::new(
            "All logs are equal in the end",
            (2..=5).all(|member| run.last_state(member).terms == run.last_state(1).terms),
        ),
    ]
}
