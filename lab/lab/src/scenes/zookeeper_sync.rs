//! ZooKeeper's reads are local and may be stale; after a sync they are not.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "zookeeper-sync",
    title: "sync and local reads",
    claim: "A read after sync sees every write that completed before",
    numbers: &["Z6"],
    source: "Hunt and others: ZooKeeper (2010) §2.3, §4.4",
    captions: &[
        (150, "Client 1 is connected to the leader n1, and client 2 to n3."),
        (420, "n3 stops hearing the leader. Client 1 sets /a to new, which n1 and n2 commit."),
        (500, "Client 2 reads from n3's own tree. That is fast, and stale."),
        (
            540,
            "It sends a sync, and the same read behind it. Both wait: the sync has to go through \
             the log.",
        ),
        (600, "n3 catches up, and the read returns the new value."),
    ],
    settings: Settings { length: 900, ..Settings::USUAL },
    script: "20 timeout n1, 150 zk n1 1 connect 10, 150 zk n3 2 connect 10, 260 zk n1 1 create /a, \
             260 zk n1 1 set /a old, 420 cut n1>n3, 425 zk n1 1 set /a new, 500 zk n3 2 get /a, \
             540 zk n3 2 sync, 540 zk n3 2 get /a, 600 heal",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The plain read was stale",
            run.request(4).known_us < 500_000 && run.request(5).response == "old",
        ),
        Fact::new(
            "The read after the sync waited, and was not",
            run.request(7).response == "new" && run.request(7).known_us > 600_000,
        ),
    ]
}
