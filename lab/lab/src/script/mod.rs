//! The notation for interventions, used in scenes and in URLs. A step consists of a time in
//! milliseconds, a verb and its arguments.
//!
//! ```text
//! 400 crash n1           n1's process crashes
//! 400 power n1           n1's machine loses power, and with it all unsynced data
//! 900 start n1           n1 restarts
//! 400 pause n1           n1 is paused until `resume n1`
//! 300 timeout n3         n3's election timer expires
//!
//! 500 cut n1 n2          cuts the link between n1 and n2 in both directions
//! 500 cut n1>n2          drops only the messages from n1 to n2
//! 500 cut n1             cuts all links of n1
//! 500 mute n1            drops all messages from n1; `deafen n1` drops all messages to n1
//! 500 split n1 n2        partitions the listed members from all others
//! 500 lose n1 n2         the link, given as for `cut`, loses half of its messages;
//!                        likewise `delay`, `double` and `reorder`
//! 500 drop n1>n2 1       drops the oldest message in flight from n1 to n2; 2 is the next one
//! 500 hold n1>n2 1 200   delays that message by 200 ms
//! 900 heal               heals all links, or only those given as for `cut`
//!
//! 700 stall n1 300       n1's disk stalls for 300 ms; with `fill n1 300` it is full for 300 ms
//! 700 rot n1             n1 loses power, and a bit or a file on its disk is corrupted (only if
//!                        the cluster can survive the loss of n1)
//! 700 drift n1 150       n1's clock runs at 150 % of the correct rate
//! 700 snapshot n1        n1 takes a snapshot and compacts its log
//!
//! 600 put n1 a           a client writes the key a at n1; likewise `delete n1 a`
//! 600 put n1 a red       the same, and the value is displayed as "red"
//! 600 get n1 a           a linearizable read of a; `peek n1 a` reads n1's local state
//! 600 all n1             reads all keys
//! 600 both n1 a b        writes two keys in one transaction
//! 600 swap n1 a ver=0    writes a only if its version is 0 (it does not exist); conditions can
//!                        also use `mod`, `create`, `val`, `<`, `>` and `!=`, and a name for
//!                        the value may follow
//! 600 raise n1 a 2       increments the counter a to 3 if it is 2
//! 600 send n1 7 a        client 7, which has a session for retries, writes a at n1
//! 700 again n2 7         client 7 retries that write at n2
//! 700 compact n1 3       compacts the key history before revision 3
//!
//! 500 lease n1 7 2       client 7 requests a lease of 2 s; also `renew n1 7` and `revoke n1 7`
//! 600 claim n1 7         client 7 claims the lock; `look n1 7` checks whether it is the holder
//! 700 use n1 7 2         client 7 writes the key that the lock protects, with fencing token 2
//! 800 release n1 7 2     client 7 releases the lock, with fencing token 2
//!
//! 200 zk n1 7 connect 2  ZooKeeper client 7 creates or resumes its session at n1, with a
//!                        timeout of 2 s; after `zk n1 7 freeze` it sends nothing, not even pings
//! 300 zk n1 7 create /a  the client creates a znode; also `ephemeral /a`, `set /a red`,
//!                        `delete /a`, `get /a`, `watch /a` and `sync`
//!
//! 700 transfer n1 n2     the leader n1 transfers its leadership to n2
//! 800 add n1 n4          requests at n1 that n4 is added; `remove n1 n3` removes n3
//! 800 learner n1 n4      adds n4 as a learner; `promote n1 n4` makes it a voter
//! 800 replica n1 n4      adds n4 as a read replica
//! 900 replace n1 n4 n3   promotes the learner n4 in place of n3, which is removed
//! ```
//!
//! Steps are separated by newlines or commas. In a scene of the paper's Raft, times are whole
//! milliseconds, and the verbs are those of the Raft tester (`docs/reference/raft-tester.md`).

mod faults;
mod requests;
mod words;

use serde::Serialize;
use tenure_sim::Intervention;

use crate::engine::Engine;
use words::{MAX_NAME, Words, parse_ms};

/// The maximum number of steps in a script.
const MAX_STEPS: usize = 200;
/// The maximum length of a script, in bytes.
const MAX_BYTES: usize = 10_000;

