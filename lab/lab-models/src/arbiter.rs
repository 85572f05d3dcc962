//! Primary-backup replication with a single arbiter that chooses the primary. Older systems work
//! this way: the single master of GFS grants leases to primaries, and the view service of MIT's
//! course numbers views.
//!
//! The arbiter is n1, and the two replicas send it heartbeats. A view has a number, a primary and
//! optionally a backup. Each response of the arbiter renews the primary's lease, and the primary
//! serves clients only while it has the lease. When the primary has been silent for longer than the
//! lease, the arbiter promotes the backup.
//!
//! This is safe: one machine decides, so a partition never results in two primaries. But the
//! arbiter is a single point of failure. When it crashes, the lease expires, and two healthy
//! replicas with all the data serve no client. Without an arbiter, each replica can only guess
//! whether the other has crashed: [`NO_ARBITER`].

use std::collections::BTreeMap;

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: a replica that receives nothing from the other replica for a timeout makes itself
/// primary, without the arbiter.
pub const NO_ARBITER: Mistake =
    Mistake { name: "no-arbiter", about: "replicas decide by themselves" };
/// Mistake: the primary acknowledges a write before the backup has it.
pub const HASTY: Mistake = Mistake { name: "hasty", about: "answer before the backup knows" };

const ARBITER: Id = Id(0);
const REPLICAS: [Id; 2] = [Id(1), Id(2)];

/// A view: its number, its primary, and its backup if there is one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Roles {
    number: u64,
    primary: Id,
    backup: Option<Id>,
}

const FIRST: Roles = Roles { number: 1, primary: REPLICAS[0], backup: Some(REPLICAS[1]) };

/// A message between the arbiter and the replicas.
#[derive(Clone, Debug)]
pub enum Message {
    /// A replica's heartbeat to the arbiter. The fields are the send time, and the latest view in
    /// which the sender was primary and knew that its backup was up to date.
    Report(u64, u64),
    /// The arbiter's response to `Report`: the current view, and the report's send time, from which
    /// the lease is counted.
    Roles(Roles, u64),
    /// The primary's update to the backup: the view number, and the whole log.
    Copy(u64, Vec<Logged>),
    /// The backup's response to `Copy`: the view number, and the length of its log.
    Copied(u64, usize),
}

/// The persistent state of a server: the current view on the arbiter, and the log on a replica.
#[derive(Clone, Default, Debug)]
pub struct Disk {
    roles: Option<Roles>,
    log: Vec<Logged>,
}

/// A server of this protocol: the arbiter or a replica.
pub enum Machine {
    /// The arbiter, n1.
    Arbiter(Arbiter),
    /// One of the two replicas, n2 and n3.
    Replica(Replica),
}

/// The state of the arbiter, which chooses the primary and the backup.
pub struct Arbiter {
    roles: Roles,
    heard_us: BTreeMap<Id, u64>,
    /// The latest view whose backup has all data, as reported by the primary.
    safe_view: u64,
}

/// The state of a replica, which serves clients while it is the primary.
pub struct Replica {
    me: Id,
    roles: Roles,
    log: Vec<Logged>,
    /// The number of log entries that this replica has acknowledged to clients.
    settled: usize,
    /// The time at which this replica's lease as primary expires.
    lease_us: u64,
    /// The time of the last message from the other replica.
    heard_us: u64,
    safe_view: u64,
    /// Whether this replica was serving as primary at its last heartbeat.
    is_serving: bool,
}

impl Server for Machine {
    type Message = Message;
    type Disk = Disk;

