//! Frangipani (Thekkath, Mann and Lee, 1997): file servers that share one disk, and cache the files
//! that they have locked.
//!
//! n1 is the shared disk and the lock service. The other servers execute client requests in their
//! caches. A server needs the lock to read or write. It keeps the lock until another server
//! requests it, and writes back its changes when it releases the lock. (Here one lock protects all
//! files; Frangipani has many.)
//!
//! An acknowledged write must survive the crash of its server. So each server has a write-ahead log
//! on the shared disk, and acknowledges a change only when it is logged. All locks depend on a
//! lease. When a server's lease expires, n1 replays that server's log, and only then grants the
//! lock to another server. Changes have version numbers, so that the replay skips those that were
//! already written back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Entry, Part, View};

/// Mistake: a server releases the lock without writing back the changes in its cache.
pub const NO_WRITE_BACK: Mistake =
    Mistake { name: "no-write-back", about: "give up a lock, not the changes" };
/// Mistake: the lock of a crashed server is granted to another without replaying the crashed
/// server's log.
pub const NO_RECOVERY: Mistake =
    Mistake { name: "no-recovery", about: "ignore the log of the dead" };
/// Mistake: recovery replays every change in a log, even changes that other servers have since
/// overwritten.
pub const REPLAY_ALL: Mistake = Mistake { name: "replay-all", about: "replay old changes, too" };
/// Mistake: a server keeps using its lock and its cache after its lease has expired.
pub const NO_LEASE: Mistake =
    Mistake { name: "no-lease", about: "trust the cache without a lease" };

const DISK: Id = Id(0);

/// The contents of all files, with a version that counts the changes.
#[derive(Clone, Default, Debug)]
pub struct Files {
    version: u64,
    values: BTreeMap<char, u32>,
}

/// One write to a file: the resulting version, the key and the value.
type Change = (u64, char, u32);

/// A message between a file server and the shared disk.
///
/// Except in `Revoke`, the first field is the file server's session. A file server starts a new
/// session when it restarts or loses its lease.
#[derive(Clone, Debug)]
pub enum Message {
    /// A file server's lease renewal: the session, the send time, and whether the server requests
    /// the lock.
    Renew(u64, u64, bool),
    /// The response to `Renew`: the session, and the request's send time, from which the lease is
    /// counted.
    Renewed(u64, u64),
    /// A grant of the lock: the receiver's session id, the sequence number of this grant, and the
    /// current contents of all files.
    Grant(u64, u64, Files),
    /// A request to release the lock that was granted with this sequence number, because another
    /// server is waiting.
    Revoke(u64),
    /// A release of the lock: the session, the sequence number of the grant, and the files to write
    /// back.
    Release(u64, u64, Option<Files>),
    /// A request to append a change to the sender's log on the shared disk.
    Log(u64, Change),
    /// The response to `Log`: the session, and the version of the logged change.
    Logged(u64, u64),
}

/// The persistent state of the shared disk: the files, the servers' logs, and the lock.
#[derive(Clone, Default, Debug)]
pub struct Shared {
    files: Files,
    /// The current session and the write-ahead log of each file server.
    logs: BTreeMap<Id, (u64, Vec<Change>)>,
    /// The server that holds the lock.
    holder: Option<Id>,
    /// The number of times that the lock has been granted, which is also the sequence number of the
    /// latest grant.
    grants: u64,
}

/// A server of this protocol: the shared disk or a file server.
pub enum Machine {
    /// The shared disk, n1.
    Disk(Disk),
    /// A file server: any server other than n1.
    Cache(Cache),
}

/// The state of the shared disk, which is also the lock service.
#[derive(Default)]
pub struct Disk {
    shared: Shared,
    /// The expiry time of each file server's lease.
    until_us: BTreeMap<Id, u64>,
    waiting: BTreeSet<Id>,
}

