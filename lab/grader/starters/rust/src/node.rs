//! The network, disk and clock of one node. You need not change this file.
//!
//! Under `tenure lab test`, all three are simulated. If `init` does not offer lockstep, as on
//! Maelstrom, timers run in real time and nothing is stored.

#![allow(dead_code, unused_macros, reason = "a Raft need not use all of this module")]

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufWriter, Stdout, Write};
use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

// Stdout belongs to the protocol, so `print!` and `println!` go to stderr.
macro_rules! print {
    ($($argument:tt)*) => { eprint!($($argument)*) };
}
macro_rules! println {
    ($($argument:tt)*) => { eprintln!($($argument)*) };
}

/// The error code of a node that does not take a request.
pub const NOT_LEADER: u32 = 11;
/// The error code for a read or a compare-and-set of a key that does not exist.
pub const KEY_NOT_FOUND: u32 = 20;
/// The error code for a compare-and-set that finds another value.
pub const CAS_MISMATCH: u32 = 22;

/// Your Raft. The methods must not block.
pub trait Server {
    /// The messages between nodes: an enum with `#[serde(tag = "type")]`.
    type Message: DeserializeOwned;

    /// Creates the server, at each start and restart of the node.
    fn new(node: Node) -> Self;
    /// Returns the node that was given to `new`.
    fn node(&mut self) -> &mut Node;
    /// Handles a timer that has expired.
    fn on_timer(&mut self, name: &str);
    /// Handles a message from the node `src`.
    fn on_message(&mut self, src: &str, message: Self::Message);
    /// Handles a client's request.
    fn on_request(&mut self, request: Request);
    /// Returns the state, which the tester checks after each input.
    fn state(&self) -> State;
}

/// A server's role in its current term.
#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Follower,
    /// The role during PreVote, which is optional.
    PreCandidate,
    Candidate,
    Leader,
}

/// The state that the tester checks and draws. Use the default for fields that you do not have yet.
#[derive(PartialEq, Default, Debug, Serialize)]
pub struct State {
    pub role: Role,
    pub term: u64,
    pub voted_for: Option<String>,
    /// The entries after `snapshot_index`.
    #[serde(skip)]
    pub log: Vec<Entry>,
    pub commit_index: usize,
    pub next_index: BTreeMap<String, usize>,
    pub match_index: BTreeMap<String, usize>,
    pub last_applied: usize,
    /// The state machine as of `last_applied`, for example `json!(self.data)`.
    pub state_machine: Value,
    pub snapshot_index: usize,
    pub snapshot_term: u64,
}

/// An entry of the log. A no-op has no command.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub term: u64,
    pub command: Option<Request>,
}

/// A client's request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Request {
    #[serde(flatten)]
    pub operation: Operation,
    pub key: String,
    pub client: String,
    pub msg_id: u64,
}

/// An operation on a key. `Cas` is compare-and-set.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Operation {
    Read,
    Write { value: i64 },
    Cas { from: i64, to: i64 },
}

/// The response to a request. This module's error codes promise that it never takes effect.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Response {
    ReadOk { value: i64 },
    WriteOk,
    CasOk,
    Error { code: u32 },
}

/// A node's connection to the outside, from its start until it crashes.
#[derive(Debug)]
pub struct Node {
    pub id: String,
    /// The names of the other nodes.
    pub peers: Vec<String>,
    /// The time of the current input, in milliseconds.
    pub now: u64,
    /// The number of applied entries in the log at which to take a snapshot; `None` for never.
    pub snapshot_entries: Option<usize>,
    lockstep: bool,
    random_state: u64,
    stored: Value,
    timers: BTreeMap<String, u64>,
    reported: Option<State>,
    stdout: BufWriter<Stdout>,
}

impl Node {
    /// Sends a message to another node.
    pub fn send(&mut self, dest: &str, message: impl Serialize) {
        write(&mut self.stdout, &self.id, dest, message);
    }

    /// Responds to the client that made `request`.
    pub fn reply(&mut self, request: &Request, response: Response) {
        let mut body = json!(response);
        body["in_reply_to"] = json!(request.msg_id);
        self.send(&request.client, body);
    }

    /// Passes a client's request to another node. It may be lost, but is never duplicated.
    pub fn forward(&mut self, dest: &str, request: &Request) {
        write(&mut self.stdout, &request.client, dest, request);
    }

    /// Writes all fields of a struct or a `json!` object to disk atomically. Other keys stay, and
    /// `None` deletes a key.
    pub fn store(&mut self, values: impl Serialize) {
        if self.lockstep {
            self.send("lab", json!({"type": "store", "values": values}));
        }
    }

