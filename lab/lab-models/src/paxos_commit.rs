//! Two-phase commit that does not wait for a dead coordinator: its decisions belong to a group
//! (Gray and Lamport, “Consensus on Transaction Commit”, 2006; Spanner does the same with groups
//! that run Paxos).
//!
//! n2, n3 and n4 have the data. n1, n5 and n6 are the coordinators. One of them collects the votes
//! as usual. But what it decides counts only when a majority of them has recorded it, as in
//! [`crate::paxos`], with a ballot for each transaction. So if it dies, a server that waits asks
//! another coordinator. That one takes over what may have been decided. If nothing was recorded,
//! nobody can have committed, and it records that the transaction is aborted.

use std::collections::{BTreeMap, BTreeSet};

use crate::paxos::{Acceptor, Ballot};
use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::two_phase::{Phase, entry_of};
use crate::view::{Part, View};

/// A coordinator tells its decision before the others have recorded it.
pub const ALONE: Mistake = Mistake { name: "alone", about: "decide without the group" };
/// A coordinator that takes over aborts, whatever was recorded.
pub const HEEDLESS: Mistake = Mistake { name: "heedless", about: "abort without asking the group" };
/// A coordinator has forgotten in a crash what it has recorded.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget decisions in a crash" };

/// The servers with data. All others are coordinators.
const DATA: std::ops::Range<usize> = 1..4;

/// What servers say to each other, each about a transaction.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// “Can you do this?”
    Prepare,
    /// “Yes, and I will if you say so”, or “no”.
    Vote(bool),
    /// “We do it”, or “we do not”.
    Decide(bool),
    /// “What has become of it?”
    Ask,
    /// Among coordinators: “let me decide. What have you recorded?”
    Claim(Ballot),
    /// This.
    Claimed(Ballot, Option<(Ballot, bool)>),
    /// “Record this.”
    Record(Ballot, bool),
    /// “I have.”
    Recorded(Ballot),
}

/// What is on a disk: the transactions, and what a coordinator has promised and recorded for each.
#[derive(Clone, Default, Debug)]
pub struct Kept {
    transactions: Vec<(Request, Phase)>,
    records: BTreeMap<Request, Acceptor<bool>>,
}

/// A coordinator's attempt to decide.
struct Attempt {
    ballot: Ballot,
    responses: BTreeSet<Id>,
    newest: Option<(Ballot, bool)>,
    /// What it wants to have recorded; none while it asks.
    value: Option<bool>,
}

/// A server.
pub struct Member {
    me: Id,
    kept: Kept,
    /// The coordinator that was asked: those that have said yes.
    votes: BTreeMap<Request, BTreeSet<Id>>,
    attempts: BTreeMap<Request, Attempt>,
    /// How often a server with data has asked a coordinator. It asks them in turn.
    asked: usize,
}

fn is_coordinator(id: Id) -> bool {
    !DATA.contains(&id.0)
}

impl Server for Member {
    type Message = (Request, Message);
    type Disk = Kept;

    fn start(kept: Kept, io: &mut Io<Member>) -> Member {
        io.set_election_timer();
        Member { me: io.me(), kept, votes: BTreeMap::new(), attempts: BTreeMap::new(), asked: 0 }
    }

    /// Something may have waited for too long.
    fn on_timer(&mut self, io: &mut Io<Member>) {
        io.set_election_timer();
        let coordinators: Vec<Id> =
            (0..io.servers()).map(Id).filter(|id| is_coordinator(*id)).collect();
        self.asked += 1;
        let next = coordinators[self.asked % coordinators.len()];
        let waiting = self.kept.transactions.iter().filter(|(_, phase)| *phase == Phase::Prepared);
        for request in waiting.map(|(request, _)| *request).collect::<Vec<_>>() {
            if is_coordinator(self.me) {
                self.claim(request, io);
            } else {
                io.tell(
                    "log",
                    format!("{} waits for a decision on “{request}”, and asks {next}", self.me),
                );
                io.send(next, (request, Message::Ask));
            }
        }
    }