/// The state of a file server: its lease, its lock and its cached files.
#[derive(Default)]
pub struct Cache {
    session: u64,
    lease_us: u64,
    /// The sequence number with which the lock was granted to this server, or `None` if the server
    /// does not hold the lock.
    lock: Option<u64>,
    /// The sequence number of the latest lock grant that this server has released.
    released: u64,
    is_revoked: bool,
    files: Files,
    /// The version of the cached files when the lock was last granted or released. Changes with
    /// higher versions are not yet written back to the shared disk.
    clean: u64,
    /// The queued client requests. The first may be a write that is being logged.
    waiting: VecDeque<Request>,
    change: Option<Change>,
}

impl Server for Machine {
    type Message = Message;
    type Disk = Shared;

    fn start(shared: Shared, io: &mut Io<Machine>) -> Machine {
        if io.me() == DISK {
            // The file servers may have renewed their leases just before the crash.
            let until_us = io.now_us() + io.times().timeout_us;
            let until_us = shared.logs.keys().map(|id| (*id, until_us)).collect();
            io.wait_us(io.times().heartbeat_us);
            Machine::Disk(Disk { shared, until_us, waiting: BTreeSet::new() })
        } else {
            let mut cache = Cache { session: io.now_us(), ..Cache::default() };
            cache.renew(io);
            Machine::Cache(cache)
        }
    }

    fn on_timer(&mut self, io: &mut Io<Machine>) {
        match self {
            Machine::Disk(disk) => disk.end_leases(io),
            Machine::Cache(cache) => {
                cache.look(io);
                cache.renew(io);
            }
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Machine>) {
        match self {
            Machine::Disk(disk) => disk.on_message(from, message, io),
            Machine::Cache(cache) => {
                cache.look(io);
                cache.on_message(message, io);
            }
        }
    }

    fn on_request(&mut self, request: Request, io: &mut Io<Machine>) {
        match self {
            Machine::Disk(_) => io.respond(request, ClientResponse::Refused),
            Machine::Cache(cache) => {
                cache.look(io);
                cache.waiting.push_back(request);
                cache.work(io);
            }
        }
    }

    fn view(&self) -> View {
        let (part, does, files, clean) = match self {
            Machine::Disk(disk) => {
                (Part::Follows, "shared disk", &disk.shared.files, disk.shared.files.version)
            }
            Machine::Cache(cache) => {
                let (part, does) = if cache.lock.is_some() {
                    (Part::Leads, "has the lock")
                } else {
                    (Part::Follows, "waits")
                };
                (part, does, &cache.files, cache.clean)
            }
        };
        let entry = |(key, value): (&char, &u32)| Entry { term: 1, text: format!("{key}={value}") };
        let log: Vec<Entry> = files.values.iter().map(entry).collect();
        let settled = if files.version <= clean { log.len() } else { 0 };
        View {
            part,
            does,
            term: 1 + u64::from(part == Part::Leads),
            log,
            settled,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Renew(_, _, false) => MessageLabel::new("Heartbeat", 1, "I live"),
            Message::Renew(_, _, true) => MessageLabel::new("Lock", 1, "I want the lock"),
            Message::Renewed(..) => MessageLabel::new("Heartbeat yes", 1, "your lease goes on"),
            Message::Grant(_, _, files) => MessageLabel::new(
                "Lock yes",
                2,
                format!("you have it, and {} files", files.values.len()),
            ),
            Message::Revoke(_) => MessageLabel::new("Revoke", 2, "another one wants the lock"),
            Message::Release(_, _, None) => MessageLabel::new("Revoke yes", 1, "here it is"),
            Message::Release(_, _, Some(_)) => {
                MessageLabel::new("Revoke yes", 1, "here it is, and all my changes")
            }
            Message::Log(_, (_, key, value)) => {
                MessageLabel::new("Write", 2, format!("to my log: {key}={value}"))
            }
            Message::Logged(..) => MessageLabel::new("Write yes", 2, "it is in your log"),
        }
    }
}

impl Disk {
    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Machine>) {
        let known = self.shared.logs.get(&from).map(|(session, _)| *session);
        match message {
            Message::Renew(session, sent_us, wants) if Some(session) >= known => {
                if Some(session) > known {
                    self.end_session(from, io);
                    self.shared.logs.insert(from, (session, Vec::new()));
                    io.write(self.shared.clone());
                }
                self.until_us.insert(from, io.now_us() + io.times().timeout_us);
                io.send(from, Message::Renewed(session, sent_us));
                if wants {
                    self.waiting.insert(from);
                    self.grant(io);
                }
            }
            Message::Log(session, change) if Some(session) == known => {
                let log = self.shared.logs.entry(from).or_default();
                if log.1.last().is_none_or(|(version, ..)| *version < change.0) {
                    log.1.push(change);
                    io.write(self.shared.clone());
                }
                io.send(from, Message::Logged(session, change.0));
            }
            Message::Release(session, number, files)
                if (Some(session), Some(from), number)
                    == (known, self.shared.holder, self.shared.grants) =>
            {
                if let Some(files) = files.filter(|files| files.version > self.shared.files.version)
                {
                    self.shared.files = files;
                }
                self.shared.holder = None;
                io.write(self.shared.clone());
                self.grant(io);
            }
            _ => {}
        }
    }

