//! ZooKeeper's ready znode: a reader receives the watch event before it can read any part of the
//! changed configuration.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "ready-znode",
    title: "The ready znode",
    claim: "A watch event arrives before any read that shows the change",
    numbers: &["Z5"],
    source: "Hunt and others: ZooKeeper (2010) §2.3",
    captions: &[
        (150, "Client 1 writes a configuration of two znodes, and then /ready."),
        (500, "Client 2 finds /ready, sets a watch on it, and reads the first half."),
        (
            600,
            "Client 1 changes the configuration. It sends four requests at once: they are executed \
             in the order of their session, /ready first.",
        ),
        (
            760,
            "Client 2 reads the second half, which is new. But it got the event first, and knows \
             that it has to begin again.",
        ),
    ],
    settings: Settings { length: 1_000, ..Settings::USUAL },
    script: "20 timeout n1, 150 zk n1 1 connect 10, 150 zk n3 2 connect 10, 260 zk n1 1 create /a, \
             260 zk n1 1 create /b, 260 zk n1 1 set /a old, 260 zk n1 1 set /b old, \
             260 zk n1 1 create /ready, 500 zk n3 2 watch /ready, 540 zk n3 2 get /a, \
             600 zk n1 1 delete /ready, 600 zk n1 1 set /a new, 600 zk n1 1 set /b new, \
             600 zk n1 1 create /ready, 760 zk n3 2 get /b",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The reader saw half of each configuration",
            run.told("get /a → old").is_some() && run.told("get /b → new").is_some(),
        ),
        Fact::new(
            "The event came before the new half",
            run.told("event Deleted /ready")
                .is_some_and(|at_us| Some(at_us) < run.told("get /b → new")),
        ),
    ]
}
