//! Unusual runs of several nodes, given as the output of each node at fixed times.

use std::collections::VecDeque;

use serde_json::{Value, json};
use tenure_raft_tester::{Plan, Rule, Violation, play};

use crate::{Canned, idle, line};

/// A node, the time of one of its ticks, its state after that tick, and its other output.
type Tick = (&'static str, u64, Value, Vec<String>);

/// Plays `script` on nodes that start in the state `first`, and change only at their `ticks`.
fn violation(script: &str, ignored: &[Rule], first: &Value, ticks: &[Tick]) -> Option<Violation> {
    let respond = |input: &Value| {
        let node = input["dest"].as_str().unwrap();
        let now = input["now"].as_u64().unwrap();
        let mut own = ticks.iter().filter(|tick| tick.0 == node);
        let wake = own.clone().map(|tick| tick.1).find(|at| *at > now).or(Some(1 << 30));
        let lines = match input["body"]["type"].as_str() {
            Some("init") => vec![idle(wake, first)],
            Some("tick") => {
                let (_, _, state, output) = own.rfind(|tick| tick.1 <= now).unwrap();
                [&output[..], &[idle(wake, state)]].concat()
            }
            _ => vec![idle(wake, &Value::Null)],
        };
        lines.iter().map(|line| line.replacen("n1", node, 1)).collect()
    };
    let plan = Plan { ignored: ignored.to_vec(), ..script.parse().unwrap() };
    play(&mut Canned { respond, output: VecDeque::new() }, &plan).violation
}

/// Returns the state of the only voter n1, with committed entries up to `index`.
fn member(role: &str, index: usize, learners: &[&str]) -> Value {
    json!({
        "role": role, "term": 1, "commit_index": index, "log": vec![json!({ "term": 1 }); index],
        "configuration": { "voters": ["n1"], "learners": learners },
    })
}

fn membership_violation(steps: &str, ticks: &[Tick]) -> Option<Violation> {
    let script = format!("stage membership, nodes 2, voters 1, ending stop, length_ms 99, {steps}");
    violation(&script, &[Rule::Durability], &member("follower", 0, &[]), ticks)
}

#[test]
fn a_change_may_be_undone_before_its_response() {
    let ok = |kind: &str, id: u64| vec![line("c0", &json!({ "type": kind, "in_reply_to": id }))];
    let ticks = [
        ("n1", 10, member("leader", 1, &["n2"]), vec![]),
        ("n1", 20, member("leader", 2, &[]), ok("remove_ok", 3)),
        ("n1", 30, member("leader", 5, &[]), vec![]),
        ("n1", 40, member("leader", 6, &[]), ok("add_learner_ok", 2)),
        ("n1", 50, member("leader", 9, &[]), vec![]),
    ];
    assert_eq!(membership_violation("1 add_learner n1 n2, 15 remove n1 n2", &ticks), None);
}

#[test]
fn a_configuration_may_be_applied_after_its_commit() {
    let mut committed = member("leader", 1, &[]);
    committed["last_applied"] = 0.into();
    let ticks = [("n1", 10, committed, vec![]), ("n1", 20, member("leader", 1, &["n2"]), vec![])];
    assert_eq!(membership_violation("1 add_learner n1 n2", &ticks), None);
}

#[test]
fn a_candidate_may_send_before_its_term_is_durable() {
    let mut candidate = member("candidate", 0, &[]);
    candidate["term"] = 2.into();
    let ticks = [("n1", 900, candidate, vec![line("n2", &json!({ "type": "vote" }))])];
    let script = "stage membership, nodes 2, voters 1, ending stop, length_ms 700, 1 timeout n1";
    assert_eq!(violation(script, &[], &member("follower", 0, &[]), &ticks), None);
}

#[test]
fn a_rival_may_record_a_winner_that_crashed_as_it_won() {
    let state = |role: &str, vote: &str| json!({ "role": role, "term": 1, "voted_for": vote });
    let store = line("lab", &json!({ "type": "store", "values": { "log": 1 } }));
    for (role, expected) in [("leader", None), ("candidate", Some(Rule::OneVotePerTerm))] {
        let ticks = [
            ("n2", 10, state("candidate", "n2"), vec![]),
            ("n1", 20, state(role, "n1"), vec![store.clone()]),
            ("n2", 30, state("follower", "n1"), vec![]),
        ];
        let first = json!({ "role": "follower", "term": 0 });
        let found = violation("ending stop, length_ms 50, 1 interrupt n1", &[], &first, &ticks);
        assert_eq!(found.map(|it| it.rule), expected);
    }
}

#[test]
fn a_candidate_may_discard_all_replies_to_one_broadcast() {
    let respond = |input: &Value| {
        let node = input["dest"].as_str().unwrap();
        let request = |to| line(to, &json!({ "type": "vote" }));
        let mut lines = match input["body"]["type"].as_str() {
            Some("tick") => ["n2", "n3", "n4"].map(request).to_vec(),
            Some("vote") => vec![line("n1", &json!({ "type": "refusal", "term": 2 }))],
            _ => vec![],
        };
        let wake = if node == "n1" && input["now"] == 0 { 400 } else { 1000 };
        let (role, term) = if node == "n1" { ("candidate", 1) } else { ("follower", 2) };
        lines.push(idle(Some(wake), &json!({ "role": role, "term": term })));
        lines.iter().map(|line| line.replacen("n1", node, 1)).collect()
    };
    let trace = play(&mut Canned { respond, output: VecDeque::new() }, &Plan::new(4, 1, 600));
    assert_eq!(trace.violation, None);
}

#[test]
fn learners_must_be_implemented_or_declared_unsupported() {
    for (code, stalls_at) in [(11, "learner"), (10, "voter")] {
        let mut leader = crate::server(json!({ "type": "write_ok" }), member("leader", 1, &[]));
        let respond = |input: &Value| {
            if input["dest"] == "n2" {
                return vec![idle(None, &member("follower", 0, &[]))];
            }
            let id = &input["body"]["msg_id"];
            let error = line("c0", &json!({ "type": "error", "code": code, "in_reply_to": id }));
            let is_change = input["body"]["node"].is_string();
            is_change.then_some(error).into_iter().chain(leader(input)).collect()
        };
        let plan = "stage membership, nodes 2, voters 1".parse().unwrap();
        let plan = Plan { ignored: vec![Rule::Durability], ..plan };
        let trace = play(&mut Canned { respond, output: VecDeque::new() }, &plan);
        let cause = trace.violation.unwrap().cause;
        assert!(cause.contains("no request to") && cause.contains(stalls_at), "{cause}");
    }
}

#[test]
fn a_node_may_campaign_and_follow_the_winner_in_one_step() {
    for (term, expected) in [(2, None), (3, Some(Rule::NewerTerm))] {
        let respond = |input: &Value| {
            let node = input["dest"].as_str().unwrap();
            let state = |role, term| json!({ "role": role, "term": term, "voted_for": node });
            let lines = match (node, input["body"]["type"].as_str().unwrap()) {
                ("n1", "init") => vec![idle(Some(200), &state("candidate", 1))],
                ("n1", _) => vec![idle(Some(200), &state("follower", term))],
                (_, "init") => vec![idle(Some(10), &state("candidate", term))],
                _ => vec![line("n1", &json!({ "type": "request" })), idle(Some(200), &Value::Null)],
            };
            lines
                .iter()
                .map(|line| line.replacen(r#""src":"n1""#, &format!(r#""src":"{node}""#), 1))
                .collect()
        };
        let plan = Plan { ignored: vec![Rule::Durability], ..Plan::new(2, 1, 100) };
        let trace = play(&mut Canned { respond, output: VecDeque::new() }, &plan);
        assert_eq!(trace.violation.map(|it| it.rule), expected);
    }
}
