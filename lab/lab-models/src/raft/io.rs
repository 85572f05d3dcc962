//! A server's environment: its cluster, its timer, its outgoing messages and the switches.

use serde::Serialize;
use serde_json::{Value, json};
use tenure_raft_tester::{NodeId, Random};

use super::switch::Switch;

/// The longest election timeout. The shortest is half of it (paper §5.2).
pub(super) const ELECTION_TIMEOUT_MS: u64 = 300;
const HEARTBEAT_INTERVAL_MS: u64 = 50;

/// The address of a response: the client, and the `msg_id` of its request.
pub(super) type Caller = (String, u64);

pub(super) struct Io {
    pub(super) me: NodeId,
    pub(super) servers: usize,
    pub(super) switches: Vec<Switch>,
    /// The number of applied entries at which the log is compacted.
    pub(super) snapshot_entries: Option<u64>,
    pub(super) random: Random,
    pub(super) now_ms: u64,
    pub(super) timer_ms: Option<u64>,
    /// The output lines of the current step.
    pub(super) lines: Vec<String>,
}

impl Io {
    pub(super) fn is_on(&self, switch: Switch) -> bool {
        self.switches.iter().any(|it| *it == switch || it.variant() == Some(switch))
    }

    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        let me = self.me;
        (0..self.servers).map(NodeId).filter(move |id| *id != me)
    }

    pub(super) fn reset_election_timer(&mut self) {
        let mut random = self.random.clone();
        self.timer_ms =
            Some(self.now_ms + ELECTION_TIMEOUT_MS - random.below(ELECTION_TIMEOUT_MS / 2));
        if !self.is_on(Switch::DrawTimeoutOnce) {
            self.random = random;
        }
    }

    pub(super) fn reset_heartbeat_timer(&mut self) {
        let interval_ms = if self.is_on(Switch::SlowHeartbeats) {
            160
        } else if self.is_on(Switch::FastHeartbeats) {
            5
        } else {
            HEARTBEAT_INTERVAL_MS
        };
        self.timer_ms = Some(self.now_ms + interval_ms);
    }

    pub(super) fn send(&mut self, destination: &str, body: &impl Serialize) {
        let body = serde_json::to_string(body).expect("a body is JSON");
        let destination = json!(destination);
        self.lines.push(format!(r#"{{"src":"{}","dest":{destination},"body":{body}}}"#, self.me));
    }

    pub(super) fn respond(&mut self, (client, msg_id): Caller, mut body: Value) {
        body["in_reply_to"] = json!(msg_id);
        self.send(&client, &body);
    }
}
