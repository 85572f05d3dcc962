//! The history of the clients' requests and answers, with their times.
//!
//! The keys are in groups of three that are used together, so that a transaction over several keys
//! stays within a group, and each group can be checked separately. A group is used for some
//! seconds, then new ones replace it: so every group has a complete history that is short enough to
//! check.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use tokio::time::Instant;

/// How many keys a group has.
pub(crate) const KEYS: u8 = 3;

/// Some keys of a group.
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
    /// The key was last changed at this revision; 0 if it is not there.
    ModRevision(i64),
    /// The key's value was written by this operation.
    Writer(u64),
}

/// A client's request to a group. The written value names the operation, so all written values are
/// different.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ask {
    Get(Scope),
    Put(u8),
    Delete(Scope),
    /// If `guard` holds for `key`, puts that and `also`; else reads the group.
    Swap {
        key: u8,
        guard: Guard,
        also: u8,
    },
}

impl Ask {
    pub(crate) fn is_write(self) -> bool {
        match self {
            Ask::Get(_) => false,
            Ask::Put(_) | Ask::Delete(_) | Ask::Swap { .. } => true,
        }
    }

    /// Whether the operation, if it is done, writes its name to this key.
    pub(crate) fn puts(self, at: u8) -> bool {
        match self {
            Ask::Get(_) | Ask::Delete(_) => false,
            Ask::Put(key) => key == at,
            Ask::Swap { key, also, .. } => key == at || also == at,
        }
    }

    /// Whether the operation, if it is done, changes this key.
    pub(crate) fn changes(self, at: u8) -> bool {
        match self {
            Ask::Delete(scope) => scope.contains(at),
            Ask::Get(_) | Ask::Put(_) | Ask::Swap { .. } => self.puts(at),
        }
    }
}

/// A key-value pair in a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyState {
    /// The operation that the value names.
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

/// The pair of a key in a response: for a write, the previous one; for a read, the one at its
/// revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seen {
    pub(crate) key: u8,
    pub(crate) pair: Option<KeyState>,
}

/// A response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClientResponse {
    /// The store's revision after the operation.
    pub(crate) revision: i64,
    /// Whether anything was written.
    pub(crate) wrote: bool,
    pub(crate) seen: Vec<Seen>,
}

/// The outcome of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// Unknown, or not known yet.
    Unknown,
    /// The server said that it was not done and never will be.
    Refused,
    Answered {
        response: ClientResponse,
        at_us: u64,
    },
}

/// The client's connection, and the kind of request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Asker {
    pub(crate) client: u64,
    /// The position of the member.
    pub(crate) member: usize,
    /// The number of the connection, which leads to a single process.
    pub(crate) connection: u64,
}

/// An operation. Its id is its position in the history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub(crate) id: u64,
    pub(crate) asker: Asker,
    pub(crate) group: u32,
    pub(crate) ask: Ask,
    /// False for serializable reads, which may show the past.
    pub(crate) is_linearizable: bool,
    pub(crate) called_us: u64,
    /// The highest revision that any client had received when this began.
    pub(crate) floor: i64,
    pub(crate) outcome: Outcome,
}

