//! A leader finds the point where a follower's log matches its own by skipping whole terms, not
//! single entries.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "fast-backup",
    title: "Fast log backtracking",
    claim: "One rejection skips a whole term of conflicting entries",
    numbers: &["R3", "R4"],
    source: "Raft paper §5.3",
    captions: &[
        (
            150,
            "n1 is cut off, and takes eight writes that nobody else gets. The others go on with \
             writes of their own.",
        ),
        (750, "n1 is back. n3 leads now, and does not know how far their logs agree."),
        (
            780,
            "The slow way is to go back by one entry at each refusal: nine round trips here. But \
             n1 says which term it has there, and n3 skips all that cannot match.",
        ),
        (819, "The second try fits. n1 drops its eight entries, and takes those of the leader."),
    ],
    settings: Settings { length: 1_100, ..Settings::USUAL },
    script: "20 timeout n1, 150 cut n1, \
             160 put n1 a, 165 put n1 a, 170 put n1 a, 175 put n1 a, 180 put n1 a, 185 put n1 a, \
             190 put n1 a, 195 put n1 a, \
             330 timeout n2, \
             450 put n2 b, 455 put n2 b, 460 put n2 b, 465 put n2 b, 470 put n2 b, 475 put n2 b, \
             480 put n2 b, 485 put n2 b, \
             600 crash n1, 600 heal, 610 transfer n2 n3, 750 start n1",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let refusals =
        run.moments.iter().filter(|moment| moment.text.starts_with("n1 refuses entries")).count();
    vec![
        Fact::new(
            "n1 had eight wrong entries",
            run.state_at(1, 590).last == 10 && run.told("n1 drops its entries from 3").is_some(),
        ),
        Fact::new("It refused only once", refusals == 1),
        Fact::new(
            "Its log is the leader's in the end",
            run.last_state(1).terms == run.last_state(3).terms,
        ),
    ]
}
