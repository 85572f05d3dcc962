//! Short labels for log entries, client requests and responses.
//!
//! The value that a simulated client writes is the number of its operation. A script may give the
//! value a name, which is then shown instead.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_raft::{Configuration, Payload};
use tenure_replica::command_bytes;
use tenure_sim::{
    Action, ClientResponse, Expected, LeaseAction, LockStep, OperationId, Reply, Side,
};
use tenure_store::{
    Command, Compare, KeyCommand, KeyResponse, LeaseCommand, Operand, PutRequest, RangeRequest,
    RangeResponse, RequestOp, Response, Snapshot, TxnRequest,
};

/// The TTL, in seconds, above which a lease is labelled as a session: a long-lived lease with which
/// a client retries writes safely.
pub(crate) const SESSION_S: i64 = 10_000;

/// The display names that a script has given to written values (`red` in `put n1 a red`), keyed by
/// the operation that wrote the value.
#[derive(Default)]
pub(crate) struct Names(BTreeMap<OperationId, String>);

/// Formats a configuration: the voters, the old voters during joint consensus, and the learners.
pub(crate) fn members(configuration: &Configuration) -> String {
    let old = configuration.old_voters.as_ref().map(|old| format!(", and the old {old}"));
    let learners: Vec<String> = configuration.learners.keys().map(ToString::to_string).collect();
    let learners =
        (!learners.is_empty()).then(|| format!("; {} without a vote", learners.join(" ")));
    [configuration.voters.to_string(), old.unwrap_or_default(), learners.unwrap_or_default()]
        .concat()
}

/// Returns the label of a lease or lock request. The label shows the lease's id as the client,
/// because a script uses a client's number as the id of its lease.
pub(crate) fn lease_request(action: LeaseAction) -> String {
    let client = action.id();
    match action {
        LeaseAction::Grant { ttl_s, .. } => format!("client {client}: a lease of {ttl_s} s"),
        LeaseAction::Renew { .. } => format!("client {client}: renew"),
        LeaseAction::Revoke { .. } => format!("client {client}: revoke"),
        LeaseAction::Lock { step, .. } => match step {
            LockStep::Claim => format!("client {client}: claim"),
            LockStep::Look => format!("client {client}: mine?"),
            LockStep::Write { token } => format!("client {client}: use, token {token}"),
            LockStep::Release { token } => format!("client {client}: release {token}"),
        },
    }
}

/// Returns the label of the response to a lease or lock request.
pub(crate) fn lease_response(action: LeaseAction, reply: &Reply) -> String {
    let text = match reply {
        Reply::Write(Ok(written)) => match &written.result {
            Ok(Response::Keys(KeyResponse::Txn(txn))) if !txn.succeeded => "refused",
            Ok(_) => "done",
            Err(_) => "refused",
        },
        Reply::KeepAlive(Ok(kept)) if kept.ttl_s == 0 => "it has ended",
        Reply::KeepAlive(Ok(_)) => "done",
        Reply::Read(Ok(point)) => match lock_holder(&point.state) {
            Some((holder, token)) if holder == action.id() => return format!("yes, token {token}"),
            Some((holder, _)) => return format!("no, client {holder} has it"),
            None => "nobody has it",
        },
        Reply::Write(Err(_))
        | Reply::Read(Err(_))
        | Reply::KeepAlive(Err(_))
        | Reply::Change(_) => "unknown",
    };
    text.to_owned()
}

/// Returns the client that holds the lock, and its fencing token. The holder is the client with the
/// oldest key under `lock/`, and the token is that key's create revision.
fn lock_holder(state: &Snapshot) -> Option<(i64, i64)> {
    let all =
        RangeRequest { key: "lock/".into(), range_end: "lock0".into(), ..RangeRequest::default() };
    let claims = state.range(&all).ok()?.kvs;
    let oldest = claims.iter().min_by_key(|claim| claim.create_revision)?;
    Some((oldest.lease, oldest.create_revision))
}

