//! Two-phase commit that does not block on a crashed coordinator, because a group of coordinators
//! replicates each decision (Gray and Lamport, “Consensus on Transaction Commit”, 2006; Spanner
//! does the same with Paxos groups).
//!
//! n2, n3 and n4 are the participants, which store the data. n1, n5 and n6 are the coordinators.
//! One coordinator collects the votes as usual, but its decision takes effect only when a majority
//! of the coordinators has recorded it, using one instance of [`crate::paxos`] per transaction. If
//! that coordinator crashes, a waiting participant queries another one, which adopts any decision
//! that may have been made. If none was recorded, no participant can have committed, so the new
//! coordinator records an abort.

use std::collections::{BTreeMap, BTreeSet};

use crate::paxos::{Acceptor, Ballot};
use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::two_phase::{Phase, entry_of};
use crate::view::{Part, View};

/// Mistake: a coordinator announces its decision before a majority of the coordinators has recorded
/// it.
pub const ALONE: Mistake = Mistake { name: "alone", about: "decide without the group" };
/// Mistake: a coordinator that takes over always aborts, even if a commit was recorded.
pub const HEEDLESS: Mistake = Mistake { name: "heedless", about: "abort without asking the group" };
/// Mistake: coordinators do not persist their Paxos acceptor state, and lose it in a crash.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget decisions in a crash" };

/// The ids of the participants, which store the data. All other servers are coordinators.
const DATA: std::ops::Range<usize> = 1..4;

/// A message of Paxos Commit. It is sent together with the request that identifies its transaction.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// A coordinator's request that a participant prepare the transaction.
    Prepare,
    /// A participant's response to `Prepare`: whether it is prepared to commit.
    Vote(bool),
    /// The decision: true to commit, false to abort.
    Decide(bool),
    /// A prepared participant's query for the decision.
    Ask,
    /// Paxos phase 1a, between coordinators: a request to promise this ballot.
    Claim(Ballot),
    /// Paxos phase 1b: the promised ballot, and the ballot and decision that the sender recorded
    /// last.
    Claimed(Ballot, Option<(Ballot, bool)>),
    /// Paxos phase 2a: a request to record this decision in this ballot.
    Record(Ballot, bool),
    /// Paxos phase 2b: the sender has recorded the decision of this ballot.
    Recorded(Ballot),
}

/// The persistent state of a server: its transactions and, on a coordinator, the Paxos acceptor
/// state for each.
#[derive(Clone, Default, Debug)]
pub struct Kept {
    transactions: Vec<(Request, Phase)>,
    records: BTreeMap<Request, Acceptor<bool>>,
}

/// A coordinator's state for the Paxos ballot in which it tries to decide a transaction.
struct Attempt {
    ballot: Ballot,
    responses: BTreeSet<Id>,
    newest: Option<(Ballot, bool)>,
    /// The proposed decision (true to commit); `None` during the first phase.
    value: Option<bool>,
}

/// A server of Paxos Commit: a participant or a coordinator.
pub struct Member {
    me: Id,
    kept: Kept,
    /// On the coordinator that started a transaction, the participants that have voted on it.
    votes: BTreeMap<Request, BTreeSet<Id>>,
    attempts: BTreeMap<Request, Attempt>,
    /// The number of times that the timer has expired. A participant that waits for a decision uses
    /// it to query a different coordinator each time.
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

