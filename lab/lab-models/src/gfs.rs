//! The Google File System (Ghemawat, Gobioff and Leung, 2003): one chunk of a file, to which many
//! clients append.
//!
//! n1 is the master. It grants a lease to one of the replicas, the primary, which orders all
//! records; the other replicas store them in that order. A record is committed when all replicas
//! have it. The master removes a replica that times out, and increments the chunk's version. A
//! replica that returns with an older version is stale, and serves no more reads.
//!
//! A client that gets no response appends its record again, so a record is stored at least once.
//! Each record has a unique number, by which readers filter out duplicates. In this model, the
//! server that receives a request plays the part of the client library. (In GFS, a failed append
//! may be visible on some replicas. Here a new primary first copies its records to all other
//! replicas, and all reads go to the primary.)

use std::collections::{BTreeMap, BTreeSet};

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: a replica serves reads locally, even if its chunk version is stale.
pub const READ_STALE: Mistake = Mistake { name: "read-stale", about: "read at stale replicas" };
/// Mistake: readers do not filter out duplicate records.
pub const NO_FILTER: Mistake = Mistake { name: "no-filter", about: "take copies for new records" };
/// Mistake: the primary keeps serving reads after its lease has expired.
pub const NO_LEASE: Mistake = Mistake { name: "no-lease", about: "lead on when the lease is over" };

const MASTER: Id = Id(0);

/// The master's metadata for the chunk: its version and its replicas. The first replica is the
/// primary.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Chunk {
    version: u64,
    replicas: Vec<Id>,
}

/// A message of the GFS model.
#[derive(Clone, Debug)]
pub enum Message {
    /// A replica's heartbeat to the master, with its send time.
    Report(u64),
    /// The master's response to `Report`: the chunk's metadata, and the report's send time, from
    /// which the lease is counted.
    Lease(Chunk, u64),
    /// The primary's update to a replica: the chunk version, all records, and the number of
    /// committed records.
    Write(u64, Vec<Logged>, usize),
    /// A replica's response to `Write`: the chunk version, and the number of records that it has.
    Written(u64, usize),
    /// An append or a read, from the client library to the primary.
    Ask(Request),
    /// The primary's response to an append: all replicas have the record.
    Appended(Request),
}

/// The persistent state of a server: the chunk's metadata on the master; the chunk version and the
/// records on a replica.
type Disk = (Chunk, u64, Vec<Logged>);

/// A server of the GFS model: the master (n1), or a replica that also acts as the client library.
pub struct Machine {
    me: Id,
    chunk: Chunk,
    /// The chunk version to which `records` belong.
    version: u64,
    records: Vec<Logged>,
    settled: usize,
    lease_us: u64,
    /// On the master, the time of the last heartbeat from each other server.
    heard_us: BTreeMap<Id, u64>,
    /// On the primary, the number of records that each replica has.
    have: BTreeMap<Id, usize>,
    /// On the primary, the pending requests: the number of records that must be committed first,
    /// the server that sent the request, and the request.
    owed: Vec<(usize, Id, Request)>,
    /// The appends that this server has sent as a GFS client and that are not yet acknowledged,
    /// with the time at which each was last sent.
    wanted: BTreeMap<Request, u64>,
}

impl Server for Machine {
    type Message = Message;
    type Disk = Disk;

    fn start((chunk, version, records): Disk, io: &mut Io<Machine>) -> Machine {
        let now_us = io.now_us();
        let first = Chunk { version: 1, replicas: (1..io.servers()).map(Id).collect() };
        let is_first = io.me() == MASTER && chunk.version == 0;
        io.wait_us(io.times().heartbeat_us);
        Machine {
            me: io.me(),
            chunk: if is_first { first } else { chunk },
            version,
            records,
            settled: 0,
            lease_us: 0,
            heard_us: (1..io.servers()).map(|at| (Id(at), now_us)).collect(),
            have: BTreeMap::new(),
            owed: Vec::new(),
            wanted: BTreeMap::new(),
        }
    }