    /// Grants the lock to the waiting server with the lowest id, or sends `Revoke` if another
    /// server holds the lock.
    fn grant(&mut self, io: &mut Io<Machine>) {
        let Some(&next) = self.waiting.first() else { return };
        match self.shared.holder {
            Some(holder) if holder != next => {
                io.send(holder, Message::Revoke(self.shared.grants));
                return;
            }
            // The waiting server is already the holder, so the grant was lost and is sent again.
            Some(_) => {}
            None => {
                self.shared.holder = Some(next);
                self.shared.grants += 1;
                io.write(self.shared.clone());
            }
        }
        self.waiting.remove(&next);
        let session = self.shared.logs.get(&next).map_or(0, |(session, _)| *session);
        io.send(next, Message::Grant(session, self.shared.grants, self.shared.files.clone()));
        // Other waiting servers are considered at the next renewal or timer.
    }

    fn end_leases(&mut self, io: &mut Io<Machine>) {
        let now_us = io.now_us();
        let over: Vec<Id> = self
            .until_us
            .iter()
            .filter(|(_, until_us)| **until_us <= now_us)
            .map(|(id, _)| *id)
            .collect();
        for id in over {
            self.end_session(id, io);
            // Invalidate the session, so that its messages that are still in flight are ignored.
            if let Some((session, _)) = self.shared.logs.get_mut(&id) {
                *session += 1;
            }
            io.write(self.shared.clone());
        }
        self.grant(io);
        io.wait_us(io.times().heartbeat_us);
    }

    /// Recovers from a file server's restart or lease expiry: replays its log, which contains every
    /// write that it has acknowledged, and frees its lock.
    fn end_session(&mut self, id: Id, io: &mut Io<Machine>) {
        self.until_us.remove(&id);
        self.waiting.remove(&id);
        let log =
            self.shared.logs.get_mut(&id).map(|(_, log)| std::mem::take(log)).unwrap_or_default();
        let files = &mut self.shared.files;
        let before = files.version;
        if !io.makes(NO_RECOVERY) {
            for (version, key, value) in log {
                if version > files.version || io.makes(REPLAY_ALL) {
                    files.values.insert(key, value);
                    files.version = files.version.max(version);
                }
            }
        }
        if files.version > before {
            io.tell(
                "log",
                format!("n1 plays back the log of {id}: {} changes", files.version - before),
            );
        }
        if self.shared.holder == Some(id) {
            io.tell("leader", format!("n1 takes the lock from {id}, whose lease is over"));
            self.shared.holder = None;
        }
    }
}

