//! The history of the clients' requests and responses, with their times.
//!
//! The keys are divided into groups of three. Every operation, including a transaction over several
//! keys, stays within one group, so each group can be checked separately. A group is used for a few
//! seconds and then replaced by a new one, so that its complete history is short enough to check.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use tokio::time::Instant;

/// The number of keys in a group. Every operation stays within one group, so each group's history
/// can be checked separately.
pub(crate) const KEYS: u8 = 3;

/// The keys that a request covers: one key, or a whole group. The workload divides its keys into
/// independent groups of three.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    One(u8),
    All,
}

impl Scope {
    pub(crate) fn keys(self) -> std::ops::Range<u8> {
        match self {
            Scope::One(key) => key..key + 1,
            Scope::All => 0..KEYS,
        }
    }

    fn contains(self, key: u8) -> bool {
        self.keys().contains(&key)
    }
}

/// The condition under which a transaction writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Guard {
    /// The key's modification revision equals this number. 0 means that the key does not exist.
    ModRevision(i64),
    /// The key has the value that the operation with this id writes.
    Writer(u64),
}

/// A client's request on one group of three keys. A written value contains the operation's id, so
/// no two operations write the same value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GroupRequest {
    Get(Scope),
    Put(u8),
    Delete(Scope),
    /// A transaction. If `guard` holds for `key`, it puts both `key` and `also`. Otherwise it reads
    /// all three keys of the group.
    Swap {
        key: u8,
        guard: Guard,
        also: u8,
    },
}

impl GroupRequest {
    pub(crate) fn is_write(self) -> bool {
        match self {
            GroupRequest::Get(_) => false,
            GroupRequest::Put(_) | GroupRequest::Delete(_) | GroupRequest::Swap { .. } => true,
        }
    }

    /// Whether the request, if it writes at all, puts a value to the key `at`.
    pub(crate) fn puts(self, at: u8) -> bool {
        match self {
            GroupRequest::Get(_) | GroupRequest::Delete(_) => false,
            GroupRequest::Put(key) => key == at,
            GroupRequest::Swap { key, also, .. } => key == at || also == at,
        }
    }

    /// Whether the request, if it writes at all, puts or deletes the key `at`.
    pub(crate) fn changes(self, at: u8) -> bool {
        match self {
            GroupRequest::Delete(scope) => scope.contains(at),
            GroupRequest::Get(_) | GroupRequest::Put(_) | GroupRequest::Swap { .. } => {
                self.puts(at)
            }
        }
    }
}

/// The state of an existing key, as a response shows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyState {
    /// The id of the operation that wrote the value. The value itself contains the id.
    pub(crate) writer: u64,
    pub(crate) create_revision: i64,
    pub(crate) mod_revision: i64,
    pub(crate) version: i64,
}

impl fmt::Display for KeyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let KeyState { writer, create_revision, mod_revision, version } = self;
        write!(f, "op {writer} @{mod_revision} (created @{create_revision}, version {version})")
    }
}

/// One key as a response shows it; `pair` is `None` if the key does not exist. A write shows the
/// key's previous state, and a read shows its state at the response's revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seen {
    pub(crate) key: u8,
    pub(crate) pair: Option<KeyState>,
}

/// The parsed response to an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClientResponse {
    /// The store's revision after the operation.
    pub(crate) revision: i64,
    /// Whether the operation changed any key.
    pub(crate) wrote: bool,
    pub(crate) seen: Vec<Seen>,
}

/// The outcome of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// The operation is still in flight, or has failed in a way that leaves its outcome unknown.
    Unknown,
    /// The server rejected the operation, which was not executed and never will be.
    Refused,
    Completed {
        response: ClientResponse,
        at_us: u64,
    },
}

/// The origin of an operation: the client, and the member and connection that it used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Origin {
    pub(crate) client: u64,
    /// The member's number, counted from 0.
    pub(crate) member: usize,
    /// A unique number for the connection. All requests on one connection reach the same server
    /// process.
    pub(crate) connection: u64,
}

/// One request of a client, with its times and its outcome. Its id is its position in the list of
/// all recorded operations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub(crate) id: u64,
    pub(crate) origin: Origin,
    pub(crate) group: u32,
    pub(crate) request: GroupRequest,
    /// Whether the operation must be linearizable. False only for serializable reads, which may be
    /// stale.
    pub(crate) is_linearizable: bool,
    pub(crate) called_us: u64,
    /// The highest revision that any linearizable operation had returned when this operation began.
    pub(crate) floor: i64,
    pub(crate) outcome: Outcome,
}

impl Operation {
    /// Whether the operation has got a valid response.
    pub fn is_completed(&self) -> bool {
        self.response().is_some()
    }

