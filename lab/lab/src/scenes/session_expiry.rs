//! A ZooKeeper session survives a change of leader, but expires when its client stops sending
//! pings.

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "session-expiry",
    title: "Session expiry",
    claim: "An ephemeral znode lasts as long as its client is heard from",
    numbers: &["Z3"],
    source: "Hunt and others: ZooKeeper (2010) §2.1, §4.4",
    captions: &[
        (
            150,
            "Client 1 begins a session of one second at n2, and takes a lock: an ephemeral znode. \
             Client 2 watches it from n3.",
        ),
        (
            500,
            "Pings renew the session through the log, so whichever member leads next knows of \
             them.",
        ),
        (
            700,
            "The leader dies. The connections to n2 and n3 stay open, and the new leader gives \
             each session its whole timeout again.",
        ),
        (1500, "Client 1 freezes. Nobody can tell that from a crash."),
        (
            2650,
            "Its timeout has passed. One entry ends the session and deletes its znode on all \
             members, and client 2 gets the event.",
        ),
        (3000, "Client 1 wakes up, and learns that the lock is no longer its own."),
    ],
    settings: Settings { length: 3_300, ..Settings::USUAL },
    script: "20 timeout n1, 150 zk n2 1 connect 1, 150 zk n3 2 connect 10, \
             280 zk n2 1 ephemeral /lock, 400 zk n3 2 watch /lock, 700 crash n1, \
             1400 zk n3 2 get /lock, 1500 zk n2 1 freeze, 3000 zk n2 1 connect 1",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new(
            "The znode outlived the leader",
            run.told("leads term 2").is_some() && run.request(4).response == "null",
        ),
        Fact::new(
            "It was deleted, but not within a second of the last ping",
            run.told("event Deleted /lock") > Some(2_400_000),
        ),
        Fact::new(
            "Its owner was told that the session has expired",
            run.request(5).response == "session expired",
        ),
    ]
}
