//! A record of every operation that clients have begun, which also maps log entries back to their
//! operations.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_raft::{Configuration, Payload};
use tenure_replica::command_bytes;
use tenure_store::{Caller, CallerCommand, Command};

use super::action::Action;
use super::attempt::{Attempt, WriteName};
use super::keys::OperationId;

/// The decoded content of a log entry.
#[derive(Clone, Debug)]
pub enum Content {
    /// An entry without a command for the store, such as a new leader's no-op.
    Nothing,
    /// A membership configuration.
    Configuration(Configuration),
    /// A client's write, with the facts of this attempt if it is an exactly-once write.
    Operation(OperationId, Action, Option<Attempt>),
    /// A command that cannot be traced to a single operation, such as a compaction, a lease command
    /// or a command that members create themselves.
    Command(Box<Command>),
    /// The bytes of a command that cannot be decoded.
    Unreadable(Bytes),
}

/// A record of all client operations of a run.
#[derive(Clone, Debug)]
pub(crate) struct Operations {
    actions: Vec<Action>,
    /// For each operation, the name that deduplicates its retries, if it has one.
    names: Vec<Option<WriteName>>,
    by_command: BTreeMap<Bytes, OperationId>,
    /// The caller of each operation's latest authenticated request.
    callers: BTreeMap<OperationId, Caller>,
    value_bytes: usize,
}

impl Operations {
    pub(crate) fn new(value_bytes: usize) -> Operations {
        Operations {
            actions: Vec::new(),
            names: Vec::new(),
            by_command: BTreeMap::new(),
            callers: BTreeMap::new(),
            value_bytes,
        }
    }

    /// Records a new operation. Returns its id and, for a write, its command. With a `name`, the
    /// write can be retried safely.
    pub(crate) fn begin(
        &mut self,
        action: Action,
        name: Option<WriteName>,
    ) -> (OperationId, Option<Command>) {
        let id = OperationId(self.actions.len() as u32);
        self.names.push(name.filter(|_| action.is_unique()));
        let command = self.command_of(id, action);
        if action.is_unique()
            && let Some(command) = &command
        {
            let mut bytes = Vec::with_capacity(64);
            command.encode(&mut bytes);
            self.by_command.insert(bytes.into(), id);
        }
        self.actions.push(action);
        (id, command)
    }

    /// Rebuilds the command of an operation for a retry; `None` for a read.
    pub(crate) fn again(&self, id: OperationId) -> Option<Command> {
        self.command_of(id, self.action(id))
    }

    /// The operation's key or serial number, with which it can be retried even if it may have been
    /// executed.
    pub(crate) fn name(&self, id: OperationId) -> Option<WriteName> {
        self.names[id.0 as usize]
    }

    fn command_of(&self, id: OperationId, action: Action) -> Option<Command> {
        let command = action.to_command(id, self.value_bytes)?;
        Some(match self.name(id) {
            Some(name) => name.wrap(command),
            None => command,
        })
    }

    /// The latest write that a client has begun with the session id `session`.
    pub(crate) fn last_of(&self, session: i64) -> Option<OperationId> {
        let is_its = |name: &Option<WriteName>| match name {
            Some(WriteName::Serial { session: of, .. }) => *of == session,
            Some(WriteName::Key { .. }) | None => false,
        };
        self.names.iter().rposition(is_its).map(|number| OperationId(number as u32))
    }

    /// The request of an operation.
    pub(crate) fn action(&self, id: OperationId) -> Action {
        self.actions[id.0 as usize]
    }

    /// The caller of the operation's latest authenticated request, if there was one.
    pub(crate) fn caller(&self, id: OperationId) -> Option<&Caller> {
        self.callers.get(&id)
    }

    /// Sets the caller of an operation.
    pub(crate) fn set_caller(&mut self, id: OperationId, caller: &Caller) {
        self.callers.insert(id, caller.clone());
    }

    /// The number of operations.
    pub(crate) fn count(&self) -> usize {
        self.actions.len()
    }

    /// Decodes an entry's payload into the caller on whose behalf it was proposed, if any, and its
    /// content, which has no [`Attempt`] yet.
    pub(crate) fn content_of(&self, payload: &Payload) -> (Option<Caller>, Content) {
        let bytes = match payload {
            Payload::Empty => return (None, Content::Nothing),
            Payload::Configuration(configuration) => {
                return (None, Content::Configuration(Configuration::clone(configuration)));
            }
            Payload::Command(bytes) => command_bytes(bytes),
        };
        let Some(bytes) = bytes else { return (None, Content::Nothing) };
        if let Some(operation) = self.operation_of(&bytes) {
            return (None, operation);
        }
        match Command::decode(&bytes) {
            Ok(Command::AsUser(CallerCommand { caller, command })) => {
                let mut bytes = Vec::with_capacity(64);
                command.encode(&mut bytes);
                (Some(caller), self.operation_of(&bytes).unwrap_or(Content::Command(command)))
            }
            Ok(command) => (None, Content::Command(Box::new(command))),
            Err(_) => (None, Content::Unreadable(bytes)),
        }
    }

    fn operation_of(&self, command: &[u8]) -> Option<Content> {
        let id = *self.by_command.get(command)?;
        Some(Content::Operation(id, self.action(id), None))
    }
}