    fn on_message(&mut self, from: Id, (request, message): Self::Message, io: &mut Io<Member>) {
        let phase = self.phase_of(request);
        match message {
            Message::Prepare => {
                // What another transaction has locked cannot be promised.
                let is_locked = |(other, phase): &(Request, Phase)| {
                    *phase == Phase::Prepared && other.key == request.key && *other != request
                };
                let can =
                    phase != Some(Phase::Aborted) && !self.kept.transactions.iter().any(is_locked);
                if can && phase.is_none() {
                    self.set(request, Phase::Prepared, io);
                }
                io.send(from, (request, Message::Vote(can)));
            }
            Message::Vote(can) if phase == Some(Phase::Prepared) => {
                let votes = self.votes.entry(request).or_default();
                votes.insert(from);
                if !can || votes.len() == DATA.len() {
                    self.record(request, can, io);
                }
            }
            Message::Decide(commits) if phase.is_none_or(|phase| phase == Phase::Prepared) => {
                self.set(request, if commits { Phase::Committed } else { Phase::Aborted }, io);
            }
            // It is decided.
            Message::Ask | Message::Claim(_)
                if phase.is_some_and(|phase| phase != Phase::Prepared) =>
            {
                io.send(from, (request, Message::Decide(phase == Some(Phase::Committed))));
            }
            Message::Ask if self.attempts.contains_key(&request) => {}
            Message::Ask => self.claim(request, io),
            Message::Claim(ballot) => {
                let record = self.kept.records.entry(request).or_default();
                if record.prepare(ballot) {
                    let response = Message::Claimed(ballot, record.accepted);
                    self.write(io);
                    io.send(from, (request, response));
                }
            }
            Message::Record(ballot, commits) => {
                if self.kept.records.entry(request).or_default().accept(ballot, commits) {
                    self.write(io);
                    io.send(from, (request, Message::Recorded(ballot)));
                }
            }
            Message::Claimed(ballot, recorded) => {
                self.on_claimed(from, request, ballot, recorded, io)
            }
            Message::Recorded(ballot) => self.on_recorded(from, request, ballot, io),
            Message::Vote(_) | Message::Decide(_) => {}
        }
    }

    /// Coordinators begin transactions. A read is answered from what has committed, unless a lock
    /// forbids it.
    fn on_request(&mut self, request: Request, io: &mut Io<Member>) {
        let same_key =
            self.kept.transactions.iter().rev().filter(|(other, _)| other.key == request.key);
        let is_locked = same_key.clone().any(|(_, phase)| *phase == Phase::Prepared);
        if is_coordinator(self.me) && request.value.is_some() {
            self.set(request, Phase::Prepared, io);
            DATA.for_each(|at| io.send(Id(at), (request, Message::Prepare)));
        } else if is_coordinator(self.me) || request.value.is_some() || is_locked {
            io.respond(request, ClientResponse::Refused);
        } else {
            let latest = same_key.into_iter().find(|(_, phase)| *phase == Phase::Committed);
            io.respond(request, ClientResponse::Value(latest.and_then(|(write, _)| write.value)));
        }
    }

    fn view(&self) -> View {
        let transactions = &self.kept.transactions;
        let waits = transactions.iter().any(|(_, phase)| *phase == Phase::Prepared);
        let does = match (is_coordinator(self.me), waits) {
            (true, false) => "coordinator",
            (true, true) => "decides",
            (false, false) => "ready",
            (false, true) => "locked",
        };
        let decided = transactions.iter().filter(|(_, phase)| *phase != Phase::Prepared);
        View {
            part: if waits { Part::Tries } else { Part::Follows },
            does,
            term: if waits { 2 } else { 1 },
            log: transactions.iter().map(entry_of).collect(),
            settled: transactions.iter().take_while(|(_, phase)| *phase != Phase::Prepared).count(),
            decided: decided
                .map(|(request, phase)| (request.number, *phase == Phase::Committed))
                .collect(),
            ..View::default()
        }
    }

    fn describe((request, message): &Self::Message) -> Words {
        let outcome = |commits: bool| if commits { "we do it" } else { "we do not do it" };
        match message {
            Message::Prepare => Words::new("Prepare", 2, format!("can you do “{request}”?")),
            Message::Vote(true) => Words::new("Prepare yes", 2, "yes, and I will if you say so"),
            Message::Vote(false) => Words::new("Prepare no", 2, "no, something else has locked it"),
            Message::Decide(true) => Words::new("Commit", 1, format!("“{request}”: we do it")),
            Message::Decide(false) => {
                Words::new("Abort", 6, format!("“{request}”: we do not do it"))
            }
            Message::Ask => Words::new("Ask", 2, format!("what has become of “{request}”?")),
            Message::Claim((number, _)) => {
                Words::new("Claim", 3, format!("let me decide on “{request}”, in ballot {number}"))
            }
            Message::Claimed(_, None) => Words::new("Claim yes", 3, "I have recorded nothing"),
            Message::Claimed(_, Some((_, commits))) => {
                Words::new("Claim yes", 3, format!("I have recorded: {}", outcome(*commits)))
            }
            Message::Record(_, commits) => {
                Words::new("Record", 3, format!("“{request}”: {}", outcome(*commits)))
            }
            Message::Recorded(_) => Words::new("Record yes", 3, "I have recorded it"),
        }
    }
}

