//! The state machine: a key-value store with sessions (thesis §6.3).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::protocol::{Io, Operation, Request};

#[derive(Default, Serialize, Deserialize)]
pub struct Store {
    pub values: BTreeMap<String, u64>,
    /// The `msg_id` of each client's latest command, with its response.
    sessions: BTreeMap<String, (u64, Value)>,
}

impl Store {
    /// Loads a snapshot. The initial one is empty.
    pub fn restore(snapshot: &[u8]) -> Store {
        if snapshot.is_empty() {
            return Store::default();
        }
        serde_json::from_slice(snapshot).expect("a snapshot is a store")
    }

    /// Applies a committed command at most once. A leader responds to its client.
    pub fn apply(&mut self, command: &[u8], is_leader: bool, io: &mut Io) {
        let request: Request = serde_json::from_slice(command).expect("a command is a request");
        if self.sessions.get(&request.client).is_none_or(|(latest, _)| *latest < request.msg_id) {
            let response = self.execute(&request.operation);
            self.sessions.insert(request.client.clone(), (request.msg_id, response));
        }
        let (latest, response) = &self.sessions[&request.client];
        if is_leader && *latest == request.msg_id {
            io.respond(&request, response.clone());
        }
    }

    pub fn execute(&mut self, operation: &Operation) -> Value {
        match operation {
            Operation::Write { key, value } => {
                self.values.insert(key.clone(), *value);
                json!({ "type": "write_ok" })
            }
            Operation::Read { key } | Operation::Cas { key, .. }
                if !self.values.contains_key(key) =>
            {
                json!({ "type": "error", "code": 20 })
            }
            Operation::Read { key } => json!({ "type": "read_ok", "value": self.values[key] }),
            Operation::Cas { key, from, to } if self.values[key] == *from => {
                self.values.insert(key.clone(), *to);
                json!({ "type": "cas_ok" })
            }
            Operation::Cas { .. } => json!({ "type": "error", "code": 22 }),
            _ => unreachable!("an administrator's request is not a command"),
        }
    }
}