    fn start(disk: Disk, io: &mut Io<Machine>) -> Machine {
        io.wait_us(io.times().heartbeat_us);
        let me = io.me();
        let now_us = io.now_us();
        let roles = disk.roles.unwrap_or(FIRST);
        if me == ARBITER {
            // Both replicas get a full timeout in which to report.
            let heard_us = REPLICAS.into_iter().map(|id| (id, now_us)).collect();
            return Machine::Arbiter(Arbiter { roles, heard_us, safe_view: 0 });
        }
        // A restarted replica has no lease, and learns the current view from the arbiter.
        let lease_us = if now_us == 0 { io.times().timeout_us } else { 0 };
        let roles =
            if now_us == 0 { roles } else { Roles { number: 0, primary: ARBITER, backup: None } };
        let log = disk.log;
        let heard_us = now_us;
        Machine::Replica(Replica {
            me,
            roles,
            log,
            settled: 0,
            lease_us,
            heard_us,
            safe_view: 0,
            is_serving: false,
        })
    }

    fn on_timer(&mut self, io: &mut Io<Machine>) {
        match self {
            Machine::Arbiter(arbiter) if !io.makes(NO_ARBITER) => arbiter.choose(io),
            Machine::Arbiter(_) => {}
            Machine::Replica(replica) => replica.report(io),
        }
        io.wait_us(io.times().heartbeat_us);
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Machine>) {
        match (self, message) {
            (Machine::Arbiter(arbiter), Message::Report(sent_us, safe_view)) => {
                arbiter.heard_us.insert(from, io.now_us());
                if from == arbiter.roles.primary {
                    arbiter.safe_view = safe_view;
                }
                io.send(from, Message::Roles(arbiter.roles, sent_us));
            }
            (Machine::Replica(replica), message) => replica.on_message(from, message, io),
            (Machine::Arbiter(_), _) => {}
        }
    }

    fn on_request(&mut self, request: Request, io: &mut Io<Machine>) {
        match self {
            Machine::Arbiter(_) => io.respond(request, ClientResponse::Refused),
            Machine::Replica(replica) => replica.on_request(request, io),
        }
    }

    fn view(&self) -> View {
        match self {
            Machine::Arbiter(Arbiter { roles, .. }) => {
                View { does: "arbiter", term: roles.number, ..View::default() }
            }
            Machine::Replica(replica) => replica.view(),
        }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Report(_, view) => MessageLabel::new("Heartbeat", *view, "I live"),
            Message::Roles(roles, _) => MessageLabel::new(
                "Heartbeat yes",
                roles.number,
                format!("{} is the primary", roles.primary),
            ),
            Message::Copy(view, log) => {
                MessageLabel::new("Copy", *view, format!("all that I have: {} entries", log.len()))
            }
            Message::Copied(view, length) => {
                MessageLabel::new("Copy yes", *view, format!("I have {length}"))
            }
        }
    }
}

impl Arbiter {
    /// Starts a new view if the primary or the backup has timed out, or if a replica is available
    /// to fill the vacant role of backup.
    fn choose(&mut self, io: &mut Io<Machine>) {
        let is_alive = |id: &Id| io.now_us() <= self.heard_us[id] + io.times().timeout_us;
        let Roles { number, primary, backup } = self.roles;
        let chosen = match backup {
            // A backup that has not caught up in this view may lack writes, so it is not promoted,
            // and the service waits for the primary.
            Some(backup) if !is_alive(&primary) && self.safe_view == number => (backup, None),
            Some(backup) if is_alive(&primary) && !is_alive(&backup) => (primary, None),
            None => (
                primary,
                REPLICAS
                    .into_iter()
                    .find(|id| *id != primary && is_alive(id) && is_alive(&primary)),
            ),
            Some(_) => return,
        };
        if chosen != (primary, backup) {
            self.roles = Roles { number: number + 1, primary: chosen.0, backup: chosen.1 };
            let backup =
                chosen.1.map_or("alone".to_owned(), |backup| format!("with {backup} as backup"));
            io.tell("leader", format!("the arbiter makes {} the primary, {backup}", chosen.0));
            io.write(Disk { roles: Some(self.roles), ..Disk::default() });
        }
    }
}

