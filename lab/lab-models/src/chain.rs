//! Chain replication (van Renesse and Schneider, 2004), with a configuration manager.
//!
//! Writes enter at the head and are passed down the chain. The tail receives each write last, so
//! every server has what the tail has: the tail acknowledges writes and serves reads. A chain
//! cannot decide its own membership. Here the manager n1 does: it numbers the configurations, and
//! removes servers that time out. In practice the manager is a Raft cluster such as Tenure; here it
//! is one server, which can be crashed to see what depends on it.
//!
//! CRAQ (Terrace and Freedman, 2009) lets every server serve reads. A server with no write in
//! flight for the key responds at once. Otherwise it queries the tail for the number of committed
//! writes, and responds from that prefix of its log.
//!
//! Without a manager, each side of a partition assumes that the other has crashed, and forms its
//! own chain: [`NO_MANAGER`]. (In this model a removed server never rejoins. Real systems copy the
//! state to it, and add it as the new tail.)

use std::collections::BTreeMap;

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: no central manager decides the chain's membership, so each server removes unresponsive
/// servers from its own copy of the chain.
pub const NO_MANAGER: Mistake = Mistake { name: "no-manager", about: "each decides who is dead" };
/// Mistake: every server serves reads from its own log, which may contain writes that the tail does
/// not have yet.
pub const READ_ANYWHERE: Mistake = Mistake { name: "read-anywhere", about: "read at any server" };
/// Mistake in CRAQ: a server returns a write that is still in flight, without querying the tail.
pub const DIRTY: Mistake = Mistake { name: "dirty", about: "read what the tail may lack" };

const MANAGER: Id = Id(0);

/// A numbered configuration of the chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chain {
    number: u64,
    /// The servers of the chain, from head to tail.
    order: Vec<Id>,
}

/// A message of chain replication or CRAQ.
#[derive(Clone, Debug)]
pub enum Message {
    /// A server's heartbeat to the manager, with its send time.
    Report(u64),
    /// The configuration manager's response to a `Report` heartbeat: the current chain, and the
    /// heartbeat's send time, from which the receiver counts its lease.
    Chain(Chain, u64),
    /// An update for the sender's successor: the configuration number, and the whole log.
    Pass(u64, Vec<Logged>),
    /// An acknowledgement for the sender's predecessor: the configuration number, and the length of
    /// the tail's log.
    Settled(u64, usize),
    /// A client request, forwarded to the head if it is a write and to the tail if it is a read.
    Forward(Request),
    /// CRAQ's query for the length of the tail's log: the configuration number, and the read that
    /// needs it.
    Ask(u64, Request),
    /// The tail's response to `Ask`: the configuration number, the read, and the length of the
    /// tail's log.
    Has(u64, Request, usize),
}

/// A server of chain replication, or of CRAQ if `CRAQ` is true.
///
/// n1 is the manager, and persists the configuration. All other servers form the chain, and persist
/// their logs.
pub struct Link<const CRAQ: bool> {
    me: Id,
    chain: Chain,
    log: Vec<Logged>,
    settled: usize,
    /// The time until which the configuration manager will not remove this server from the chain
    /// (its lease).
    lease_us: u64,
    heard_us: BTreeMap<Id, u64>,
}

impl<const CRAQ: bool> Server for Link<CRAQ> {
    type Message = Message;
    type Disk = (Option<Chain>, Vec<Logged>);

    fn start((chain, log): Self::Disk, io: &mut Io<Link<CRAQ>>) -> Link<CRAQ> {
        let now_us = io.now_us();
        let first = Chain { number: 1, order: (1..io.servers()).map(Id).collect() };
        // A restarted server may have been removed, so it waits for the configuration, which only
        // the manager persists.
        let nobody = Chain { number: 0, order: Vec::new() };
        let chain = chain.unwrap_or(if now_us == 0 { first } else { nobody });
        let heard_us = (0..io.servers()).map(|at| (Id(at), now_us)).collect();
        let lease_us = if now_us == 0 { io.times().timeout_us } else { 0 };
        io.wait_us(io.times().heartbeat_us);
        Link { me: io.me(), chain, log, settled: 0, lease_us, heard_us }
    }

