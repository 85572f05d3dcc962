//! Four clients acquire a lock in turn: first by all retrying at each release (a thundering herd),
//! and then by waiting in a queue.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "herd",
    title: "Lock queue",
    claim: "A queue avoids the thundering herd",
    numbers: &["Z1", "Z3"],
    source: "Hunt et al., “ZooKeeper”, §2.4",
    captions: &[
        (150, "Four clients want the lock a. Each tries to create the key, and one wins."),
        (
            290,
            "At each release all who wait try again, and all but one in vain: ten writes for four \
             turns, and 5,050 for a hundred.",
        ),
        (
            750,
            "Now the same four stand in a queue. Each takes a lease and writes one claim; the \
             oldest claim has the lock.",
        ),
        (
            950,
            "Each waits only for the one before it. A release wakes one client, which looks, and \
             has the lock without another write.",
        ),
    ],
    settings: Settings { length: 1_500, ..Settings::USUAL },
    script: "20 timeout n1, \
             150 swap n1 a ver=0 c1, 153 swap n1 a ver=0 c2, 156 swap n1 a ver=0 c3, \
             159 swap n1 a ver=0 c4, 220 delete n1 a, \
             290 swap n1 a ver=0 c2, 293 swap n1 a ver=0 c3, 296 swap n1 a ver=0 c4, \
             360 delete n1 a, \
             430 swap n1 a ver=0 c3, 433 swap n1 a ver=0 c4, 500 delete n1 a, \
             570 swap n1 a ver=0 c4, 640 delete n1 a, \
             750 lease n1 1 9, 755 lease n1 2 9, 760 lease n1 3 9, 765 lease n1 4 9, \
             820 claim n1 1, 825 claim n1 2, 830 claim n1 3, 835 claim n1 4, \
             880 look n1 1, 950 revoke n1 1, 1020 look n1 2, 1090 revoke n1 2, 1160 look n1 3, \
             1230 revoke n1 3, 1300 look n1 4",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let count =
        |words: &str| run.moments.iter().filter(|moment| moment.text.contains(words)).count();
    vec![
        Fact::new(
            "Six of the herd's ten tries were in vain",
            count("“swap a” is told: done") == 4 && count("“swap a” is told") == 10,
        ),
        Fact::new("In the queue four claims were enough", count("claim → done") == 4),
        Fact::new("Each that looked had the lock", count("mine? → yes") == 4),
    ]
}
