//! A write whose response is lost is sent again, and executed once.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "sent-again",
    title: "Exactly-once semantics",
    claim: "A session makes a retried write execute once",
    numbers: &["L2"],
    source: "Raft paper §8, dissertation §6.3",
    captions: &[
        (
            0,
            "Client 7 begins a session: from now on its writes have serial numbers, and members \
             keep the responses.",
        ),
        (200, "It asks the leader n1 to write a=2. The entry reaches the others."),
        (230, "n1 dies before it can answer. Was it done? The client cannot know."),
        (
            453,
            "n3 leads now. It has the entry, and commits it with its own. Then another client \
             writes a=3.",
        ),
        (
            700,
            "Client 7 asks again. The log now contains a=2 twice, and the second time changes \
             nothing: the response is that of the first time.",
        ),
        (850, "So a=3 is still there. Without the number, the repetition would have undone it."),
    ],
    settings: Settings { length: 1_000, spread: 60, ..Settings::USUAL },
    script: "20 timeout n1, 100 send n1 7 b, 200 send n1 7 a, 230 crash n1, 500 put n2 a, \
             700 again n3 7, 850 get n2 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let times = run.entries.iter().filter(|(_, _, text)| text == "a=2").count();
    vec![
        Fact::new("The client had no response", run.request(1).response == "unknown"),
        Fact::new("It was told later that it is done", run.request(3).response == "done"),
        Fact::new("The write is in the log twice", times == 2),
        Fact::new(
            "It was executed once: the newer one is still there",
            run.request(4).response == "a=3",
        ),
    ]
}
