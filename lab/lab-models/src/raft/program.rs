//! Connects the model to the tester's protocol.

use std::collections::{BTreeMap, VecDeque};

use serde::Deserialize;
use serde_json::{Value, json};
use tenure_raft_tester::protocol::{Role, TESTER, VERSION};
use tenure_raft_tester::{Disk, NodeId, Program, ProgramError, Random};

use super::io::{ELECTION_TIMEOUT_MS, Io};
use super::log::{Entry, Log};
use super::server::{Persistent, Server};
use super::state_machine::Command;
use super::state_machine::StateMachine;
use super::storage::Storage;
use super::switch::Switch;

/// A cluster of the paper's Raft, which runs in memory.
pub struct PaperRaft {
    switches: Vec<Switch>,
    nodes: BTreeMap<NodeId, Node>,
    output: VecDeque<String>,
}

impl PaperRaft {
    /// Creates a cluster whose servers all make the mistakes of these `switches`.
    pub fn new(switches: &[Switch]) -> PaperRaft {
        PaperRaft { switches: switches.to_vec(), nodes: BTreeMap::new(), output: VecDeque::new() }
    }
}

impl Program for PaperRaft {
    fn start(&mut self, node: NodeId) -> Result<(), ProgramError> {
        self.nodes.insert(node, Node::new(&self.switches));
        Ok(())
    }

    fn send(&mut self, node: NodeId, line: &str) -> Result<(), ProgramError> {
        let node = self.nodes.get_mut(&node).expect("the node was started");
        self.output = node.handle(line).map_err(ProgramError::Exit)?.into();
        Ok(())
    }

    fn receive(&mut self, _: NodeId) -> Result<String, ProgramError> {
        Ok(self.output.pop_front().expect("the output of a step ends with idle"))
    }

    fn take_stderr(&mut self, _: NodeId) -> String {
        String::new()
    }

    fn abort(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }
}

/// Returns the disk of a server in `current_term` whose log has entries of these `terms`, as in
/// the paper's figures. The entries write the key `x`, which a script must not read.
pub fn disk(current_term: u64, terms: &[u64]) -> Disk {
    let entry = |(value, &term)| Entry {
        term,
        command: Command::Write { key: "x".into(), value },
        caller: None,
    };
    let log = Log { entries: (1..).zip(terms).map(entry).collect(), ..Log::default() };
    let stored = json!(Persistent { current_term, voted_for: None, log });
    serde_json::from_str(&stored.to_string()).expect("the persistent state is an object")
}

/// One server of the paper's Raft, which turns a line of input into lines of output.
pub struct Node {
    switches: Vec<Switch>,
    server: Option<Server>,
    storage: Storage,
    /// The state of the latest `idle`.
    reported: Option<Report>,
}

#[derive(Deserialize)]
struct Input {
    src: String,
    now: u64,
    body: Value,
}

#[derive(Deserialize)]
struct Init {
    node_id: NodeId,
    node_ids: Vec<NodeId>,
    seed: u64,
    snapshot_entries: Option<u64>,
    stored: Persistent,
}

#[derive(PartialEq, serde::Serialize)]
struct Report {
    role: Role,
    term: u64,
    voted_for: Option<NodeId>,
    commit_index: u64,
    snapshot_index: u64,
    snapshot_term: u64,
    last_applied: u64,
    state_machine: StateMachine,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_index: Option<BTreeMap<NodeId, u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    match_index: Option<BTreeMap<NodeId, u64>>,
    #[serde(skip)]
    log: Vec<Entry>,
}

impl Node {
    /// Creates a node that makes the mistakes of these `switches`, and waits for its `init`.
    pub fn new(switches: &[Switch]) -> Node {
        let switches = switches.to_vec();
        Node { switches, server: None, storage: Storage::default(), reported: None }
    }