    /// Returns the value that `key` had on disk when the node started. Panics if it is not a `T`.
    #[track_caller]
    pub fn load<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        decode(&self.stored[key])
    }

    /// Schedules one call of `on_timer(name)`, in place of any timer with that name.
    pub fn set_timer(&mut self, name: &str, delay_ms: u64) {
        self.timers.insert(name.to_owned(), self.now + delay_ms.max(1));
    }

    /// Stops a timer, if it is set.
    pub fn cancel_timer(&mut self, name: &str) {
        self.timers.remove(name);
    }

    /// Returns a random number that depends only on the run's seed. Panics if `range` is empty.
    pub fn random(&mut self, range: Range<u64>) -> u64 {
        // The generator is SplitMix64.
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.random_state;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        range.start + (bits ^ (bits >> 31)) % (range.end - range.start)
    }

    fn start(Input { src, now, body }: Input, max_election_timeout_ms: u64) -> Node {
        let id: String = decode(&body["node_id"]);
        let mut peers: Vec<String> = decode(&body["node_ids"]);
        peers.retain(|peer| *peer != id);
        let mut node = Node {
            id,
            peers,
            now,
            snapshot_entries: decode(&body["snapshot_entries"]),
            lockstep: body.get("lockstep").is_some(),
            random_state: body["seed"].as_u64().unwrap_or_else(|| RandomState::new().hash_one(0)),
            stored: body["stored"].clone(),
            timers: BTreeMap::new(),
            reported: None,
            stdout: BufWriter::new(io::stdout()),
        };
        let mut init_ok = json!({"type": "init_ok", "in_reply_to": body["msg_id"]});
        if node.lockstep {
            init_ok["lockstep"] = json!(1);
            init_ok["election_timeout"] = json!(max_election_timeout_ms);
        }
        node.send(&src, init_ok);
        node
    }

    fn wake(&self) -> Option<u64> {
        self.timers.values().min().copied()
    }

    fn take_expired_timer(&mut self) -> Option<String> {
        let expired = self.timers.iter().filter(|(_, at)| **at <= self.now);
        let name = expired.min_by_key(|(_, at)| **at)?.0.clone();
        self.cancel_timer(&name);
        Some(name)
    }

    /// Ends a step. Reports the state if it has changed, with only the new end of the log.
    fn idle(&mut self, state: State) {
        let mut idle = json!({"type": "idle", "wake": self.wake()});
        if self.reported.as_ref() != Some(&state) {
            let same = match &self.reported {
                Some(old) if old.snapshot_index == state.snapshot_index => {
                    old.log.iter().zip(&state.log).take_while(|(old, new)| old == new).count()
                }
                _ => 0,
            };
            idle["state"] = json!(state);
            idle["state"]["log_from"] = json!(state.snapshot_index + same + 1);
            idle["state"]["log"] = json!(state.log[same..]);
            self.reported = Some(state);
        }
        self.send("lab", idle);
        self.flush();
    }

    fn flush(&mut self) {
        self.stdout.flush().expect("stdout is open");
    }
}

/// Serves stdin until it ends.
pub fn run<S: Server>(max_election_timeout_ms: u64) {
    let mut server = None;
    while let Some(input) = read() {
        let server = if input.body["type"] == "init" {
            server.insert(S::new(Node::start(input, max_election_timeout_ms)))
        } else {
            // In real time, a peer may start before this node does.
            let Some(server) = &mut server else { continue };
            server.node().now = input.now;
            deliver(server, input);
            server
        };
        if !server.node().lockstep {
            return run_in_real_time(server);
        }
        let state = server.state();
        server.node().idle(state);
    }
}

fn run_in_real_time(server: &mut impl Server) {
    let (sender, inputs) = mpsc::channel();
    std::thread::spawn(move || std::iter::from_fn(read).try_for_each(|input| sender.send(input)));
    let started = Instant::now();
    loop {
        let node = server.node();
        node.flush();
        let timeout = node.wake().map(|wake| Duration::from_millis(wake - node.now));
        let input = inputs.recv_timeout(timeout.unwrap_or(Duration::MAX));
        node.now = started.elapsed().as_millis() as u64;
        match input {
            Ok(input) => deliver(server, input),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        fire_timers(server);
    }
}

#[derive(Deserialize)]
struct Input {
    src: String,
    #[serde(default)]
    now: u64,
    body: Value,
}

fn deliver(server: &mut impl Server, Input { src, mut body, .. }: Input) {
    if src == "lab" {
        fire_timers(server);
    } else if src.starts_with('c') {
        // Maelstrom's keys are integers.
        if body["key"].is_number() {
            body["key"] = json!(body["key"].to_string());
        }
        body["client"] = json!(src);
        server.on_request(decode(&body));
    } else {
        server.on_message(&src, decode(&body));
    }
}

fn fire_timers(server: &mut impl Server) {
    while let Some(name) = server.node().take_expired_timer() {
        server.on_timer(&name);
    }
}

fn read() -> Option<Input> {
    let line = io::stdin().lines().next()?.expect("stdin is text");
    Some(serde_json::from_str(&line).expect("each line is a message"))
}

fn write(stdout: &mut impl Write, src: &str, dest: &str, body: impl Serialize) {
    let body = serde_json::to_string(&body).expect("the message can be encoded as JSON");
    writeln!(stdout, r#"{{"src":{src:?},"dest":{dest:?},"body":{body}}}"#).expect("stdout is open");
}

#[track_caller]
fn decode<T: DeserializeOwned>(value: &Value) -> T {
    match T::deserialize(value) {
        Ok(decoded) => decoded,
        Err(error) => panic!("{error}, in {value}"),
    }
}
