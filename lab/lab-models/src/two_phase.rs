//! Two-phase commit (Gray, 1978): a transaction on several servers happens on all of them or on
//! none.
//!
//! n1 coordinates. It asks all others to prepare. One that says yes has the transaction on disk,
//! keeps it locked, and can no longer decide alone. When all have said yes, the coordinator writes
//! down that the transaction commits, and tells them.
//!
//! The price: between yes and the decision, everybody depends on the coordinator. If it dies then,
//! the others wait until it is back, with their locks. A server that times out and aborts breaks
//! the promise: [`IMPATIENT`]. The way out is a coordinator that does not die, because it is a
//! group that runs Raft.

use std::collections::{BTreeMap, BTreeSet};

use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::view::{Entry, Part, View};

/// A server that has said yes aborts when it hears nothing for a while.
pub const IMPATIENT: Mistake = Mistake { name: "impatient", about: "give up after saying yes" };
/// The coordinator tells its decision before it has written it down.
pub const UNWRITTEN: Mistake =
    Mistake { name: "unwritten", about: "decide without writing it down" };

const COORDINATOR: Id = Id(0);

/// How far a transaction is on a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// It can be done, and waits for the decision.
    Prepared,
    /// It is done.
    Committed,
    /// It is not done, and never will be.
    Aborted,
}

/// What servers say to each other. A transaction is named by its request.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// “Can you do this?”
    Prepare(Request),
    /// “Yes, and I will if you say so”, or “no”.
    Vote(Request, bool),
    /// “We do it”, or “we do not”.
    Decide(Request, bool),
    /// “What has become of it?”
    Ask(Request),
}

/// A server: its transactions in the order in which it heard of them, all of which are on its disk.
pub struct Participant {
    me: Id,
    transactions: Vec<(Request, Phase)>,
    /// The coordinator: those that have said yes.
    votes: BTreeMap<Request, BTreeSet<Id>>,
}

impl Server for Participant {
    type Message = Message;
    type Disk = Vec<(Request, Phase)>;

    fn start(transactions: Self::Disk, io: &mut Io<Participant>) -> Participant {
        io.wait_us(io.times().timeout_us);
        Participant { me: io.me(), transactions, votes: BTreeMap::new() }
    }

