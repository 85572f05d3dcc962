//! The faults with which MicroRaft 0.9 splits a group of four, played against joint consensus.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "quorum-split",
    title: "Flexible quorums during a membership change",
    claim: "With a small commit quorum, even a change of one voter needs joint consensus",
    numbers: &["C1", "Q5"],
    source: "Raft paper §6; a fault of MicroRaft 0.9",
    captions: &[
        (0, "Four members commit with two copies, and elect with three votes."),
        (215, "n1 appends the removal of n4, and is cut off before any other member has it."),
        (400, "The other three elect n2."),
        (
            520,
            "The network now separates n2 and n4 from n1 and n3. Two copies are enough, so n2 \
             commits a write.",
        ),
        (
            650,
            "n1 and n3 are a majority of the three voters that n1 has appended. MicroRaft 0.9 \
             changes one voter in one step, so it elects n1 here, and both sides confirm writes.",
        ),
        (
            900,
            "In a joint configuration, n1 also needs three of the four old voters. Any three \
             include a member that has the write.",
        ),
        (1_200, "The network heals, and n1 drops its change."),
    ],
    settings: Settings { members: 4, commit: 2, spread: 400, length: 1_500, ..Settings::USUAL },
    script: "20 timeout n1, 200 remove n1 n4, 215 mute n1, 225 cut n1, 400 timeout n2, 440 heal, \
             440 split n2 n4, 520 put n2 a, 650 timeout n1, 1200 heal",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("n1 had appended the change", run.state_at(1, 1_199).term_at(3) == Some(1)),
        Fact::new(
            "n2 committed the write while n3 had no entry of its term",
            run.told("is told: done").is_some_and(|at_us| at_us < 650_000)
                && run.state_at(3, 1_199).last == 2,
        ),
        Fact::new("n1 did not lead again", run.reigns().len() == 2),
        Fact::new("All members have the write", (1..=4).all(|it| run.last_state(it).last >= 4)),
    ]
}