/// One fault or request in a script, written as a time in milliseconds, a verb and its arguments:
/// `400 crash n1`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Step {
    /// The simulated time at which the step is executed, in microseconds.
    #[serde(rename = "t")]
    pub at_us: u64,
    /// The verb and its arguments as they were written, without the time.
    pub text: String,
    #[serde(skip)]
    pub(crate) effect: Effect,
    /// If the step is a write that gives its value a display name: the machine that receives the
    /// request, and that name.
    #[serde(skip)]
    pub(crate) named: Option<(usize, String)>,
}

/// The meaning of a step for the engine of its run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// An intervention in the simulator, which is translated for the models of other protocols.
    Simulator(Intervention),
    /// An action of the Raft tester.
    Tester(tenure_raft_tester::Action),
}

impl Step {
    /// Returns the intervention, unless the step is for the Raft tester.
    pub(crate) fn intervention(&self) -> Option<&Intervention> {
        match &self.effect {
            Effect::Simulator(intervention) => Some(intervention),
            Effect::Tester(_) => None,
        }
    }
}

/// An error from parsing a script of timed faults and requests.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ScriptError {
    /// A step is invalid.
    #[error("“{step}”: {why}")]
    Step {
        /// The text of the invalid step.
        step: String,
        /// The reason why the step is invalid.
        why: String,
    },
    /// The script has too many steps or too many bytes.
    #[error("more than {MAX_STEPS} interventions")]
    TooLong,
}

/// Parses a script for a cluster of `machines` machines. Fails if the script is too long, or if a
/// step is malformed or not earlier than `length_us`.
pub(crate) fn parse(
    text: &str,
    engine: Engine,
    machines: usize,
    length_us: u64,
) -> Result<Vec<Step>, ScriptError> {
    let lines = text.split(['\n', ',']).map(str::trim).filter(|line| !line.is_empty());
    if text.len() > MAX_BYTES || lines.clone().count() > MAX_STEPS {
        return Err(ScriptError::TooLong);
    }
    let step = |line: &str| {
        parse_step(line, engine, machines, length_us)
            .map_err(|why| ScriptError::Step { step: line.to_owned(), why })
    };
    lines.map(step).collect()
}

fn parse_step(line: &str, engine: Engine, machines: usize, length_us: u64) -> Result<Step, String> {
    let mut words = line.split_whitespace();
    let at_us = words.next().and_then(parse_ms).ok_or("expected a time in milliseconds")?;
    if at_us >= length_us {
        return Err("the time is after the end of the run".to_owned());
    }
    let verb = words.next().ok_or("expected a verb")?;
    let words: Vec<&str> = words.collect();
    let text = [verb, &words.join(" ")].join(" ").trim_end().to_owned();
    if engine == Engine::Paper {
        if at_us % 1_000 != 0 {
            return Err("the paper's Raft runs in whole milliseconds".to_owned());
        }
        let effect = match tenure_raft_tester::Action::parse(&text, machines)? {
            // A scene's steps have fixed times, and the paper's Raft has fixed members.
            action
                if action.is_administrative()
                    || matches!(action, tenure_raft_tester::Action::Elect(_)) =>
            {
                return Err("only the scripts of tenure lab test have this verb".to_owned());
            }
            action => Effect::Tester(action),
        };
        return Ok(Step { at_us, text, effect, named: None });
    }
    let (words, name) = split_name(verb, &words)?;
    let words = Words { words, machines };
    let effect = Effect::Simulator(words.intervention(verb)?);
    let named = name.map(|name| words.machine(0).map(|machine| (machine, name))).transpose()?;
    Ok(Step { at_us, text, effect, named })
}

/// Splits the arguments of a `put` or `swap` step into the regular ones and an optional last word,
/// which is a display name for the written value.
fn split_name<'a>(
    verb: &str,
    words: &'a [&'a str],
) -> Result<(&'a [&'a str], Option<String>), String> {
    let usual = match verb {
        "put" => 2,
        "swap" => 3,
        _ => return Ok((words, None)),
    };
    let [needed @ .., name] = words else { return Ok((words, None)) };
    if needed.len() != usual {
        return Ok((words, None));
    }
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if name.len() > MAX_NAME || !name.chars().all(is_allowed) {
        return Err(format!("values have up to {MAX_NAME} letters and digits"));
    }
    Ok((needed, Some((*name).to_owned())))
}