/// Returns the label of a key: a letter for the simulator's numbered keys (`key-00` is `a`), and
/// otherwise the escaped key.
fn key_name(key: &Bytes) -> String {
    let number =
        std::str::from_utf8(key).ok().and_then(|key| key.strip_prefix("key-")?.parse().ok());
    number.map_or_else(|| key.escape_ascii().to_string(), letter)
}

fn letter(key: u8) -> String {
    char::from(b'a' + key % 26).to_string()
}

/// Returns the operation that wrote `value`, whose id is in the value's first eight hex digits.
fn writer_of(value: &Bytes) -> Option<OperationId> {
    let digits = std::str::from_utf8(value.get(..8)?).ok()?;
    u32::from_str_radix(digits, 16).ok().map(OperationId)
}

impl Names {
    /// Registers `name` for the value that the operation `writer` writes.
    pub(crate) fn add(&mut self, writer: OperationId, name: String) {
        self.0.insert(writer, name);
    }

    /// Returns the label of a log entry with this payload.
    pub(crate) fn entry(&self, payload: &Payload) -> String {
        match payload {
            Payload::Empty => "no-op".to_owned(),
            Payload::Configuration(configuration) => format!("members {}", members(configuration)),
            Payload::Command(bytes) => {
                let Some(bytes) = command_bytes(bytes) else { return "version".to_owned() };
                Command::decode(&bytes).map_or_else(
                    |_| "unreadable".to_owned(),
                    |command| self.command_label(&command),
                )
            }
        }
    }

    fn command_label(&self, command: &Command) -> String {
        let text = match command {
            Command::Keys(KeyCommand::Put(PutRequest { key, value, .. })) => {
                return format!("{}={}", key_name(key), self.number(value));
            }
            Command::Keys(KeyCommand::DeleteRange(request)) => {
                return format!("delete {}", key_name(&request.key));
            }
            Command::Keys(KeyCommand::Txn(txn)) => return self.transaction_label(txn),
            Command::Keys(KeyCommand::Compact { .. }) => "compaction",
            Command::Leases(LeaseCommand::Grant { ttl_s, .. }) if *ttl_s > SESSION_S => "session",
            Command::Leases(LeaseCommand::Grant { id, .. }) => return format!("lease {id}"),
            Command::Leases(LeaseCommand::Renew { .. }) => "renew",
            Command::Leases(LeaseCommand::Revoke { .. } | LeaseCommand::Expire { .. }) => "expire",
            Command::Users(_) => "users",
            Command::Znodes(command) => return crate::znodes::entry(command),
            Command::Cluster(_) => "version",
            Command::Quotas(_) => "quota",
            Command::Sessions(inner) => return self.command_label(&inner.command),
            Command::Keyed(inner) => return self.command_label(inner),
            Command::AsUser(inner) => return self.command_label(&inner.command),
        };
        text.to_owned()
    }

    /// Returns the display label of a transaction. The kinds of transactions that scripts send,
    /// such as acquiring a lock, get specific labels; any other is labelled `transaction`.
    fn transaction_label(&self, txn: &TxnRequest) -> String {
        let pair = |put: &PutRequest| format!("{}={}", key_name(&put.key), self.number(&put.value));
        let is_named =
            |put: &PutRequest| writer_of(&put.value).is_some_and(|id| self.0.contains_key(&id));
        match (&txn.compare[..], &txn.success[..]) {
            (_, [RequestOp::Put(put), ..]) if put.lease > 0 => format!("claim {}", put.lease),
            (_, [RequestOp::Put(put), ..]) if put.key == "protected" => {
                format!("use {}", String::from_utf8_lossy(&put.value))
            }
            (_, [RequestOp::Put(put), ..]) if is_named(put) => pair(put),
            ([Compare { operand: Operand::Version(count), .. }], [RequestOp::Put(put), ..]) => {
                format!("{}:{count}→{}", key_name(&put.key), count + 1)
            }
            ([], [RequestOp::Put(one), RequestOp::Put(other)]) => {
                format!("{},{}", pair(one), pair(other))
            }
            _ => "transaction".to_owned(),
        }
    }

