//! A lease survives a change of leader between members whose clocks disagree.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "lease-failover",
    title: "Leases across failover",
    claim: "A new leader neither shortens a lease nor restarts it",
    numbers: &["A1", "A2", "A3"],
    source: "Raft thesis §6.3",
    captions: &[
        (
            200,
            "A client takes a lease of 5 s, and a lock with it. It never renews. The clocks of n2 \
             and n3 run slow.",
        ),
        (
            1200,
            "The leader dies, a second into the lease. Its entries and heartbeats have carried \
             its time to the others.",
        ),
        (
            1430,
            "The new leader goes on from the latest time that it has heard. What its own clock \
             shows does not matter, only how fast it runs.",
        ),
        (5150, "Just before the five seconds are over, the client still has the lock."),
        (
            6560,
            "The lease ends: late by the election and by the slow clock, but before five more \
             seconds have passed. One with less than 3 s left would have got that long.",
        ),
    ],
    settings: Settings { length: 6_900, ..Settings::USUAL },
    script: "20 timeout n1, 100 drift n2 90, 100 drift n3 80, 200 lease n2 1 5, 300 claim n2 1, \
             1200 crash n1, 5150 look n2 1, 6750 renew n2 1",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    vec![
        Fact::new("Another member led by then", run.told("leads term 2").is_some()),
        Fact::new("The lease lasted for its five seconds", run.told("mine? → yes").is_some()),
        Fact::new(
            "It did not begin again with the new leader",
            run.told("renew → it has ended").is_some(),
        ),
    ]
}