    /// Retries all undecided transactions: a coordinator starts a new ballot, and a participant
    /// queries the next coordinator.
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
                // A participant votes no if another prepared transaction has locked the key.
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
            // The decision is already known, so no ballot is needed.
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
                self.on_claimed(from, request, ballot, recorded, io);
            }
            Message::Recorded(ballot) => self.on_recorded(from, request, ballot, io),
            Message::Vote(_) | Message::Decide(_) => {}
        }
    }

    /// Starts a transaction for a write at a coordinator, or serves a read at a participant from
    /// its committed transactions. Refuses a read of a locked key, and a request to the wrong kind
    /// of server.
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

    fn describe((request, message): &Self::Message) -> MessageLabel {
        let outcome = |commits: bool| if commits { "we do it" } else { "we do not do it" };
        match message {
            Message::Prepare => MessageLabel::new("Prepare", 2, format!("can you do “{request}”?")),
            Message::Vote(true) => {
                MessageLabel::new("Prepare yes", 2, "yes, and I will if you say so")
            }
            Message::Vote(false) => {
                MessageLabel::new("Prepare no", 2, "no, something else has locked it")
            }
            Message::Decide(true) => {
                MessageLabel::new("Commit", 1, format!("“{request}”: we do it"))
            }
            Message::Decide(false) => {
                MessageLabel::new("Abort", 6, format!("“{request}”: we do not do it"))
            }
            Message::Ask => MessageLabel::new("Ask", 2, format!("what has become of “{request}”?")),
            Message::Claim((number, _)) => MessageLabel::new(
                "Claim",
                3,
                format!("let me decide on “{request}”, in ballot {number}"),
            ),
            Message::Claimed(_, None) => {
                MessageLabel::new("Claim yes", 3, "I have recorded nothing")
            }
            Message::Claimed(_, Some((_, commits))) => {
                MessageLabel::new("Claim yes", 3, format!("I have recorded: {}", outcome(*commits)))
            }
            Message::Record(_, commits) => {
                MessageLabel::new("Record", 3, format!("“{request}”: {}", outcome(*commits)))
            }
            Message::Recorded(_) => MessageLabel::new("Record yes", 3, "I have recorded it"),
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

    /// Proposes to the coordinators that the transaction commit or abort, unless a Paxos ballot is
    /// already running for it. Uses ballot 1, which no other coordinator uses, so the first phase
    /// of Paxos is skipped.
    fn record(&mut self, request: Request, commits: bool, io: &mut Io<Member>) {
        if !self.attempts.contains_key(&request) {
            let ballot = (1, self.me);
            let attempt = Attempt { ballot, responses: BTreeSet::new(), newest: None, value: None };
            self.attempts.insert(request, attempt);
            self.propose(request, commits, io);
        }
    }

    /// Takes over the decision on a transaction with a new ballot, because the coordinator that
    /// collected the votes may have crashed.
    fn claim(&mut self, request: Request, io: &mut Io<Member>) {
        let record = self.kept.records.entry(request).or_default();
        let ballot = (record.promised.0.max(1) + 1, self.me);
        record.prepare(ballot);
        let recorded = record.accepted;
        // From now on this coordinator also waits for the decision, and retries on its timer.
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

    /// Counts a `Recorded` response. Once a majority of the coordinators has recorded the decision,
    /// announces it and responds to the client.
    fn on_recorded(&mut self, from: Id, request: Request, ballot: Ballot, io: &mut Io<Member>) {
        let is_it = |attempt: &&mut Attempt| attempt.ballot == ballot;
        let Some(attempt) = self.attempts.get_mut(&request).filter(is_it) else { return };
        attempt.responses.insert(from);
        let enough = if io.makes(ALONE) { 1 } else { majority(io) };
        if attempt.responses.len() < enough {
            return;
        }
        let Some(commits) = attempt.value else { return };
        self.attempts.remove(&request);
        self.set(request, if commits { Phase::Committed } else { Phase::Aborted }, io);
        io.tell("log", format!("“{request}” {}", if commits { "commits" } else { "aborts" }));
        io.send_all(&(request, Message::Decide(commits)));
        io.respond(request, if commits { ClientResponse::Done } else { ClientResponse::Refused });
    }
}

/// Returns the size of a majority of the coordinators.
fn majority(io: &Io<Member>) -> usize {
    (io.servers() - DATA.len()) / 2 + 1
}
