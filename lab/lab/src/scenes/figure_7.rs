//! Figure 7 of the Raft paper: six ways in which a follower's log can differ from its leader's, and
//! how each is repaired.
//!
//! The script reproduces the logs of the figure exactly. Leaders whose messages are dropped append
//! entries to their own logs only: n7 in terms 2 and 3, n4 in term 4, n5 in term 6, and n6 in
//! term 7. Other members are down for a while, and miss entries.

use crate::recording::Fact;
use crate::recording::Recording;
use crate::scene::Scene;
use crate::settings::Settings;

pub(super) const SCENE: Scene = Scene {
    name: "figure-7",
    title: "How the logs of figure 7 arise",
    claim: "Six ways for a log to differ, and one way to repair it",
    numbers: &["R7", "R2", "R3", "R4", "R1", "T1"],
    source: "Raft paper §5.3, figure 7",
    captions: &[
        (
            1345,
            "Seven terms have left these logs: each row is one of the paper's figure 7. (Go back \
             to see how it came to that.) n1 asks for votes in term 8.",
        ),
        (
            1396,
            "n5 and n6 refuse: their own logs are more up to date. The four others agree, which is \
             enough.",
        ),
        (
            1408,
            "n1 leads. Its first message names the entry before its own. Those that lack it \
             refuse, and say what they have; the two with more drop it.",
        ),
        (
            1430,
            "From there the leader sends what is missing. n7 had eight entries that nobody else \
             has: they were never committed.",
        ),
        (1470, "All logs are equal. The leader has not changed a single entry of its own."),
    ],
    settings: Settings { members: 7, spread: 500, seed: 2, length: 1_700, ..Settings::USUAL },
    script: "20 timeout n1, 130 put n1 a, \
             200 transfer n1 n7, 228 mute n7, 245 put n7 b, 250 put n7 b, 300 crash n7, 310 heal, \
             315 start n7, \
             375 timeout n7, 411 mute n7, 425 put n7 b, 430 put n7 b, 435 put n7 b, 440 put n7 b, \
             470 crash n7, 480 heal, \
             550 crash n3, 560 put n4 c, 600 mute n4, 605 put n4 c, 610 put n4 c, 660 crash n4, \
             670 heal, \
             756 timeout n1, 850 put n1 d, 910 transfer n1 n5, 1000 put n5 e, 1050 crash n2, \
             1060 put n5 e, \
             1085 mute n5, 1090 put n5 e, 1130 crash n5, 1140 heal, 1150 start n2, 1150 start n3, \
             1245 timeout n6, 1284 mute n6, 1300 put n6 f, 1340 crash n6, 1345 heal, \
             1350 start n4, \
             1360 timeout n1, 1390 start n5, 1390 start n6, 1390 start n7, 1600 put n2 g",
    facts,
};

fn facts(run: &Recording) -> Vec<Fact> {
    /// The followers' logs (a) to (f) in figure 7 of the Raft paper, with one digit for the term of
    /// each entry.
    const FIGURE: [&str; 6] =
        ["111445566", "1114", "11144556666", "111445566677", "1114444", "11122233333"];
    // The terms of a member's entries just after n1 has won term 8.
    let terms = |member: usize| -> String {
        let state = run.state_at(member, 1_407);
        (1..=state.last)
            .filter_map(|index| state.term_at(index))
            .map(|term| term.to_string())
            .collect()
    };
    vec![
        Fact::new("The leader had the log of the figure", terms(1) == "1114455666"),
        Fact::new(
            "The six others had those of its rows (a) to (f)",
            [2, 3, 5, 6, 4, 7].map(terms) == FIGURE,
        ),
        Fact::new(
            "All logs are equal in the end",
            (2..=7).all(|member| run.last_state(member).terms == run.last_state(1).terms),
        ),
        Fact::new("The leader has kept all of its entries", run.told("n1 drops").is_none()),
    ]
}
