//! The replicated state machine: a key-value store.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The number of each client's latest request, with its response (paper §8).
pub(super) type Sessions = BTreeMap<String, (u64, Value)>;

/// A client's request.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(super) enum Command {
    Read { key: String },
    Write { key: String, value: u64 },
    Cas { key: String, from: u64, to: u64 },
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct StateMachine(BTreeMap<String, u64>);

impl StateMachine {
    /// Copies all keys of `other`, and keeps the keys that it lacks.
    pub(super) fn overwrite_with(&mut self, other: StateMachine) {
        self.0.extend(other.0);
    }

    /// Executes `command`, and returns the body of its response.
    pub(super) fn apply(&mut self, command: &Command) -> Value {
        let (Command::Read { key } | Command::Write { key, .. } | Command::Cas { key, .. }) =
            command;
        match (command, self.0.get_mut(key)) {
            (Command::Write { value, .. }, _) => {
                self.0.insert(key.clone(), *value);
                json!({ "type": "write_ok" })
            }
            (_, None) => json!({ "type": "error", "code": 20, "text": "no such key" }),
            (Command::Read { .. }, Some(value)) => json!({ "type": "read_ok", "value": value }),
            (Command::Cas { from, to, .. }, Some(value)) if value == from => {
                *value = *to;
                json!({ "type": "cas_ok" })
            }
            (Command::Cas { .. }, Some(_)) => {
                json!({ "type": "error", "code": 22, "text": "the value differs" })
            }
        }
    }
}