    fn on_timer(&mut self, io: &mut Io<Machine>) {
        io.wait_us(io.times().heartbeat_us);
        if self.me == MASTER {
            return self.drop_silent(io);
        }
        io.send(MASTER, Message::Report(io.now_us()));
        // A primary without other replicas receives no `Written`, so it commits its records here.
        self.settle(io);
        self.write_all(io);
        let now_us = io.now_us();
        let timeout_us = io.times().timeout_us;
        let late: Vec<Request> = self
            .wanted
            .iter()
            .filter(|(_, since_us)| now_us >= **since_us + timeout_us)
            .map(|it| *it.0)
            .collect();
        for request in late {
            io.tell(
                "log",
                format!("nobody answers “{request}”: {} has it appended again", self.me),
            );
            self.append(request, io);
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Machine>) {
        match message {
            Message::Report(sent_us) => {
                self.heard_us.insert(from, io.now_us());
                io.send(from, Message::Lease(self.chunk.clone(), sent_us));
            }
            Message::Lease(chunk, sent_us) if chunk.version >= self.chunk.version => {
                self.lease_us = self.lease_us.max(sent_us + io.times().timeout_us);
                if chunk != self.chunk {
                    self.chunk = chunk;
                    self.begin(io);
                }
            }
            Message::Write(version, records, settled)
                if version == self.chunk.version && self.primary() == Some(from) =>
            {
                // A new version discards the records that only this replica has.
                if version > self.version || records.len() > self.records.len() {
                    (self.version, self.records) = (version, records);
                    io.write((Chunk::default(), version, self.records.clone()));
                }
                self.settled = settled.min(self.records.len());
                io.send(from, Message::Written(version, self.records.len()));
            }
            Message::Written(version, length) if version == self.chunk.version => {
                self.have.insert(from, length);
                self.settle(io);
            }
            Message::Ask(request) => self.on_asked(from, request, io),
            Message::Appended(request) => {
                if self.wanted.remove(&request).is_some() {
                    io.respond(request, ClientResponse::Done);
                }
            }
            Message::Lease(..) | Message::Write(..) | Message::Written(..) => {}
        }
    }

    fn on_request(&mut self, request: Request, io: &mut Io<Machine>) {
        if self.me == MASTER {
            io.respond(request, ClientResponse::Refused);
        } else if request.value.is_some() {
            self.append(request, io);
        } else if io.makes(READ_STALE) {
            io.respond(request, self.respond(request, self.records.len(), io));
        } else {
            self.ask_primary(request, io);
        }
    }

    fn view(&self) -> View {
        let is_replica = self.chunk.replicas.contains(&self.me);
        let (part, does) = match self.me {
            MASTER => (Part::Follows, "master"),
            me if self.primary() == Some(me) => (Part::Leads, "primary"),
            _ if is_replica && self.version == self.chunk.version => (Part::Follows, "replica"),
            _ => (Part::Follows, "stale"),
        };
        let term = if self.me == MASTER { self.chunk.version } else { self.version };
        View {
            part,
            does,
            term,
            epoch: self.chunk.version,
            log: entries(&self.records),
            settled: self.settled,
            is_agreed: true,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Report(_) => MessageLabel::new("Heartbeat", 0, "I live"),
            Message::Lease(Chunk { version, replicas }, _) => {
                let names: Vec<String> = replicas.iter().map(ToString::to_string).collect();
                let text = format!(
                    "the replicas are {}, and the first one is the primary",
                    names.join(" ")
                );
                MessageLabel::new("Heartbeat yes", *version, text)
            }
            Message::Write(version, records, _) => MessageLabel::new(
                "Write",
                *version,
                format!("{} records, in this order", records.len()),
            ),
            Message::Written(version, length) => {
                MessageLabel::new("Write yes", *version, format!("I have {length}"))
            }
            Message::Ask(request) => MessageLabel::new("Forward", 0, request.to_string()),
            Message::Appended(request) => {
                MessageLabel::new("Forward yes", 0, format!("all replicas have “{request}”"))
            }
        }
    }
}

impl Machine {
    fn primary(&self) -> Option<Id> {
        self.chunk.replicas.first().copied()
    }