    /// The name of the operation's kind in the plural, such as "puts", for statistics.
    pub fn kind(&self) -> &'static str {
        match self.request {
            GroupRequest::Get(_) if self.is_linearizable => "linearizable reads",
            GroupRequest::Get(_) => "serializable reads",
            GroupRequest::Put(_) => "puts",
            GroupRequest::Delete(_) => "deletes",
            GroupRequest::Swap { .. } => "transactions",
        }
    }

    /// Whether the operation was executed, or `None` if that is unknown.
    pub fn was_executed(&self) -> Option<bool> {
        (self.outcome != Outcome::Unknown).then(|| self.response().is_some())
    }

    pub(crate) fn response(&self) -> Option<&ClientResponse> {
        match &self.outcome {
            Outcome::Unknown | Outcome::Refused => None,
            Outcome::Completed { response, .. } => Some(response),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation { id, origin: asker, group, request: ask, called_us, floor, .. } = self;
        let Origin { client, member, connection } = asker;
        let how = if self.is_linearizable { "" } else { " serializable" };
        write!(f, "op {id} client {client} n{} conn {connection} group {group}{how} ", member + 1)?;
        write!(f, "{ask:?} called {called_us} us, floor @{floor}: ")?;
        match &self.outcome {
            Outcome::Unknown => write!(f, "unknown"),
            Outcome::Refused => write!(f, "refused"),
            Outcome::Completed { response: ClientResponse { revision, wrote, seen }, at_us } => {
                write!(f, "answered {at_us} us @{revision} wrote {wrote}")?;
                for Seen { key, pair } in seen {
                    let pair = pair.map_or("absent".to_owned(), |pair| pair.to_string());
                    write!(f, ", key {key}: {pair}")?;
                }
                Ok(())
            }
        }
    }
}

/// The recorder of the history: the requests and responses of all clients.
pub struct Recorder {
    started: Instant,
    operations: Mutex<Vec<Operation>>,
    /// The highest revision that any linearizable operation has returned.
    floor: AtomicI64,
    /// The time at which a write was last acknowledged, or at which `begin_gaps` was called if that
    /// is later.
    last_write_us: AtomicU64,
    /// The latest time at which an acknowledged write was sent.
    last_completed_call_us: AtomicU64,
    /// The longest time between two acknowledged writes since `begin_gaps` was last called.
    longest_gap_us: AtomicU64,
}

impl Recorder {
    /// Creates a recorder with an empty history. Its clock starts now.
    pub fn start() -> Recorder {
        Recorder {
            started: Instant::now(),
            operations: Mutex::default(),
            floor: AtomicI64::new(0),
            last_write_us: AtomicU64::new(0),
            last_completed_call_us: AtomicU64::new(0),
            longest_gap_us: AtomicU64::new(0),
        }
    }

    /// The time since the recorder was created, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// Records that a client is about to send a request. Returns the id of the new operation.
    pub(crate) fn invoke(
        &self,
        asker: Origin,
        group: u32,
        ask: GroupRequest,
        is_linearizable: bool,
    ) -> u64 {
        let mut operations = self.operations.lock().expect("no client panics with the books open");
        let id = operations.len() as u64;
        let called_us = self.now_us();
        let floor = self.floor();
        let outcome = Outcome::Unknown;
        operations.push(Operation {
            id,
            origin: asker,
            group,
            request: ask,
            is_linearizable,
            called_us,
            floor,
            outcome,
        });
        id
    }

    /// Records the response to the operation `id`.
    pub(crate) fn complete(&self, id: u64, response: ClientResponse) {
        let mut operations = self.operations.lock().expect("no client panics with the books open");
        let at_us = self.now_us();
        let operation = &mut operations[id as usize];
        if operation.is_linearizable {
            self.floor.fetch_max(response.revision, Ordering::SeqCst);
        }
        if operation.request.is_write() {
            self.on_write(operation.called_us);
        }
        operation.outcome = Outcome::Completed { response, at_us };
    }

    /// Records that a write which was sent at `called_us` has just been acknowledged.
    pub fn on_write(&self, called_us: u64) {
        let at_us = self.now_us();
        let before_us = self.last_write_us.swap(at_us, Ordering::SeqCst);
        self.longest_gap_us.fetch_max(at_us.saturating_sub(before_us), Ordering::SeqCst);
        self.last_completed_call_us.fetch_max(called_us, Ordering::SeqCst);
    }

    /// Records that the operation `id` was rejected, and certainly not executed.
    pub(crate) fn refuse(&self, id: u64) {
        let mut operations = self.operations.lock().expect("no client panics with the books open");
        operations[id as usize].outcome = Outcome::Refused;
    }

    /// The highest revision that any linearizable operation has returned so far.
    pub fn floor(&self) -> i64 {
        self.floor.load(Ordering::SeqCst)
    }

    /// Restarts the measurement of the longest gap between acknowledged writes.
    pub fn begin_gaps(&self) {
        self.last_write_us.store(self.now_us(), Ordering::SeqCst);
        self.longest_gap_us.store(0, Ordering::SeqCst);
    }

    /// The longest time without an acknowledged write since [`begin_gaps`](Recorder::begin_gaps),
    /// in microseconds. The time since the last acknowledgement counts too.
    pub fn longest_gap_us(&self) -> u64 {
        let current_us = self.now_us().saturating_sub(self.last_write_us.load(Ordering::SeqCst));
        self.longest_gap_us.load(Ordering::SeqCst).max(current_us)
    }

    /// Whether any write that was sent at or after `at_us` has been acknowledged.
    pub fn has_written_since(&self, at_us: u64) -> bool {
        self.last_completed_call_us.load(Ordering::SeqCst) >= at_us
    }

    /// Returns a copy of the operations so far. `is_wanted` selects them by the number of the
    /// three-key group that they access.
    pub fn operations(&self, is_wanted: impl Fn(u32) -> bool) -> Vec<Operation> {
        let operations = self.operations.lock().expect("no client panics with the books open");
        operations.iter().filter(|operation| is_wanted(operation.group)).cloned().collect()
    }
}