impl Replica {
    fn report(&mut self, io: &mut Io<Machine>) {
        let now_us = io.now_us();
        io.send(ARBITER, Message::Report(now_us, self.safe_view));
        if io.makes(NO_ARBITER)
            && self.roles.backup.is_some()
            && now_us > self.heard_us + io.times().timeout_us
        {
            io.tell(
                "leader",
                format!("{} no longer hears the other one, and goes on alone", self.me),
            );
            self.take(Roles { primary: self.me, backup: None, ..self.roles }, io);
        }
        self.copy(io);
        let was_serving = self.is_serving;
        self.is_serving = self.serves(io);
        if was_serving && !self.is_serving {
            io.tell(
                "leader",
                format!("{} no longer serves: the arbiter does not answer it", self.me),
            );
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Machine>) {
        match message {
            Message::Roles(roles, sent_us)
                if !io.makes(NO_ARBITER) && roles.number >= self.roles.number =>
            {
                self.lease_us = sent_us + io.times().timeout_us;
                if roles != self.roles {
                    self.take(roles, io);
                }
            }
            // A restarted replica (view 0) cannot yet tell whether the sender is a deposed primary,
            // so it ignores the copy.
            Message::Copy(view, log)
                if (1..=view).contains(&self.roles.number) && self.roles.primary != self.me =>
            {
                self.heard_us = io.now_us();
                if log != self.log {
                    self.log = log;
                    io.write(Disk { roles: None, log: self.log.clone() });
                }
                io.send(from, Message::Copied(view, self.log.len()));
            }
            Message::Copied(view, length)
                if view == self.roles.number && self.roles.backup == Some(from) =>
            {
                self.heard_us = io.now_us();
                self.safe_view = view;
                self.settle(length, io);
            }
            _ => {}
        }
    }

    /// Switches to the view `roles`. If that makes this replica a primary without a backup, it
    /// immediately acknowledges all writes in its log to their clients.
    fn take(&mut self, roles: Roles, io: &mut Io<Machine>) {
        self.roles = roles;
        if roles.primary == self.me && roles.backup.is_none() {
            self.safe_view = roles.number;
            self.settle(self.log.len(), io);
        }
    }

    fn serves(&self, io: &Io<Machine>) -> bool {
        let has_lease = io.now_us() < self.lease_us || io.makes(NO_ARBITER);
        self.roles.primary == self.me && self.safe_view == self.roles.number && has_lease
    }

    fn view(&self) -> View {
        let (part, does) = match (self.roles.primary == self.me, self.is_serving) {
            (true, true) => (Part::Leads, "primary"),
            (true, false) => (Part::Tries, "not allowed"),
            _ => {
                (Part::Follows, if self.roles.backup == Some(self.me) { "backup" } else { "spare" })
            }
        };
        let term = self.roles.number;
        let log = entries(&self.log);
        View { part, does, term, epoch: term, log, settled: self.settled, ..View::default() }
    }

    fn on_request(&mut self, request: Request, io: &mut Io<Machine>) {
        if !self.serves(io) {
            io.respond(request, ClientResponse::Refused);
        } else if request.value.is_none() {
            // While the lease lasts, no other primary can have accepted a write.
            io.respond(request, respond_after(&self.log[..self.settled], request));
        } else {
            self.log.push(Logged { term: self.roles.number, request });
            io.write(Disk { roles: None, log: self.log.clone() });
            if self.roles.backup.is_none() || io.makes(HASTY) {
                self.settle(self.log.len(), io);
            }
            self.copy(io);
        }
    }

    /// Sends the whole log to the backup, if this replica is the primary. A real system would send
    /// only the new entries; this keeps the model short.
    fn copy(&mut self, io: &mut Io<Machine>) {
        if self.roles.primary == self.me
            && let Some(backup) = self.roles.backup
        {
            io.send(backup, Message::Copy(self.roles.number, self.log.clone()));
        }
    }

    fn settle(&mut self, length: usize, io: &mut Io<Machine>) {
        // This also responds to requests that an earlier primary received. In a real system their
        // clients would retry.
        for at in self.settled..length {
            io.respond(self.log[at].request, ClientResponse::Done);
        }
        self.settled = self.settled.max(length);
    }
}
