//! Two ways to update related settings consistently: with a flag that marks them as complete, or
//! with one transaction.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "ready-flag",
    title: "Atomic configuration update",
    claim: "Settings that belong together change together",
    numbers: &["Z5"],
    source: "Hunt and others: ZooKeeper (2010) §2.3",
    captions: &[
        (
            100,
            "Two settings, a and b, which only work together. A third key, c, is there if they are \
             complete: the ready flag.",
        ),
        (
            300,
            "Somebody changes them. The flag goes first, and then the settings follow, one after \
             the other.",
        ),
        (
            380,
            "A reader comes too early. It sees the new a beside the old b, and no flag, so it \
             knows that it has to wait. Without the flag it would have taken the half for the \
             whole.",
        ),
        (460, "Now b is new as well, and the flag is back."),
        (
            620,
            "A transaction does the same in one step. One reader is early, one is late, and \
             neither sees half of it.",
        ),
    ],
    settings: Settings { length: 800, ..Settings::USUAL },
    script: "20 timeout n1, 100 both n1 a b, 140 put n1 c, 300 delete n1 c, 340 put n1 a, \
             385 all n2, 420 put n1 b, 460 put n1 c, 540 all n3, 610 all n2, 620 both n1 a b, \
             690 all n3",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let response = |request: usize| run.request(request).response;
    vec![
        Fact::new("The early reader saw half, and no flag", response(4) == "a=4 b=1"),
        Fact::new("The next one saw all, and the flag", response(7) == "a=4 b=6 c=7"),
        Fact::new(
            "Of a transaction readers see nothing or all",
            response(8) == "a=4 b=6 c=7" && response(10) == "a=10 b=10 c=7",
        ),
    ]
}