    fn on_timer(&mut self, io: &mut Io<Link<CRAQ>>) {
        if (self.me == MANAGER) != io.makes(NO_MANAGER) {
            self.drop_silent(io);
        }
        if io.makes(NO_MANAGER) {
            io.send_all(&Message::Report(io.now_us()));
        } else if self.me != MANAGER {
            io.send(MANAGER, Message::Report(io.now_us()));
        }
        self.pass(io);
        io.wait_us(io.times().heartbeat_us);
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Link<CRAQ>>) {
        match message {
            Message::Report(sent_us) => {
                self.heard_us.insert(from, io.now_us());
                if self.me == MANAGER && !io.makes(NO_MANAGER) {
                    io.send(from, Message::Chain(self.chain.clone(), sent_us));
                }
            }
            Message::Chain(chain, sent_us) if chain.number >= self.chain.number => {
                // A removed server gets no lease.
                if chain.order.contains(&self.me) {
                    self.lease_us = sent_us + io.times().timeout_us;
                }
                if chain != self.chain {
                    self.chain = chain;
                    self.pass(io);
                }
            }
            Message::Pass(number, log)
                if number == self.chain.number && self.before() == Some(from) =>
            {
                if log.len() > self.log.len() {
                    self.log = log;
                    io.write((None, self.log.clone()));
                }
                self.pass(io);
            }
            Message::Settled(number, length) if number == self.chain.number => {
                self.settle(length, io);
            }
            Message::Forward(request) => self.on_request(request, io),
            Message::Ask(number, request)
                if number == self.chain.number && io.now_us() < self.lease_us =>
            {
                io.send(from, Message::Has(number, request, self.log.len()));
            }
            Message::Has(number, request, length) if number == self.chain.number => {
                io.respond(
                    request,
                    respond_after(&self.log[..length.min(self.log.len())], request),
                );
            }
            Message::Chain(..)
            | Message::Pass(..)
            | Message::Settled(..)
            | Message::Ask(..)
            | Message::Has(..) => {}
        }
    }

    fn on_request(&mut self, request: Request, io: &mut Io<Link<CRAQ>>) {
        let head = self.chain.order.first().copied();
        let tail = self.chain.order.last().copied();
        let responsible = if request.value.is_some() { head } else { tail };
        let may_respond = io.now_us() < self.lease_us || io.makes(NO_MANAGER);
        if request.value.is_none() && io.makes(READ_ANYWHERE) && self.me != MANAGER {
            io.respond(request, respond_after(&self.log, request));
        } else if CRAQ && request.value.is_none() && self.place().is_some() && may_respond {
            self.read(request, io);
        } else if responsible != Some(self.me) {
            match responsible {
                Some(other) => io.send(other, Message::Forward(request)),
                None => io.respond(request, ClientResponse::Refused),
            }
        } else if request.value.is_some() {
            self.log.push(Logged { term: self.chain.number, request });
            io.write((None, self.log.clone()));
            self.pass(io);
        } else if may_respond {
            io.respond(request, respond_after(&self.log, request));
        } else {
            io.respond(request, ClientResponse::Refused);
        }
    }