impl Cache {
    /// Drops the lock and the cache, and starts a new session, if the lease has expired: the cache
    /// may then be stale.
    fn look(&mut self, io: &mut Io<Machine>) {
        let now_us = io.now_us();
        if now_us >= self.lease_us && self.lease_us > 0 && !io.makes(NO_LEASE) {
            io.tell("log", format!("{} has no lease any more, and drops its cache", io.me()));
            // The outcome of a change that is being logged is unknown, so its client gets no
            // response.
            if self.change.is_some() {
                self.waiting.pop_front();
            }
            let waiting = std::mem::take(&mut self.waiting);
            *self = Cache { session: now_us, released: self.released, waiting, ..Cache::default() };
        }
    }

    /// Sends a lease renewal, which also requests the lock if it is needed, and resends any change
    /// that is not yet logged.
    fn renew(&mut self, io: &mut Io<Machine>) {
        let now_us = io.now_us();
        let wants = self.lock.is_none() && !self.waiting.is_empty();
        // The shared disk may have ended this session although no lease for it ever arrived.
        if self.lease_us == 0 && now_us >= self.session + io.times().timeout_us {
            self.session = now_us;
        }
        io.send(DISK, Message::Renew(self.session, now_us, wants));
        if let Some(change) = self.change {
            io.send(DISK, Message::Log(self.session, change));
        }
        self.wait(io);
    }

    fn wait(&self, io: &mut Io<Machine>) {
        let left_us = self.lease_us.saturating_sub(io.now_us());
        let heartbeat_us = io.times().heartbeat_us;
        io.wait_us(if left_us > 0 { heartbeat_us.min(left_us) } else { heartbeat_us });
    }

    fn on_message(&mut self, message: Message, io: &mut Io<Machine>) {
        match message {
            Message::Renewed(session, sent_us) if session == self.session => {
                self.lease_us = self.lease_us.max(sent_us + io.times().timeout_us);
                self.wait(io);
                self.work(io);
            }
            // A grant is ignored if the server has no lease, or has already released that grant.
            Message::Grant(session, number, files)
                if session == self.session
                    && number > self.released
                    && self.lock.is_none()
                    && self.lease_us > 0 =>
            {
                (self.lock, self.clean, self.files) = (Some(number), files.version, files);
                self.work(io);
            }
            Message::Revoke(number) if self.lock.is_none_or(|lock| lock == number) => {
                self.is_revoked = true;
                if self.change.is_none() {
                    self.release(number, io);
                }
            }
            Message::Logged(session, version) if session == self.session => {
                let is_it = |change: &mut Change| change.0 == version;
                if let Some((version, key, value)) = self.change.take_if(is_it) {
                    self.files.version = version;
                    self.files.values.insert(key, value);
                    if let Some(request) = self.waiting.pop_front() {
                        io.respond(request, ClientResponse::Done);
                    }
                    self.work(io);
                }
            }
            _ => {}
        }
    }

    fn release(&mut self, number: u64, io: &mut Io<Machine>) {
        (self.lock, self.is_revoked) = (None, false);
        self.released = self.released.max(number);
        let files = (!io.makes(NO_WRITE_BACK)).then(|| self.files.clone());
        self.clean = self.files.version;
        io.send(DISK, Message::Release(self.session, number, files));
    }

    /// Executes queued requests until one has to wait for the lock, or for its change to be logged
    /// on the shared disk. Between requests, releases the lock if it has been revoked.
    fn work(&mut self, io: &mut Io<Machine>) {
        while self.change.is_none() {
            if self.is_revoked
                && let Some(number) = self.lock
            {
                self.release(number, io);
            }
            let Some(&request) = self.waiting.front() else { return };
            if self.lock.is_none() {
                return io.send(DISK, Message::Renew(self.session, io.now_us(), true));
            }
            if let Some(value) = request.value {
                let change = (self.files.version + 1, request.key, value);
                self.change = Some(change);
                io.send(DISK, Message::Log(self.session, change));
            } else {
                self.waiting.pop_front();
                io.respond(
                    request,
                    ClientResponse::Value(self.files.values.get(&request.key).copied()),
                );
            }
        }
    }
}