impl Member {
    fn phase_of(&self, request: Request) -> Option<Phase> {
        self.kept.transactions.iter().find(|(known, _)| *known == request).map(|(_, phase)| *phase)
    }

    fn set(&mut self, request: Request, phase: Phase, io: &mut Io<Member>) {
        match self.kept.transactions.iter_mut().find(|(known, _)| *known == request) {
            Some((_, known)) => *known = phase,
            None => self.kept.transactions.push((request, phase)),
        }
        self.write(io);
    }

    fn write(&self, io: &mut Io<Member>) {
        if !(io.makes(FORGETFUL) && is_coordinator(self.me)) {
            io.write(self.kept.clone());
        }
    }

    // ---- Decisions ------------------------------------------------------------------------------

    /// All have voted. Nobody else uses the first ballot, so there is nothing to ask before.
    fn record(&mut self, request: Request, commits: bool, io: &mut Io<Member>) {
        if !self.attempts.contains_key(&request) {
            let ballot = (1, self.me);
            let attempt = Attempt { ballot, responses: BTreeSet::new(), newest: None, value: None };
            self.attempts.insert(request, attempt);
            self.propose(request, commits, io);
        }
    }

    /// The one that has collected the votes may be dead, so this one decides.
    fn claim(&mut self, request: Request, io: &mut Io<Member>) {
        let record = self.kept.records.entry(request).or_default();
        let ballot = (record.promised.0.max(1) + 1, self.me);
        record.prepare(ballot);
        let recorded = record.accepted;
        // From now on it also waits for the decision.
        self.set(request, Phase::Prepared, io);
        io.set_election_timer();
        io.tell("vote", format!("{} takes over the decision on “{request}”", self.me));
        let attempt = Attempt { ballot, responses: BTreeSet::new(), newest: None, value: None };
        self.attempts.insert(request, attempt);
        io.others().filter(|id| is_coordinator(*id)).for_each(|id| {
            io.send(id, (request, Message::Claim(ballot)));
        });
        self.on_claimed(self.me, request, ballot, recorded, io);
    }

    fn on_claimed(
        &mut self,
        from: Id,
        request: Request,
        ballot: Ballot,
        recorded: Option<(Ballot, bool)>,
        io: &mut Io<Member>,
    ) {
        let is_it = |attempt: &&mut Attempt| attempt.ballot == ballot && attempt.value.is_none();
        let Some(attempt) = self.attempts.get_mut(&request).filter(is_it) else { return };
        attempt.responses.insert(from);
        attempt.newest = attempt.newest.max(recorded);
        if attempt.responses.len() >= majority(io) {
            let commits = attempt.newest.is_some_and(|(_, commits)| commits) && !io.makes(HEEDLESS);
            self.propose(request, commits, io);
        }
    }

    fn propose(&mut self, request: Request, commits: bool, io: &mut Io<Member>) {
        let Some(attempt) = self.attempts.get_mut(&request) else { return };
        attempt.value = Some(commits);
        attempt.responses.clear();
        let ballot = attempt.ballot;
        io.others().filter(|id| is_coordinator(*id)).for_each(|id| {
            io.send(id, (request, Message::Record(ballot, commits)));
        });
        if self.kept.records.entry(request).or_default().accept(ballot, commits) {
            self.write(io);
            self.on_recorded(self.me, request, ballot, io);
        }
    }

    /// When a majority of the coordinators has recorded it, it is decided.
    fn on_recorded(&mut self, from: Id, request: Request, ballot: Ballot, io: &mut Io<Member>) {
        let is_it = |attempt: &&mut Attempt| attempt.ballot == ballot;
        let Some(attempt) = self.attempts.get_mut(&request).filter(is_it) else { return };
        attempt.responses.insert(from);
        let enough = if io.makes(ALONE) { 1 } else { majority(io) };
        let Some(commits) = attempt.value.filter(|_| attempt.responses.len() >= enough) else {
            return;
        };
        self.attempts.remove(&request);
        self.set(request, if commits { Phase::Committed } else { Phase::Aborted }, io);
        io.tell("log", format!("“{request}” {}", if commits { "commits" } else { "aborts" }));
        io.send_all(&(request, Message::Decide(commits)));
        io.respond(request, if commits { ClientResponse::Done } else { ClientResponse::Refused });
    }
}

/// Of the coordinators.
fn majority(io: &Io<Member>) -> usize {
    (io.servers() - DATA.len()) / 2 + 1
}
