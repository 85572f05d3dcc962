//! The record of one request. It has no field for a value, a password or a token.

use std::borrow::Cow;

use bytes::Bytes;
use tenure_kv::Owner;
use tenure_usage::escape;
use tokio::time::{Duration, Instant};

use super::origin::Origin;

/// The length to which a key is cut in a log or a trace, in bytes.
const MAX_KEY_BYTES: usize = 4096;

/// The kind of a request, which decides where it is logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// A read, or the creation of a watch.
    Read,
    /// A request that may change keys, leases or znodes.
    Write,
    /// A login, or the handshake of a ZooKeeper session.
    Login,
    /// An administrative call, with the log message for its success.
    Admin(&'static str),
    /// A lease renewal, or a stream whose requests have records of their own.
    Upkeep,
}

/// The result of a request, independent of its protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The request has succeeded.
    Succeeded,
    /// Authentication or authorization has failed.
    Denied,
    /// A quota, a write rate or admission control has refused the request.
    Limited,
    /// The request has failed for another reason, or its outcome is unknown.
    Failed,
}

/// One write of a transaction or a multi.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyWrite {
    /// The name of the operation, such as `put` or `delete`.
    pub operation: &'static str,
    /// The key or path.
    pub key: Bytes,
    /// The end of the key range, as in etcd; empty for a single key.
    pub range_end: Bytes,
}

impl KeyWrite {
    /// Creates a write of a single key.
    pub fn new(operation: &'static str, key: Bytes) -> KeyWrite {
        KeyWrite { operation, key, range_end: Bytes::new() }
    }
}

/// An operation of a transaction that is not executed yet.
#[derive(Debug)]
pub(super) enum Step {
    Read,
    Write(KeyWrite),
    Txn { success: Vec<Step>, failure: Vec<Step> },
}

/// The description of a request, its result and its timing.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Record {
    /// The client.
    pub origin: Origin,
    /// The gRPC path of the call, or the name of ZooKeeper's operation.
    pub call: &'static str,
    /// The kind of the request.
    pub class: Class,
    /// Whether the request waits for other clients or is a stream, and so is never slow.
    pub may_last: bool,
    /// The key or path; for a transaction, its first. Empty if there is none.
    pub key: Bytes,
    /// The end of the key range, as in etcd; empty for a single key.
    pub range_end: Bytes,
    /// The request's lease, or the client's ZooKeeper session.
    pub owner: Option<Owner>,
    /// The escaped arguments of an administrative call.
    pub detail: String,
    /// Whether `writes` is needed, which only the audit log does.
    pub lists_writes: bool,
    /// The writes that a transaction or a multi has executed; all if its outcome is unknown.
    pub writes: Vec<KeyWrite>,
    /// The operations of a transaction, until its response shows which were executed.
    pub(super) pending: Option<Box<Step>>,
    /// Whether the request has become a command, or a part of one. That command is proposed at the
    /// time `admitted`, which without a command may be that of a read.
    pub has_command: bool,
    /// Whether a write of etcd's API has taken effect. Its response may still fail.
    pub is_applied: bool,
    /// The number of keys that a range delete has deleted.
    pub deleted: Option<i64>,
    /// The size of the request on the wire, in bytes.
    pub request_bytes: u64,
    /// The size of the responses on the wire, in bytes.
    pub response_bytes: u64,
    /// The protocol's name for the result, such as `OK` or `NoNode`.
    pub result: &'static str,
    /// The kind of the result.
    pub verdict: Verdict,
    /// The server's own text for an error; empty if there is none, or if it may quote the request.
    pub error: String,
    /// The revision or zxid at which the request was executed; 0 if it was not.
    pub revision: i64,
    /// The time at which the request began to arrive.
    pub began: Instant,
    /// The time at which the request was ready to be executed.
    pub received: Option<Instant>,
    /// The time at which admission control let a write pass.
    pub admitted: Option<Instant>,
    /// The time at which a write was applied, or a linearizable read was confirmed.
    pub executed: Option<Instant>,
    /// The W3C header `traceparent`, if the request has one and traces are exported.
    pub trace_parent: Option<Box<str>>,
}

