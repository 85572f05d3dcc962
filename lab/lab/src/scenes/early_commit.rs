//! A follower that counts a quorum itself serves writes and reads in one round trip
//! (docs/internals/design/consensus.md).

use crate::recording::{Fact, Recording};
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "early-commit",
    title: "Early commit at a follower",
    claim: "A follower can know that an entry is committed before the leader does",
    numbers: &["Q1", "L3"],
    source: "Raft paper §5.4.2, dissertation §6.4",
    captions: &[
        (0, "The members are in different zones: a round trip takes 40 ms."),
        (400, "A client writes at the follower n2, which forwards the write to the leader."),
        (441, "n1 sends the entry. When its own disk has it, n1 announces that too."),
        (
            468,
            "n2 has the entry on disk, and knows that n1 has. Two of three disks: committed. n2 \
             responds while its reply to n1 is still in flight.",
        ),
        (
            600,
            "A linearizable read at n3. n1 sends a read index at once. Both are still in the same \
             term, and they are a majority, so there is no newer leader.",
        ),
        (700, "Switch off early commit in the settings, and both requests take 40 ms longer."),
    ],
    settings: Settings { length: 800, delay: 20, early: 1, ..Settings::USUAL },
    script: "20 timeout n1, 400 put n2 a, 600 get n3 a",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let took_us = |number| run.request(number).responded_us - run.request(number).received_us;
    vec![
        Fact::new(
            "The follower committed first",
            run.state_at(2, 478).commit > run.state_at(1, 478).commit,
        ),
        Fact::new("The write took one round trip", took_us(0) < 60_000),
        Fact::new("So did the read", run.request(1).response == "a=1" && took_us(1) < 60_000),
    ]
}