    /// Something may have waited for too long.
    fn on_timer(&mut self, io: &mut Io<Participant>) {
        io.wait_us(io.times().timeout_us);
        let waiting = self.transactions.iter().filter(|(_, phase)| *phase == Phase::Prepared);
        for request in waiting.map(|(request, _)| *request).collect::<Vec<_>>() {
            if self.me == COORDINATOR || io.makes(IMPATIENT) {
                io.tell("log", format!("{} has waited too long, and aborts {request}", self.me));
                self.decide(request, false, io);
            } else {
                io.tell("log", format!("{} must not decide alone on {request}, and asks", self.me));
                io.send(COORDINATOR, Message::Ask(request));
            }
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Participant>) {
        match message {
            Message::Prepare(request) => {
                // What another transaction has locked cannot be promised.
                let is_locked = |(other, phase): &(Request, Phase)| {
                    *phase == Phase::Prepared && other.key == request.key
                };
                let can = !self.transactions.iter().any(is_locked);
                if can {
                    self.set(request, Phase::Prepared, io);
                }
                io.send(from, Message::Vote(request, can));
            }
            Message::Vote(request, can) if self.phase_of(request) == Some(Phase::Prepared) => {
                let votes = self.votes.entry(request).or_default();
                votes.insert(from);
                if !can {
                    self.decide(request, false, io);
                } else if votes.len() + 1 == io.servers() {
                    self.decide(request, true, io);
                }
            }
            Message::Decide(request, commits)
                if self.phase_of(request) == Some(Phase::Prepared) =>
            {
                self.set(request, if commits { Phase::Committed } else { Phase::Aborted }, io);
            }
            // What the coordinator does not know, it has not decided: nobody can have committed it.
            Message::Ask(request) => match self.phase_of(request) {
                Some(Phase::Prepared) => {}
                phase => io.send(from, Message::Decide(request, phase == Some(Phase::Committed))),
            },
            Message::Vote(..) | Message::Decide(..) => {}
        }
    }

    /// A write is a transaction on all servers. A read is answered by each from what it has
    /// committed, unless a lock forbids it.
    fn on_request(&mut self, request: Request, io: &mut Io<Participant>) {
        let same_key = self.transactions.iter().rev().filter(|(other, _)| other.key == request.key);
        let is_locked = same_key.clone().any(|(_, phase)| *phase == Phase::Prepared);
        if is_locked || (request.value.is_some() && self.me != COORDINATOR) {
            io.respond(request, ClientResponse::Refused);
        } else if request.value.is_none() {
            let latest = same_key.into_iter().find(|(_, phase)| *phase == Phase::Committed);
            io.respond(request, ClientResponse::Value(latest.and_then(|(write, _)| write.value)));
        } else {
            self.set(request, Phase::Prepared, io);
            io.send_all(&Message::Prepare(request));
        }
    }

    fn view(&self) -> View {
        let waits = self.transactions.iter().any(|(_, phase)| *phase == Phase::Prepared);
        let (part, does) = match (self.me, waits) {
            (COORDINATOR, false) => (Part::Leads, "coordinates"),
            (COORDINATOR, true) => (Part::Leads, "collects"),
            (_, false) => (Part::Follows, "ready"),
            (_, true) => (Part::Tries, "locked"),
        };
        let decided = self.transactions.iter().filter(|(_, phase)| *phase != Phase::Prepared);
        View {
            part,
            does,
            term: if waits { 2 } else { 1 },
            log: self.transactions.iter().map(entry_of).collect(),
            settled: self
                .transactions
                .iter()
                .take_while(|(_, phase)| *phase != Phase::Prepared)
                .count(),
            decided: decided
                .map(|(request, phase)| (request.number, *phase == Phase::Committed))
                .collect(),
            ..View::default()
        }
    }

    fn describe(message: &Message) -> Words {
        match message {
            Message::Prepare(request) => Words::new("Prepare", 2, format!("can you do {request}?")),
            Message::Vote(_, true) => Words::new("Prepare yes", 2, "yes, and I will if you say so"),
            Message::Vote(_, false) => {
                Words::new("Prepare no", 2, "no, something else has locked it")
            }
            Message::Decide(request, true) => Words::new("Commit", 1, format!("we do {request}")),
            Message::Decide(request, false) => {
                Words::new("Abort", 6, format!("we do not do {request}"))
            }
            Message::Ask(request) => Words::new("Ask", 2, format!("what has become of {request}?")),
        }
    }
}

/// A transaction as an entry of a log: the colour says how far it is.
pub(crate) fn entry_of((request, phase): &(Request, Phase)) -> Entry {
    Entry {
        term: match phase {
            Phase::Prepared => 2,
            Phase::Committed => 1,
            Phase::Aborted => 6,
        },
        text: match phase {
            Phase::Aborted => "aborted".to_owned(),
            _ => format!("{}={}", request.key, request.value.unwrap_or(0)),
        },
    }
}

impl Participant {
    fn phase_of(&self, request: Request) -> Option<Phase> {
        self.transactions.iter().find(|(known, _)| *known == request).map(|(_, phase)| *phase)
    }

    /// Changes a transaction, on disk too.
    fn set(&mut self, request: Request, phase: Phase, io: &mut Io<Participant>) {
        match self.transactions.iter_mut().find(|(known, _)| *known == request) {
            Some((_, known)) => *known = phase,
            None => self.transactions.push((request, phase)),
        }
        let is_decision = self.me == COORDINATOR && phase != Phase::Prepared;
        if !(is_decision && io.makes(UNWRITTEN)) {
            io.write(self.transactions.clone());
        }
    }

    /// The coordinator's decision, or that of a server that should not decide.
    fn decide(&mut self, request: Request, commits: bool, io: &mut Io<Participant>) {
        self.set(request, if commits { Phase::Committed } else { Phase::Aborted }, io);
        if self.me == COORDINATOR {
            io.tell(
                "log",
                format!("n1 decides: {request} {}", if commits { "commits" } else { "aborts" }),
            );
            io.send_all(&Message::Decide(request, commits));
            io.respond(
                request,
                if commits { ClientResponse::Done } else { ClientResponse::Refused },
            );
        }
    }
}