#[cfg(test)]
mod tests {
    use tenure_disk::Crash;
    use tenure_sim::{Action, Expected, Side};
    use tenure_store::Relation;

    use super::*;

    fn error(text: &str) -> String {
        parse(text, Engine::Server, 3, 1_000_000).expect_err("it is wrong").to_string()
    }

    #[test]
    fn steps_have_a_time_a_verb_and_members() {
        let steps =
            parse("400 crash n1, 500.25 cut n1>n2\n 600 split n3", Engine::Server, 3, 1_000_000)
                .expect("a script");
        let times: Vec<u64> = steps.iter().map(|step| step.at_us).collect();
        assert_eq!(times, [400_000, 500_250, 600_000]);
        assert_eq!(
            steps[0].intervention(),
            Some(&Intervention::Crash { machine: 0, crash: Crash::Process })
        );
        assert_eq!(steps[1].intervention(), Some(&Intervention::Cut { links: vec![(0, 1)] }));
        assert_eq!(
            steps[2].intervention(),
            Some(&Intervention::Cut { links: vec![(0, 2), (1, 2), (2, 0), (2, 1)] })
        );
        assert_eq!(steps[1].text, "cut n1>n2");
    }

    #[test]
    fn a_value_may_have_a_name() {
        let steps = parse(
            "1 put n2 a red, 2 swap n1 b ver!=3 blue, 3 put n1 a",
            Engine::Server,
            3,
            1_000_000,
        )
        .expect("a script");
        let named = |machine: usize, name: &str| Some((machine, name.to_owned()));
        assert_eq!(steps[0].named, named(1, "red"));
        assert_eq!(steps[1].named, named(0, "blue"));
        assert_eq!(steps[2].named, None);
        let expected = Expected { relation: Relation::NotEqual, side: Side::Version(3) };
        let action = Action::CompareAndSwap { key: 1, expected };
        assert_eq!(steps[1].intervention(), Some(&Intervention::Request { machine: 0, action }));
        assert_eq!(steps[0].text, "put n2 a red");
    }

    #[test]
    fn error_for_an_invalid_step_names_the_step_and_the_reason() {
        for (text, why) in [
            ("1 crash n4", "there is no member n4"),
            ("1 crash n0", "there is no member n0"),
            ("1 crash", "one word must follow the verb"),
            ("1000 crash n1", "after the end"),
            ("-1 crash n1", "time in milliseconds"),
            ("1.2345 crash n1", "time in milliseconds"),
            ("99999999999999999999 crash n1", "time in milliseconds"),
            ("1 dance n1", "unknown verb dance"),
            ("1 put n1 z", "keys are a to h"),
            ("1 put n1 a <b>", "letters and digits"),
            ("1 put n9 a red", "there is no member n9"),
            ("1 put n1 a red green", "2 words must follow"),
            ("1 swap n1 a", "3 words must follow"),
            ("1 swap n1 a ver", "expected a condition"),
            ("1 swap n1 a age=3", "a key has no age"),
            ("1 swap n1 a ver=<3", "no comparison =<"),
            ("1 swap n1 a val=0", "values count from 1"),
            ("1 cut n1>", "there is no member "),
            ("1 drop n1>n2 0", "messages count from 1"),
            ("1 hold n1 n2 1", "expected a link"),
            ("1 both n1 a", "3 words must follow the verb"),
            ("1 raise n1 a ten", "ten is not a number"),
            ("1 send n1 70000 a", "70000 is not a number"),
            ("1 drift n1 0", "10 to 1000"),
            ("1 replace n1 n2", "expected a member"),
            ("1 lease n1 0 2", "count from 1"),
        ] {
            let error = error(text);
            assert!(error.contains(why) && error.contains(text), "{text}: {error}");
        }
        assert_eq!(error(&"1 heal,".repeat(MAX_STEPS + 1)), ScriptError::TooLong.to_string());
    }
}