    /// Returns the output for one line from the tester. Fails with the reason if it is malformed.
    pub fn handle(&mut self, line: &str) -> Result<Vec<String>, String> {
        let invalid = |error: serde_json::Error| format!("received an invalid line: {error}");
        let Input { src, now, body } = serde_json::from_str(line).map_err(invalid)?;
        let caller = (src, body["msg_id"].as_u64().unwrap_or(0));
        if body["type"] == "init" {
            self.start(now, Init::deserialize(&body).map_err(invalid)?);
        }
        let server = self.server.as_mut().ok_or("received a message before init")?;
        server.io.now_ms = now;
        let mut lines = self.storage.finish_writes(server);
        match body["type"].as_str() {
            Some("init") => server.io.respond(caller, init_ok(&server.io)),
            Some("tick") if server.io.timer_ms.is_some_and(|ms| ms <= now) => server.on_timer(),
            Some("tick") => {}
            Some("read" | "write" | "cas") => {
                server.on_request(caller, serde_json::from_value(body).map_err(invalid)?);
            }
            _ => {
                let from = server.io.others().find(|id| caller.0.parse() == Ok(*id));
                let from = from.ok_or("received a message from an unknown node")?;
                server.on_message(from, serde_json::from_value(body).map_err(invalid)?);
            }
        }
        server.apply_committed();
        self.storage.persist(server);
        let wake_ms = server.io.timer_ms.into_iter().chain(self.storage.next_finish_ms()).min();
        report(server, wake_ms, &mut self.reported);
        lines.append(&mut server.io.lines);
        Ok(lines)
    }

    fn start(&mut self, now_ms: u64, init: Init) {
        let io = Io {
            me: init.node_id,
            servers: init.node_ids.len(),
            switches: self.switches.clone(),
            snapshot_entries: init.snapshot_entries,
            random: Random::new(init.seed),
            now_ms,
            timer_ms: None,
            lines: Vec::new(),
        };
        self.storage = Storage::new(self.server.insert(Server::start(init.stored, io)));
        self.reported = None;
    }
}

fn init_ok(io: &Io) -> Value {
    let mut body =
        json!({ "type": "init_ok", "lockstep": VERSION, "election_timeout": ELECTION_TIMEOUT_MS });
    if io.is_on(Switch::Leases) {
        body["steady_clock"] = json!(true);
    }
    if io.is_on(Switch::FlexibleQuorums) {
        let sizes = json!({ "election": io.servers / 2 + 1, "commit": io.servers.div_ceil(2) });
        body["quorums"][io.servers.to_string()] = sizes;
    }
    body
}

/// Ends the step with `idle`, which has the state if it has changed.
fn report(server: &mut Server, wake_ms: Option<u64>, reported: &mut Option<Report>) {
    let is_leader = server.role == Role::Leader;
    let state = Report {
        role: server.role,
        term: server.current_term,
        voted_for: server.voted_for,
        commit_index: server.commit_index,
        snapshot_index: server.log.snapshot_index(),
        snapshot_term: server.log.snapshot.last_included_term,
        last_applied: server.last_applied,
        state_machine: server.state_machine.clone(),
        next_index: is_leader.then(|| server.next_index.clone()),
        match_index: is_leader.then(|| server.match_index.clone()),
        log: server.log.entries.clone(),
    };
    let mut idle = json!({ "type": "idle", "wake": wake_ms });
    if reported.as_ref() != Some(&state) {
        let previous = reported.iter().filter(|it| it.snapshot_index == state.snapshot_index);
        let pairs = previous.flat_map(|it| &it.log).zip(&state.log);
        let unchanged = pairs.take_while(|(old, new)| old == new).count();
        idle["state"] = json!(state);
        idle["state"]["log_from"] = json!(state.snapshot_index + unchanged as u64 + 1);
        idle["state"]["log"] = json!(state.log[unchanged..]);
        *reported = Some(state);
    }
    server.io.send(TESTER, &idle);
}