/// The consecutive parts of a request's duration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Phases {
    /// Receiving and authenticating the request; for ZooKeeper, waiting behind earlier requests.
    pub receive: Duration,
    /// Waiting for a leader, for the user's write rate, and in admission control.
    pub admission: Duration,
    /// Replicating, syncing and applying a write, or confirming a read.
    pub consensus: Duration,
    /// Reading the data, and encoding and queueing the response.
    pub respond: Duration,
}

impl Record {
    /// Creates the record of a request that counts as cancelled until it gets a result.
    #[inline]
    pub(super) fn new(origin: Origin, call: &'static str, class: Class, began: Instant) -> Record {
        Record {
            origin,
            call,
            class,
            may_last: false,
            key: Bytes::new(),
            range_end: Bytes::new(),
            owner: None,
            detail: String::new(),
            lists_writes: false,
            writes: Vec::new(),
            pending: None,
            has_command: false,
            is_applied: false,
            deleted: None,
            request_bytes: 0,
            response_bytes: 0,
            result: "Canceled",
            verdict: Verdict::Failed,
            error: String::new(),
            revision: 0,
            began,
            received: None,
            admitted: None,
            executed: None,
            trace_parent: None,
        }
    }

    /// The name of the call, without its gRPC service.
    pub fn name(&self) -> &'static str {
        self.call.rsplit_once('/').map_or(self.call, |(_, name)| name)
    }

    /// Sets the key range.
    pub fn set_range(&mut self, key: &Bytes, range_end: &Bytes) {
        self.key = key.clone();
        if !range_end.is_empty() {
            self.range_end = range_end.clone();
        }
    }

    /// Marks the request as successful.
    pub fn succeed(&mut self) {
        self.result = "OK";
        self.verdict = Verdict::Succeeded;
    }

    /// Divides the time until `ended` into phases. A request that has failed in one phase spends no
    /// time in the later ones, and one that needs no consensus spends all of it in the last.
    pub fn phases(&self, ended: Instant) -> Phases {
        let unreached = if self.received.is_some() { ended } else { self.began };
        let received = self.received.unwrap_or(unreached);
        let admitted = self.admitted.unwrap_or(unreached);
        let executed = self.executed.unwrap_or(unreached);
        Phases {
            receive: received - self.began,
            admission: admitted - received,
            consensus: executed - admitted,
            respond: ended - executed,
        }
    }

    /// Returns the lease id as etcdctl prints it, if there is one.
    pub fn lease(&self) -> Option<String> {
        if let Some(Owner::Lease(id)) = self.owner { Some(format!("{id:016x}")) } else { None }
    }

    /// Returns the session id as ZooKeeper prints it, if there is one.
    pub fn session(&self) -> Option<String> {
        if let Some(Owner::Session(id)) = self.owner { Some(format!("{id:#x}")) } else { None }
    }

    /// Returns the escaped name of the user; empty if there is none.
    pub fn user(&self) -> Cow<'_, str> {
        escape(self.origin.user.as_deref().unwrap_or_default().as_bytes())
    }
}

/// Returns `ended - began`. A read of a znode often begins and ends with one reading of the clock,
/// and a comparison takes a tenth of the instructions of a subtraction.
#[inline]
pub fn time_between(began: Instant, ended: Instant) -> Duration {
    if began == ended { Duration::ZERO } else { ended - began }
}

/// Escapes a key for a log or a trace. A key of more than 4 KiB is cut, and ends with `%..`.
pub fn escape_key(key: &[u8]) -> Cow<'_, str> {
    if key.len() <= MAX_KEY_BYTES { escape(key) } else { escape(&key[..MAX_KEY_BYTES]) + "%.." }
}