    /// Returns the display label of a value: the name that the script gave it, or else the number
    /// of the operation that wrote it, counted from 1.
    fn number(&self, value: &Bytes) -> String {
        writer_of(value).map_or_else(|| "?".to_owned(), |writer| self.value_of(writer))
    }

    fn value_of(&self, writer: OperationId) -> String {
        let name = self.0.get(&writer).cloned();
        name.unwrap_or_else(|| (u64::from(writer.0) + 1).to_string())
    }

    /// Returns the label of a key-value request.
    pub(crate) fn request(&self, id: OperationId, action: Action) -> String {
        match action {
            Action::Put { key } => format!("put {}={}", letter(key), self.value_of(id)),
            Action::Get { key } => format!("get {}", letter(key)),
            Action::GetStale { key } => format!("peek {}", letter(key)),
            Action::Delete { key } => format!("delete {}", letter(key)),
            Action::CompareAndSwap {
                key,
                expected: Expected { side: Side::Version(count), .. },
            } if !self.0.contains_key(&id) => {
                format!("raise {} from {count}", letter(key))
            }
            Action::CompareAndSwap { key, .. } => format!("swap {}", letter(key)),
            Action::PutTwo { first, second } => {
                format!("put {}={}, {}={1}", letter(first), self.value_of(id), letter(second))
            }
            Action::GetAll => "get all".to_owned(),
            Action::GetSome { .. } | Action::GetOld { .. } => "get many".to_owned(),
            Action::DeleteSome { .. } => "delete many".to_owned(),
            Action::Compact { .. } => "compact".to_owned(),
            Action::CompareTwo { .. }
            | Action::PutIf { .. }
            | Action::CompareSome { .. }
            | Action::Touch { .. } => "transaction".to_owned(),
        }
    }

    /// Formats the result of a range read as `key=value` pairs.
    pub(crate) fn pairs(&self, range: &RangeResponse) -> String {
        let pairs = range.kvs.iter().map(|kv| {
            format!("{}={}", key_name(&kv.key), self.number(&kv.value.clone().into_bytes()))
        });
        let pairs: Vec<String> = pairs.collect();
        if pairs.is_empty() { "nothing".to_owned() } else { pairs.join(" ") }
    }

    /// Returns the label of the response to a key-value request.
    pub(crate) fn respond(
        &self,
        id: OperationId,
        action: Action,
        response: ClientResponse,
    ) -> String {
        let text = match (response, action) {
            (ClientResponse::Done { pair, .. }, Action::Get { key } | Action::GetStale { key }) => {
                return match pair {
                    Some(pair) => format!("{}={}", letter(key), self.value_of(pair.writer)),
                    None => format!("there is no {}", letter(key)),
                };
            }
            // A version comparison that writes an unnamed value is a counter increment (`raise`).
            (
                ClientResponse::Done { pair, .. },
                Action::CompareAndSwap { key, expected: Expected { side: Side::Version(_), .. } },
            ) if !self.0.contains_key(&id) => {
                let no = if pair.is_some_and(|pair| pair.writer == id) { "" } else { "no, " };
                return format!("{no}{} is {}", letter(key), pair.map_or(0, |pair| pair.version));
            }
            (ClientResponse::Done { pair: Some(pair), .. }, Action::CompareAndSwap { key, .. }) => {
                let is_done = if pair.writer == id { "done" } else { "not as expected" };
                return format!("{is_done}: {}={}", letter(key), self.value_of(pair.writer));
            }
            (ClientResponse::Done { .. }, Action::CompareAndSwap { .. }) => "not as expected",
            (ClientResponse::Done { .. }, _) => "done",
            (ClientResponse::NotDone, _) => "not done",
            (ClientResponse::Refused, _) => "refused",
            (ClientResponse::Unknown, _) => "unknown",
        };
        text.to_owned()
    }
}