    fn view(&self) -> View {
        let order = &self.chain.order;
        let is_head = order.first() == Some(&self.me);
        let is_tail = order.last() == Some(&self.me);
        let does = match (is_head, is_tail) {
            _ if self.me == MANAGER => "manager",
            (true, true) => "alone",
            (true, false) => "head",
            (false, true) => "tail",
            _ if order.contains(&self.me) => "middle",
            _ => "out",
        };
        let part = if is_head { Part::Leads } else { Part::Follows };
        let term = self.chain.number;
        View {
            part,
            does,
            term,
            epoch: term,
            log: entries(&self.log),
            settled: self.settled,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Report(_) => MessageLabel::new("Heartbeat", 0, "I live"),
            Message::Chain(chain, _) => {
                let order: Vec<String> = chain.order.iter().map(ToString::to_string).collect();
                MessageLabel::new(
                    "Heartbeat yes",
                    chain.number,
                    format!("the chain is {}", order.join(" → ")),
                )
            }
            Message::Pass(number, log) => {
                MessageLabel::new("Pass", *number, format!("{} writes", log.len()))
            }
            Message::Settled(number, length) => {
                MessageLabel::new("Pass yes", *number, format!("the tail has {length}"))
            }
            Message::Forward(request) => MessageLabel::new("Forward", 0, request.to_string()),
            Message::Ask(number, request) => {
                MessageLabel::new("Ask", *number, format!("how much do you have? For “{request}”"))
            }
            Message::Has(number, _, length) => {
                MessageLabel::new("Ask yes", *number, format!("{length} writes"))
            }
        }
    }
}

impl<const CRAQ: bool> Link<CRAQ> {
    fn place(&self) -> Option<usize> {
        self.chain.order.iter().position(|id| *id == self.me)
    }

    /// Returns this server's predecessor in the chain.
    fn before(&self) -> Option<Id> {
        self.chain.order.get(self.place()?.checked_sub(1)?).copied()
    }

    /// Returns this server's successor in the chain.
    fn after(&self) -> Option<Id> {
        self.chain.order.get(self.place()? + 1).copied()
    }

    /// Serves a read as in CRAQ: locally, unless a write of the key is in flight, in which case the
    /// tail is queried first.
    fn read(&self, request: Request, io: &mut Io<Link<CRAQ>>) {
        let is_dirty =
            self.log.iter().skip(self.settled).any(|logged| logged.request.key == request.key);
        match self.chain.order.last() {
            Some(&tail) if is_dirty && tail != self.me && !io.makes(DIRTY) => {
                io.send(tail, Message::Ask(self.chain.number, request));
            }
            _ => io.respond(request, respond_after(&self.log, request)),
        }
    }

    fn drop_silent(&mut self, io: &mut Io<Link<CRAQ>>) {
        let me = self.me;
        let now_us = io.now_us();
        let timeout_us = io.times().timeout_us;
        let heard_us = &self.heard_us;
        let is_alive = |id: &Id| *id == me || now_us <= heard_us[id] + timeout_us;
        let alive: Vec<Id> = self.chain.order.iter().copied().filter(is_alive).collect();
        // The chain never becomes empty: its last servers have the most recent data, so they are
        // awaited.
        if alive.is_empty() || alive.len() == self.chain.order.len() {
            return;
        }
        let names: Vec<String> = alive.iter().map(ToString::to_string).collect();
        io.tell(
            "members",
            format!("{me} drops silent servers: the chain is {}", names.join(" → ")),
        );
        self.chain.order = alive;
        // Only the manager can assign configuration numbers.
        if me == MANAGER {
            self.chain.number += 1;
            io.write((Some(self.chain.clone()), Vec::new()));
        }
    }

    /// Sends the whole log to the successor. The tail instead commits its log, and acknowledges it
    /// up the chain.
    fn pass(&mut self, io: &mut Io<Link<CRAQ>>) {
        let number = self.chain.number;
        match (self.place(), self.after()) {
            (Some(_), Some(next)) => io.send(next, Message::Pass(number, self.log.clone())),
            (Some(_), None) => self.settle(self.log.len(), io),
            (None, _) => {}
        }
    }

    fn settle(&mut self, length: usize, io: &mut Io<Link<CRAQ>>) {
        if self.after().is_none() {
            let length = length.min(self.log.len());
            for Logged { request, .. } in &self.log[self.settled.min(length)..length] {
                io.respond(*request, ClientResponse::Done);
            }
        }
        self.settled = self.settled.max(length);
        if let Some(before) = self.before() {
            io.send(before, Message::Settled(self.chain.number, length));
        }
    }
}
