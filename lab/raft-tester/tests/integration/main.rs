//! Tests with canned output, for the rules and inputs that no switch of the paper's Raft reaches.
//! `tenure-lab-models` tests the rest of the tester.

#![forbid(unsafe_code)]

mod timelines;

use std::collections::VecDeque;

use serde_json::{Value, json};
use tenure_raft_tester::{
    Ending, NodeId, Plan, Program, ProgramError, Rule, Stage, Trace, Violation, parse_script, play,
};

/// A program whose output is a function of its input line. The `init_ok` is added.
struct Canned<F> {
    respond: F,
    output: VecDeque<String>,
}

impl<F: FnMut(&Value) -> Vec<String>> Program for Canned<F> {
    fn start(&mut self, _: NodeId) -> Result<(), ProgramError> {
        let body = json!({ "type": "init_ok", "lockstep": 1, "election_timeout": 300 });
        self.output = [line("c0", &body)].into();
        Ok(())
    }

    fn send(&mut self, _: NodeId, line: &str) -> Result<(), ProgramError> {
        self.output.extend((self.respond)(&serde_json::from_str(line).unwrap()));
        Ok(())
    }

    fn receive(&mut self, _: NodeId) -> Result<String, ProgramError> {
        Ok(self.output.pop_front().unwrap())
    }

    fn take_stderr(&mut self, _: NodeId) -> String {
        String::new()
    }

    fn abort(&mut self, _: NodeId) {}
}

