//! Two-phase commit (Gray, 1978): a transaction that spans several servers commits on all of them
//! or on none.
//!
//! n1 is the coordinator, and sends `Prepare` to all participants. A participant that votes yes has
//! the transaction on disk, keeps its key locked, and may no longer decide alone. When all have
//! voted yes, the coordinator persists the decision to commit, and announces it.
//!
//! The drawback is that participants depend on the coordinator between their vote and the decision.
//! If it crashes then, they block, holding their locks, until it restarts. A participant that times
//! out and aborts breaks atomicity: [`IMPATIENT`]. The remedy is a fault-tolerant coordinator, such
//! as a Raft cluster.

use std::collections::{BTreeMap, BTreeSet};

use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Entry, Part, View};

/// Mistake: a participant that has voted yes aborts if the decision does not arrive in time.
pub const IMPATIENT: Mistake = Mistake { name: "impatient", about: "give up after saying yes" };
/// Mistake: the coordinator announces its decision without persisting it first.
pub const UNWRITTEN: Mistake =
    Mistake { name: "unwritten", about: "decide without writing it down" };

const COORDINATOR: Id = Id(0);

/// The state of a transaction on one server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The transaction is ready to commit, and holds its lock while it waits for the decision.
    Prepared,
    /// The transaction has committed.
    Committed,
    /// The transaction has aborted, and will never commit.
    Aborted,
}

/// A message of two-phase commit. The client request identifies the transaction.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// The coordinator's request that a participant prepare the transaction.
    Prepare(Request),
    /// A participant's response to `Prepare`: whether it is prepared to commit.
    Vote(Request, bool),
    /// The coordinator's decision: true to commit, false to abort.
    Decide(Request, bool),
    /// A prepared participant's query for the decision.
    Ask(Request),
}

/// A server of two-phase commit: the coordinator (n1) or a participant. It persists its
/// transactions, in the order of their arrival.
pub struct Participant {
    me: Id,
    transactions: Vec<(Request, Phase)>,
    /// On the coordinator, the participants that have voted on each transaction.
    votes: BTreeMap<Request, BTreeSet<Id>>,
}

impl Server for Participant {
    type Message = Message;
    type Disk = Vec<(Request, Phase)>;

    fn start(transactions: Self::Disk, io: &mut Io<Participant>) -> Participant {
        io.wait_us(io.times().timeout_us);
        Participant { me: io.me(), transactions, votes: BTreeMap::new() }
    }

    /// Handles undecided transactions: the coordinator aborts them, and a participant queries the
    /// coordinator.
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
                // A participant votes no if a prepared transaction has locked the key.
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
            // Presumed abort: a transaction that the coordinator does not know cannot have
            // committed.
            Message::Ask(request) => match self.phase_of(request) {
                Some(Phase::Prepared) => {}
                phase => io.send(from, Message::Decide(request, phase == Some(Phase::Committed))),
            },
            Message::Vote(..) | Message::Decide(..) => {}
        }
    }

    /// Starts a transaction on all servers for a write, or serves a read from the locally committed
    /// transactions. Refuses a request for a locked key, and a write at any server but the
    /// coordinator.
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

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Prepare(request) => {
                MessageLabel::new("Prepare", 2, format!("can you do {request}?"))
            }
            Message::Vote(_, true) => {
                MessageLabel::new("Prepare yes", 2, "yes, and I will if you say so")
            }
            Message::Vote(_, false) => {
                MessageLabel::new("Prepare no", 2, "no, something else has locked it")
            }
            Message::Decide(request, true) => {
                MessageLabel::new("Commit", 1, format!("we do {request}"))
            }
            Message::Decide(request, false) => {
                MessageLabel::new("Abort", 6, format!("we do not do {request}"))
            }
            Message::Ask(request) => {
                MessageLabel::new("Ask", 2, format!("what has become of {request}?"))
            }
        }
    }
}

/// Converts a transaction to a log entry for display. The entry's `term` is not a real term: it
/// selects the colour for prepared, committed or aborted.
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

    /// Sets the phase of a transaction, and persists it.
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

    /// Commits or aborts a transaction. The coordinator also announces the decision and responds to
    /// the client. A participant only calls this with the mistake `IMPATIENT`.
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