impl Operation {
    /// The kind of request, in the plural.
    pub fn kind(&self) -> &'static str {
        match self.ask {
            Ask::Get(_) if self.is_linearizable => "linearizable reads",
            Ask::Get(_) => "serializable reads",
            Ask::Put(_) => "puts",
            Ask::Delete(_) => "deletes",
            Ask::Swap { .. } => "transactions",
        }
    }

    /// Whether it was executed; none if that is unknown.
    pub fn was_executed(&self) -> Option<bool> {
        (self.outcome != Outcome::Unknown).then(|| self.response().is_some())
    }

    pub(crate) fn response(&self) -> Option<&ClientResponse> {
        match &self.outcome {
            Outcome::Unknown | Outcome::Refused => None,
            Outcome::Answered { response, .. } => Some(response),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation { id, asker, group, ask, called_us, floor, .. } = self;
        let Asker { client, member, connection } = asker;
        let how = if self.is_linearizable { "" } else { " serializable" };
        write!(f, "op {id} client {client} n{} conn {connection} group {group}{how} ", member + 1)?;
        write!(f, "{ask:?} called {called_us} us, floor @{floor}: ")?;
        match &self.outcome {
            Outcome::Unknown => write!(f, "unknown"),
            Outcome::Refused => write!(f, "refused"),
            Outcome::Answered { response: ClientResponse { revision, wrote, seen }, at_us } => {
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

/// Records the requests and answers of all clients.
pub struct Recorder {
    started: Instant,
    operations: Mutex<Vec<Operation>>,
    /// The highest revision in a response.
    floor: AtomicI64,
    /// When a write was last answered.
    last_write_us: AtomicU64,
    /// The latest start of a write that was answered.
    last_answered_call_us: AtomicU64,
    /// The longest time between two answered writes, since the measurement was last reset.
    longest_gap_us: AtomicU64,
}

impl Recorder {
    /// An empty history, whose time begins now.
    pub fn start() -> Recorder {
        Recorder {
            started: Instant::now(),
            operations: Mutex::default(),
            floor: AtomicI64::new(0),
            last_write_us: AtomicU64::new(0),
            last_answered_call_us: AtomicU64::new(0),
            longest_gap_us: AtomicU64::new(0),
        }
    }

    /// The time since then.
    pub fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// A client is about to send a request; returns the operation's id.
    pub(crate) fn invoke(&self, asker: Asker, group: u32, ask: Ask, is_linearizable: bool) -> u64 {
        let mut operations = self.operations.lock().expect("no client panics with the books open");
        let id = operations.len() as u64;
        let called_us = self.now_us();
        let floor = self.floor();
        let outcome = Outcome::Unknown;
        operations.push(Operation {
            id,
            asker,
            group,
            ask,
            is_linearizable,
            called_us,
            floor,
            outcome,
        });
        id
    }

    /// A client received a response.
    pub(crate) fn complete(&self, id: u64, response: ClientResponse) {
        let mut operations = self.operations.lock().expect("no client panics with the books open");
        let at_us = self.now_us();
        let operation = &mut operations[id as usize];
        if operation.is_linearizable {
            self.floor.fetch_max(response.revision, Ordering::SeqCst);
        }
        if operation.ask.is_write() {
            let before_us = self.last_write_us.swap(at_us, Ordering::SeqCst);
            self.longest_gap_us.fetch_max(at_us.saturating_sub(before_us), Ordering::SeqCst);
            self.last_answered_call_us.fetch_max(operation.called_us, Ordering::SeqCst);
        }
        operation.outcome = Outcome::Answered { response, at_us };
    }

    /// A client was told that it certainly was not done.
    pub(crate) fn refuse(&self, id: u64) {
        let mut operations = self.operations.lock().expect("no client panics with the books open");
        operations[id as usize].outcome = Outcome::Refused;
    }

    /// The highest revision that any client has received.
    pub fn floor(&self) -> i64 {
        self.floor.load(Ordering::SeqCst)
    }

    /// Resets the measurement of gaps between answered writes.
    pub fn begin_gaps(&self) {
        self.last_write_us.store(self.now_us(), Ordering::SeqCst);
        self.longest_gap_us.store(0, Ordering::SeqCst);
    }

    /// The longest time without an acknowledged write since [`begin_gaps`](Recorder::begin_gaps),
    /// until now.
    pub fn longest_gap_us(&self) -> u64 {
        let current_us = self.now_us().saturating_sub(self.last_write_us.load(Ordering::SeqCst));
        self.longest_gap_us.load(Ordering::SeqCst).max(current_us)
    }

    /// Whether a write was answered that began at or after this time.
    pub fn has_written_since(&self, at_us: u64) -> bool {
        self.last_answered_call_us.load(Ordering::SeqCst) >= at_us
    }

    /// The current history of the given groups.
    pub fn operations(&self, is_wanted: impl Fn(u32) -> bool) -> Vec<Operation> {
        let operations = self.operations.lock().expect("no client panics with the books open");
        operations.iter().filter(|operation| is_wanted(operation.group)).cloned().collect()
    }
}