fn line(destination: &str, body: &impl std::fmt::Display) -> String {
    format!(r#"{{"src":"n1","dest":"{destination}","body":{body}}}"#)
}

fn idle(wake: Option<u64>, state: &Value) -> String {
    line("lab", &json!({ "type": "idle", "wake": wake, "state": state }))
}

/// Plays a script on a single node, and then the recovery phase of `stage`, if there is one.
fn run(script: &str, stage: Option<Stage>, respond: impl FnMut(&Value) -> Vec<String>) -> Trace {
    let steps = parse_script(script, 1).unwrap();
    let ending = if stage.is_some() { Ending::Recover } else { Ending::Stop };
    let stage = stage.unwrap_or(Stage::Replication);
    // A canned node has no disk.
    let ignored = vec![Rule::Durability];
    let plan =
        Plan { stage, ignored, steps, ending, snapshot_entries: Some(1), ..Plan::new(1, 1, 100) };
    play(&mut Canned { respond, output: VecDeque::new() }, &plan)
}

fn rule(trace: Trace) -> Option<Rule> {
    trace.violation.map(|violation| violation.rule)
}

#[test]
fn an_illegal_change_of_state_violates_its_rule() {
    let log = json!([{ "term": 1, "command": "a" }, { "term": 2, "command": "b" }]);
    let before = json!({
        "role": "leader", "term": 2, "commit_index": 1, "log": log,
        "last_applied": 1, "state_machine": { "a": 1 },
    });
    for (change, expected) in [
        (json!({ "commit_index": 2, "log_from": 3, "log": null }), None),
        (json!({ "term": 1 }), Some(Rule::MonotonicTerm)),
        (json!({ "commit_index": 0 }), Some(Rule::MonotonicCommit)),
        (json!({ "log_from": 2, "log": [] }), Some(Rule::LeaderAppendOnly)),
        (json!({ "role": "follower", "log": [{ "term": 1 }] }), Some(Rule::LogMatching)),
        (
            json!({ "role": "follower", "snapshot_index": 1, "snapshot_term": 2, "log": [] }),
            Some(Rule::StateMachineSafety),
        ),
        (json!({ "commit_index": 2, "last_applied": 2, "state_machine": {} }), None),
        (json!({ "commit_index": 2, "state_machine": {} }), Some(Rule::ReplicaConsistency)),
        (json!({ "last_applied": 3 }), Some(Rule::Protocol)),
        (json!({ "last_applied": null }), Some(Rule::Protocol)),
        (json!({ "log_from": u32::MAX }), Some(Rule::Protocol)),
        (json!({ "snapshot_index": u64::MAX }), Some(Rule::Protocol)),
        (json!({ "commitIndex": 1 }), Some(Rule::Protocol)),
        (json!({ "log": [{ "term": 0 }] }), Some(Rule::Protocol)),
    ] {
        let mut after = before.clone();
        after.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let mut lines = vec![idle(Some(1000), &after), idle(Some(1), &before)];
        let trace = run("", None, |_| Vec::from_iter(lines.pop()));
        assert_eq!(rule(trace), expected, "{change}");
    }
}

/// Returns the violations of a node that reports `first` and then `second`: once as the command of
/// an entry, and once as its state machine.
fn compare_values(first: &Value, second: &Value) -> [Option<Violation>; 2] {
    ["/log/0/command", "/state_machine"].map(|pointer| {
        let report = |wake, value: &Value| {
            let mut state = json!({
                "role": "follower", "term": 1, "log": [{ "term": 1, "command": 0 }],
                "last_applied": 0, "state_machine": 0,
            });
            *state.pointer_mut(pointer).unwrap() = value.clone();
            idle(wake, &state)
        };
        let mut lines = vec![report(Some(1000), second), report(Some(1), first)];
        run("", None, |_| Vec::from_iter(lines.pop())).violation
    })
}

#[test]
fn numbers_are_compared_by_their_values() {
    for (first, second, is_equal) in [
        (json!({ "a": [1, -2] }), json!({ "a": [1.0, -2.0] }), true),
        (json!(1), json!(1.5), false),
        (json!(1e30), json!(2e30), false),
        (json!(i64::MAX), json!(i64::MAX - 1), false),
    ] {
        for violation in compare_values(&first, &second) {
            assert_eq!(violation.is_none(), is_equal, "{first} and {second}");
        }
    }
}

#[test]
fn long_values_are_quoted_where_they_differ() {
    let common = "é".repeat(1000);
    for violation in compare_values(&json!([common, "left"]), &json!([common, "right"])) {
        let cause = violation.unwrap().cause;
        assert!(cause.contains("left") && cause.contains("right"), "{cause}");
    }
}

/// Returns a node that has a single key, and that responds to writes with `write`.
fn server(write: Value, state: Value) -> impl FnMut(&Value) -> Vec<String> {
    let mut value = 0;
    move |input| {
        value = input["body"]["value"].as_u64().unwrap_or(value);
        let mut body = match input["body"]["type"].as_str() {
            Some("write") => write.clone(),
            Some("read") => json!({ "type": "read_ok", "value": value }),
            Some("cas") => json!({ "type": "error", "code": 10 }),
            _ => return vec![idle(Some(1 << 30), &state)],
        };
        body["in_reply_to"] = input["body"]["msg_id"].clone();
        vec![line(input["src"].as_str().unwrap(), &body), idle(Some(1 << 30), &state)]
    }
}

#[test]
fn only_a_definite_error_promises_that_a_write_has_no_effect() {
    for (code, expected) in [(11, Some(Rule::Linearizability)), (13, None), (1000, None)] {
        let node = server(json!({ "type": "error", "code": code }), Value::Null);
        assert_eq!(rule(run("1 write n1 z, 2 read n1 z", None, node)), expected);
    }
}

#[test]
fn each_stage_requires_its_progress() {
    let ok = json!({ "type": "write_ok" });
    let refusal = json!({ "type": "error", "code": 11 });
    for (role, write, stage, expected) in [
        ("candidate", &ok, Some(Stage::Election), Some(Rule::Liveness)),
        ("leader", &refusal, Some(Stage::Election), None),
        ("leader", &refusal, Some(Stage::Replication), Some(Rule::Liveness)),
        ("leader", &ok, Some(Stage::Replication), None),
        ("leader", &ok, Some(Stage::KeyValue), Some(Rule::Liveness)),
        ("leader", &ok, Some(Stage::Snapshots), Some(Rule::LogCompaction)),
    ] {
        let log = vec![json!({ "term": 1 }); 4];
        let state = json!({ "role": role, "term": 1, "commit_index": 4, "log": log });
        assert_eq!(rule(run("", stage, server(write.clone(), state))), expected, "{stage:?}");
    }
}

#[test]
fn committed_entries_must_be_applied_in_the_end() {
    for (last_applied, expected) in [(0, Some(Rule::Liveness)), (1, None)] {
        let state = json!({
            "role": "leader", "term": 1, "commit_index": 1, "log": [{ "term": 1 }],
            "last_applied": last_applied, "state_machine": {},
        });
        let node = server(json!({ "type": "write_ok" }), state);
        assert_eq!(rule(run("", Some(Stage::Replication), node)), expected);
    }
}

#[test]
fn a_crash_keeps_exactly_the_lines_before_it() {
    // This number would not survive a conversion to a float.
    let body = r#"{"type":"x","id":123456789012345678901234567890}"#;
    let store = |values: &str| line("lab", &format!(r#"{{"type":"store","values":{values}}}"#));
    let trace = run("1 interrupt n1, 1 write n1 a", None, |input| {
        let lines = [store(r#"{"a":1}"#), line("n1", &body), store(r#"{"b":2}"#)];
        let lines = lines.into_iter().filter(|_| input["body"]["type"] == "write");
        lines.chain([idle(None, &Value::Null)]).collect()
    });
    assert!(trace.exchanges[2].input.contains(r#""stored":{"a":1}"#));
    assert!(trace.exchanges[3].input.contains(body));
}

#[test]
fn an_invalid_script_is_refused_with_its_reason() {
    for (script, reason) in [
        ("nodes 0", "“nodes 0”: expected a number from 1 to 9"),
        ("election_timeout 0", "expected a number from 50"),
        ("5 crash n3 # a comment\nnodes 2", "there is no member n3"),
        ("crash n1", "a step begins with its time"),
        ("stage", "expected a setting and its value"),
        ("1 remove n1 n2", "need “stage membership”"),
        ("stage membership, voters 4", "more voters than nodes"),
    ] {
        let error = script.parse::<Plan>().unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

/// Plays one request of the administrator. n1, the only voter of two nodes, sends `response`. It
/// then reports three committed entries and `configuration`, and later a fourth entry.
fn administer(verb: &str, response: &Value, configuration: &Value) -> Option<Rule> {
    let state = |role: &str, index: usize, configuration: &Value| {
        let log = vec![json!({ "term": 1 }); index];
        json!({
            "role": role, "term": 1, "commit_index": index, "log": log,
            "configuration": configuration,
        })
    };
    let first = json!({ "voters": ["n1"] });
    let respond = |input: &Value| match (input["dest"] == "n1", input["now"].as_u64().unwrap()) {
        (false, _) => vec![idle(None, &state("follower", 0, &first))],
        (true, 0) => vec![idle(None, &state("leader", 0, &first))],
        (true, 1) => vec![line("c0", response), idle(Some(2), &Value::Null)],
        (true, now) => vec![idle(Some(now + 1), &state("leader", now as usize + 1, configuration))],
    };
    let script = format!("stage membership, nodes 2, voters 1, length_ms 4, 1 {verb} n1 n2");
    let plan =
        Plan { ignored: vec![Rule::Durability], ending: Ending::Stop, ..script.parse().unwrap() };
    rule(play(&mut Canned { respond, output: VecDeque::new() }, &plan))
}

#[test]
fn a_configuration_follows_the_requests_and_determines_the_quorum() {
    let ok = json!({ "type": "add_learner_ok", "in_reply_to": 2 });
    let error = |code: u64| json!({ "type": "error", "code": code, "in_reply_to": 2 });
    let alone = json!({ "voters": ["n1"] });
    let learner = json!({ "voters": ["n1"], "learners": ["n2"] });
    let joint = json!({ "voters": ["n1"], "old_voters": ["n1", "n2"] });
    for (verb, response, configuration, expected) in [
        ("add_learner", &ok, &learner, None),
        ("add_learner", &ok, &alone, Some(Rule::Membership)),
        ("add_learner", &error(11), &learner, Some(Rule::Membership)),
        ("add_learner", &error(13), &learner, None),
        ("add_learner", &error(13), &alone, None),
        ("transfer", &error(13), &learner, Some(Rule::Membership)),
        ("add_voter", &error(13), &json!({ "voters": ["n1", "n2"] }), Some(Rule::MajorityCommit)),
        ("remove", &error(13), &joint, Some(Rule::MajorityCommit)),
        ("remove", &ok, &alone, Some(Rule::Protocol)),
        ("add_learner", &ok, &json!({ "voters": ["n3"] }), Some(Rule::Protocol)),
        ("add_learner", &ok, &Value::Null, Some(Rule::Protocol)),
    ] {
        assert_eq!(administer(verb, response, configuration), expected, "{verb} {configuration}");
    }
}

#[test]
fn quorums_that_need_not_overlap_are_refused() {
    for (election, commit) in [(3, 1), (2, 3), (5, 2)] {
        let quorums = json!({ "4": { "election": election, "commit": commit } });
        let body = json!({ "type": "init_ok", "lockstep": 1, "election_timeout": 300, "quorums": quorums });
        let cause = run("", None, |_| vec![line("c0", &body)]).violation.unwrap().cause;
        assert!(cause.contains("must overlap"), "{cause}");
    }
}

#[test]
fn only_a_reply_that_has_a_newer_term_must_depose_a_leader() {
    for (reply, expected) in [
        (json!({ "type": "connect", "sequence": 2 }), None),
        (json!({ "type": "reply", "raft": { "Term": 2 } }), Some(Rule::NewerTerm)),
    ] {
        let leader = json!({ "role": "leader", "term": 1 });
        let follower = idle(Some(1_000), &json!({ "role": "follower", "term": 2 }));
        let respond = |input: &Value| {
            let wake = input["now"].as_u64().map(|now| now + 30);
            match (input["src"].as_str(), input["dest"] == "n1") {
                (Some("n2"), _) => vec![idle(wake, &leader)],
                (_, true) => vec![line("n2", &json!({ "type": "ping" })), idle(wake, &leader)],
                (Some("n1"), _) => {
                    vec![line("n1", &reply).replacen("n1", "n2", 1), follower.clone()]
                }
                _ => vec![follower.clone()],
            }
        };
        let trace = play(&mut Canned { respond, output: VecDeque::new() }, &Plan::new(2, 1, 600));
        assert_eq!(rule(trace), expected, "{reply}");
    }
}
