//! Three clients increment one counter concurrently, using compare-and-swap.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "counter",
    title: "Compare-and-swap",
    claim: "Three clients increment at once, and no update is lost",
    numbers: &["Z2", "M9"],
    source: "Hunt and others: ZooKeeper (2010) §2.3",
    captions: &[
        (
            0,
            "To count is to read a number, add one, and write it. If two read 0 and both write 1, \
             one of them is lost.",
        ),
        (
            150,
            "So each says what it has read: “from 0 to 1”. The three requests reach the leader, \
             n1, in some order, and all members execute them in that order.",
        ),
        (
            220,
            "The first one finds 0, and makes it 1. The others do not find 0 any more. They change \
             nothing, and are told the number.",
        ),
        (300, "They try again, with what they know now."),
        (450, "One is still left. When it is done, three have counted, and the number is 3."),
    ],
    settings: Settings { length: 650, ..Settings::USUAL },
    script: "20 timeout n1, 150 raise n1 a 0, 150 raise n2 a 0, 150 raise n3 a 0, \
             300 raise n2 a 1, 300 raise n3 a 1, 450 raise n3 a 2",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let responses: Vec<String> =
        run.requests.iter().map(|request| request.response.clone()).collect();
    let done = responses.iter().filter(|response| response.starts_with("a is")).count();
    vec![
        Fact::new(
            "Three of the six attempts had to be repeated",
            responses.len() == 6 && done == 3,
        ),
        Fact::new(
            "The last one was told that the number is 3",
            run.request(5).response == "a is 3",
        ),
    ]
}
