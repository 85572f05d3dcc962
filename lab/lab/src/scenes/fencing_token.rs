//! A client pauses while it holds a lock, and resumes after another client has acquired the lock.
//! Its fencing token is then rejected.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "fencing-token",
    title: "Fencing token",
    claim: "A paused lock holder cannot write after its lease has expired",
    numbers: &["A1", "A2", "A3", "A4", "Z1", "Z3", "Z4"],
    source: "Burrows, “The Chubby lock service”, §2.4",
    captions: &[
        (
            150,
            "Two clients want one lock. Each asks for a lease first: what it claims ends with its \
             lease.",
        ),
        (
            250,
            "Both claim. Client 1 came first, so it has the lock, with the token 2: the revision \
             of its claim.",
        ),
        (420, "It writes what the lock protects, and shows its token. Then it falls asleep."),
        (500, "Client 2 renews its lease, and waits."),
        (
            1183,
            "Client 1 has not renewed for a second. Its lease ends, and with it its claim; not \
             earlier, whatever the clocks do.",
        ),
        (1500, "Now client 2 has the lock, with the later token 3."),
        (
            1700,
            "Client 1 wakes up, knows nothing of all that, and writes. Its token is not that of \
             the lock: refused. A lock alone would not have helped.",
        ),
    ],
    settings: Settings { length: 1_900, ..Settings::USUAL },
    script: "20 timeout n1, 150 lease n2 1 1, 160 lease n3 2 2, 250 claim n2 1, 300 claim n3 2, \
             350 look n2 1, 360 look n3 2, 420 use n2 1 2, 500 renew n3 2, 1500 look n3 2, \
             1600 use n3 2 3, 1700 use n2 1 2",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    let response = |request: usize| run.request(request).response;
    vec![
        Fact::new("Client 2 had to wait", response(5) == "no, client 1 has it"),
        Fact::new("It got the lock when the lease had ended", response(8) == "yes, token 3"),
        Fact::new("The write of the sleeper was refused", response(10) == "refused"),
    ]
}
