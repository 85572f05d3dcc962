//! The persistent and the volatile state of the paper's figure 2.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "paper-persistence",
    title: "Persistence across crashes",
    claim: "currentTerm, votedFor and the log survive; the rest is rebuilt",
    numbers: &[],
    source: "Raft paper §5.5, figure 2",
    captions: &[
        (95, "Two writes commit. Each server stores an entry before it acknowledges it."),
        (230, "All three servers crash, and lose their memory."),
        (
            270,
            "They restart with currentTerm, votedFor and the log from their disks. commitIndex is \
             volatile, and begins at 0.",
        ),
        (310, "n2 wins term 2. It cannot tell which entries of term 1 were committed."),
        (
            400,
            "A read goes through the log, which gives linearizability. Its entry commits the \
             earlier ones again, and finds a=1.",
        ),
    ],
    settings: Settings { length: 520, ..Settings::PAPER },
    script: "20 timeout n1, 100 write n1 a, 135 write n1 b, 230 crash n1, 230 crash n2, \
             230 crash n3, 270 start n1, 270 start n2, 270 start n3, 310 timeout n2, \
             400 read n2 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let restarted = run.state_at(2, 280);
    vec![
        Fact::new(
            "n2 restarts with its term, its vote and its log",
            (restarted.term, restarted.vote, restarted.last) == (1, 1, 2),
        ),
        Fact::new(
            "Its commitIndex falls from 2 to 0",
            (run.state_at(2, 229).commit, restarted.commit) == (2, 0),
        ),
        Fact::new("The read finds the acknowledged write", run.request(2).response == "value 1"),
    ]
}
