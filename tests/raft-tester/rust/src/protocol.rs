//! The tester's protocol (`docs/reference/raft-tester.md`), for any library.

use std::io::{self, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The longest election timeout of every library. The shortest is half of it.
pub const ELECTION_TIMEOUT_MS: u64 = 300;

/// A node of a library, from one `init` to the next.
pub trait Adapter {
    /// Returns the optional fields of `init_ok`.
    fn capabilities() -> Value {
        json!({})
    }
    fn start(init: Init, io: &mut Io) -> Self;
    fn on_tick(&mut self, io: &mut Io);
    fn on_message(&mut self, message: &Value, io: &mut Io);
    fn on_request(&mut self, request: Request, io: &mut Io);
    /// Finishes the work of an input, and returns the time of the next tick.
    fn finish_step(&mut self, io: &mut Io) -> u64;
    /// Returns the state without the log, and the log.
    fn state(&self) -> (Value, Vec<Entry>);
}

#[derive(Deserialize)]
pub struct Init {
    pub node_id: String,
    pub voters: Vec<String>,
    pub seed: u64,
    pub snapshot_entries: Option<u64>,
    pub stored: Value,
}

/// A log entry, as the tester sees it.
#[derive(PartialEq, Serialize)]
pub struct Entry {
    pub term: u64,
    pub command: String,
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    #[serde(flatten)]
    pub operation: Operation,
    #[serde(default)]
    pub client: String,
    pub msg_id: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Operation {
    Read { key: String },
    Write { key: String, value: u64 },
    Cas { key: String, from: u64, to: u64 },
    AddVoter { node: String },
    AddLearner { node: String },
    Remove { node: String },
    Transfer { node: String },
    SetVoters { nodes: Vec<String> },
}

/// The time and the output of a step.
pub struct Io {
    pub now_ms: u64,
    name: String,
    output: String,
}

impl Io {
    fn write(&mut self, dest: &str, body: &Value) {
        self.output +=
            &format!("{{\"src\":\"{}\",\"dest\":\"{dest}\",\"body\":{body}}}\n", self.name);
    }

    /// Sends a message. The first word of its `description` becomes its type.
    pub fn send(&mut self, to: u64, description: &str, message: impl Serialize) {
        let kind = description.split([' ', '(']).next();
        self.write(&name_of(to), &json!({ "type": kind, "about": description, "raft": message }));
    }

    pub fn store(&mut self, values: &Value, sync: bool) {
        self.write("lab", &json!({ "type": "store", "values": values, "sync": sync }));
    }

    pub fn respond(&mut self, request: &Request, mut response: Value) {
        response["in_reply_to"] = json!(request.msg_id);
        self.write(&request.client, &response);
    }

    pub fn confirm(&mut self, request: &Request) {
        let kind: String = decode(&json!(request)["type"]);
        self.respond(request, json!({ "type": kind + "_ok" }));
    }

    /// Responds that the request has had no effect.
    pub fn refuse(&mut self, request: &Request, reason: impl ToString) {
        self.respond(request, json!({ "type": "error", "code": 11, "text": reason.to_string() }));
    }
}

#[derive(Deserialize)]
struct Input {
    src: String,
    dest: String,
    now: u64,
    body: Value,
}

/// Serves stdin until it ends.
pub fn serve<A: Adapter>() -> io::Result<()> {
    let mut node = None;
    let mut reported = None;
    for line in io::stdin().lines() {
        let Input { src, dest, now, body } = serde_json::from_str(&line?)?;
        let io = &mut Io { now_ms: now, name: dest, output: String::new() };
        if body["type"] == "init" {
            node = Some(A::start(decode(&body), io));
            reported = None;
        }
        let node = node.as_mut().expect("the first input is init");
        match body["type"].as_str() {
            Some("init") => {
                let mut body = A::capabilities();
                body["type"] = json!("init_ok");
                body["lockstep"] = json!(1);
                body["election_timeout"] = json!(ELECTION_TIMEOUT_MS);
                io.write(&src, &body);
            }
            Some("tick") => node.on_tick(io),
            _ if src.starts_with('c') => {
                node.on_request(Request { client: src, ..decode(&body) }, io)
            }
            _ => node.on_message(&body["raft"], io),
        }
        let mut idle = json!({ "type": "idle", "wake": node.finish_step(io) });
        let state = node.state();
        if reported.as_ref() != Some(&state) {
            idle["state"] = changes(reported.as_ref(), &state);
            reported = Some(state);
        }
        io.write("lab", &idle);
        io::stdout().write_all(io.output.as_bytes())?;
    }
    Ok(())
}

/// Returns a state with only the entries that differ from those of the `previous` one.
fn changes(previous: Option<&(Value, Vec<Entry>)>, (state, log): &(Value, Vec<Entry>)) -> Value {
    let snapshot_index: usize = decode(&state["snapshot_index"]);
    let previous = previous.iter().filter(|(old, _)| old["snapshot_index"] == snapshot_index);
    let same = previous.flat_map(|(_, old)| old).zip(log).take_while(|(a, b)| a == b).count();
    let mut state = state.clone();
    state["log_from"] = json!(snapshot_index + same + 1);
    state["log"] = json!(log[same..]);
    state
}

pub fn decode<T: DeserializeOwned>(value: &Value) -> T {
    T::deserialize(value).expect("the tester follows its protocol, and changes no value")
}

pub fn name_of(id: u64) -> String {
    format!("n{id}")
}

pub fn id_of(name: &str) -> u64 {
    name[1..].parse().expect("a node's name ends with its number")
}