    // ---- The master -----------------------------------------------------------------------------

    fn drop_silent(&mut self, io: &mut Io<Machine>) {
        let is_alive = |id: &Id| io.now_us() <= self.heard_us[id] + io.times().timeout_us;
        let alive: Vec<Id> = self.chunk.replicas.iter().copied().filter(is_alive).collect();
        // The last replicas are never removed, because no other server has all records.
        if !alive.is_empty() && alive.len() < self.chunk.replicas.len() {
            self.chunk = Chunk { version: self.chunk.version + 1, replicas: alive };
            let version = self.chunk.version;
            let primary = self.chunk.replicas[0];
            io.tell(
                "members",
                format!("n1 drops silent replicas: {primary} is the primary of version {version}"),
            );
            io.write((self.chunk.clone(), 0, Vec::new()));
        }
    }

    // ---- The primary ----------------------------------------------------------------------------

    /// Resets the replication state after the chunk's metadata has changed. The primary then copies
    /// its records to the other replicas under the new version.
    fn begin(&mut self, io: &mut Io<Machine>) {
        self.have.clear();
        self.owed.clear();
        if self.primary() == Some(self.me) {
            self.version = self.chunk.version;
            io.write((Chunk::default(), self.version, self.records.clone()));
            self.write_all(io);
        }
    }

    fn write_all(&mut self, io: &mut Io<Machine>) {
        if self.primary() == Some(self.me) {
            for other in self.chunk.replicas.iter().filter(|id| **id != self.me) {
                io.send(*other, Message::Write(self.version, self.records.clone(), self.settled));
            }
        }
    }

    fn on_asked(&mut self, from: Id, request: Request, io: &mut Io<Machine>) {
        if self.primary() != Some(self.me) {
            return;
        }
        if request.value.is_some() {
            self.records.push(Logged { term: self.version, request });
            io.write((Chunk::default(), self.version, self.records.clone()));
        }
        self.owed.push((self.records.len(), from, request));
        self.write_all(io);
    }

    /// On the primary, commits the records that all replicas have, and responds to the requests
    /// that were waiting for them.
    fn settle(&mut self, io: &mut Io<Machine>) {
        if self.primary() != Some(self.me) {
            return;
        }
        self.have.insert(self.me, self.records.len());
        let have = self.chunk.replicas.iter().map(|id| self.have.get(id).copied());
        let Some(settled) = have.min().flatten() else { return };
        self.settled = self.settled.max(settled);
        let (due, owed) = self.owed.iter().partition(|(length, ..)| *length <= settled);
        self.owed = owed;
        for (_, to, request) in due {
            // A primary without a lease may have been replaced, and would miss its successor's
            // writes.
            if request.value.is_none() && (io.now_us() < self.lease_us || io.makes(NO_LEASE)) {
                io.respond(request, self.respond(request, settled, io));
            } else if request.value.is_some() && to == self.me {
                self.wanted.remove(&request);
                io.respond(request, ClientResponse::Done);
            } else if request.value.is_some() {
                io.send(to, Message::Appended(request));
            }
        }
    }

    // ---- The client's library -------------------------------------------------------------------

    fn append(&mut self, request: Request, io: &mut Io<Machine>) {
        self.wanted.insert(request, io.now_us());
        self.ask_primary(request, io);
    }

    fn ask_primary(&mut self, request: Request, io: &mut Io<Machine>) {
        match self.primary() {
            Some(primary) if primary == self.me => self.on_asked(self.me, request, io),
            Some(primary) => io.send(primary, Message::Ask(request)),
            None => {}
        }
    }

    /// Computes the response to a read from the first `length` records. Of duplicate records, only
    /// the first counts.
    fn respond(&self, request: Request, length: usize, io: &Io<Machine>) -> ClientResponse {
        let mut known = BTreeSet::new();
        let is_new = |record: &Logged| known.insert(record.request) || io.makes(NO_FILTER);
        let records: Vec<Logged> = self.records[..length].iter().copied().filter(is_new).collect();
        respond_after(&records, request)
    }
}
