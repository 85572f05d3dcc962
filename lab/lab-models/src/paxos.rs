//! Paxos for a single decision (Lamport, “The Part-Time Parliament”, 1998; “Paxos Made Simple”,
//! 2001).
//!
//! Any server may propose. First it prepares a ballot: a majority promises to ignore all lower
//! ballots, and reports the values that it has accepted. The proposer must adopt the reported value
//! with the highest ballot, and may propose its own client's value only if there is none. Then it
//! requests that the servers accept the value. A value that a majority has accepted is chosen,
//! permanently.
//!
//! In this model the first chosen write is the only one: all later writes are refused. A sequence
//! of such decisions would form a log. Two proposers can block each other indefinitely, each
//! preparing a higher ballot while the other waits for its votes. That is why Multi-Paxos and Raft
//! have a leader, which also needs to run the first phase only once.

use std::collections::BTreeSet;

use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Entry, Part, View};

/// Mistake: acceptors keep their promises and accepted values only in memory, and lose them in a
/// crash.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget promises in a crash" };
/// Mistake: a proposer proposes its own value even if another has been accepted.
pub const OWN_VALUE: Mistake =
    Mistake { name: "own-value", about: "always propose one's own value" };
/// Mistake: ballots are not unique, so different proposers can use the same one.
pub const SAME_BALLOTS: Mistake =
    Mistake { name: "same-ballots", about: "use the ballots of others" };

/// A ballot: a round number, and the id of the proposer, which makes the ballot unique.
pub type Ballot = (u64, Id);

/// The persistent state of a Paxos acceptor.
#[derive(Clone, Copy, Debug)]
pub struct Acceptor<V> {
    /// The highest ballot that the acceptor has promised. It rejects all lower ballots.
    pub promised: Ballot,
    /// The ballot and the value that the acceptor accepted last.
    pub accepted: Option<(Ballot, V)>,
}

impl<V> Default for Acceptor<V> {
    fn default() -> Acceptor<V> {
        Acceptor { promised: (0, Id(0)), accepted: None }
    }
}

impl<V> Acceptor<V> {
    /// Promises to reject all ballots below `ballot`. Returns false if a higher ballot is already
    /// promised.
    pub fn prepare(&mut self, ballot: Ballot) -> bool {
        let may = ballot >= self.promised;
        self.promised = self.promised.max(ballot);
        may
    }

    /// Accepts `value` in `ballot`, unless a higher ballot is promised. Returns whether the value
    /// was accepted.
    pub fn accept(&mut self, ballot: Ballot, value: V) -> bool {
        let may = self.prepare(ballot);
        if may {
            self.accepted = Some((ballot, value));
        }
        may
    }
}

/// A Paxos message.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// Phase 1a: a request to promise this ballot.
    Prepare(Ballot),
    /// Phase 1b: the promised ballot, and the ballot and value that the acceptor accepted last.
    Promise(Ballot, Option<(Ballot, Request)>),
    /// Phase 2a: a request to accept this value in this ballot.
    Accept(Ballot, Request),
    /// Phase 2b: the acceptor has accepted the value of this ballot.
    Accepted(Ballot),
    /// A rejection of `Prepare` or `Accept`: the rejected ballot, and the higher one that the
    /// acceptor has promised.
    Refused(Ballot, Ballot),
    /// The announcement that this value was chosen in this ballot.
    Chosen(Ballot, Request),
}

/// The proposer's state for the ballot that it is running.
struct Proposal {
    ballot: Ballot,
    /// The servers that have responded in the current phase: first with a promise, then with an
    /// acceptance.
    responses: BTreeSet<Id>,
    /// The accepted value with the highest ballot among the promises so far.
    newest: Option<(Ballot, Request)>,
    /// The proposed value; `None` during the first phase.
    value: Option<Request>,
}

/// A Paxos server, which is proposer, acceptor and learner.
pub struct Paxos {
    me: Id,
    acceptor: Acceptor<Request>,
    proposal: Option<Proposal>,
    /// The chosen value and its ballot, once this server has learned them.
    chosen: Option<(Ballot, Request)>,
    /// The client requests that wait for a response.
    waiting: Vec<Request>,
}

impl Server for Paxos {
    type Message = Message;
    type Disk = Acceptor<Request>;

    fn start(acceptor: Self::Disk, io: &mut Io<Paxos>) -> Paxos {
        Paxos { me: io.me(), acceptor, proposal: None, chosen: None, waiting: Vec::new() }
    }

    /// Retries with a higher ballot if requests are still waiting: the last ballot was rejected, or
    /// messages were lost.
    fn on_timer(&mut self, io: &mut Io<Paxos>) {
        if !self.waiting.is_empty() {
            self.propose(io);
        }
    }

    fn on_request(&mut self, request: Request, io: &mut Io<Paxos>) {
        self.waiting.push(request);
        match self.chosen {
            Some((ballot, value)) => self.choose(ballot, value, io),
            // A read needs a ballot too, because a value may have been chosen without this server.
            None => self.propose(io),
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Paxos>) {
        match message {
            Message::Prepare(ballot) if self.acceptor.prepare(ballot) => {
                self.write(io);
                io.send(from, Message::Promise(ballot, self.acceptor.accepted));
            }
            Message::Accept(ballot, value) if self.acceptor.accept(ballot, value) => {
                self.write(io);
                io.send(from, Message::Accepted(ballot));
            }
            Message::Prepare(ballot) | Message::Accept(ballot, _) => {
                io.send(from, Message::Refused(ballot, self.acceptor.promised));
            }
            Message::Promise(ballot, accepted) => self.on_promise(from, ballot, accepted, io),
            Message::Accepted(ballot) => self.on_accepted(from, ballot, io),
            Message::Refused(ballot, higher) => {
                if self.proposal.take_if(|proposal| proposal.ballot == ballot).is_some() {
                    io.tell(
                        "vote",
                        format!(
                            "{} is refused ballot {}: there is a higher one",
                            self.me, ballot.0
                        ),
                    );
                    // Promising the higher ballot makes this server's next ballot exceed it.
                    self.acceptor.prepare(higher);
                    self.write(io);
                    io.wait_randomly();
                }
            }
            Message::Chosen(ballot, value) => self.choose(ballot, value, io),
        }
    }

    fn view(&self) -> View {
        let (part, does) = match (&self.proposal, &self.chosen) {
            (_, Some(_)) => (Part::Follows, "knows"),
            (Some(Proposal { value: None, .. }), _) => (Part::Tries, "prepares"),
            (Some(_), _) => (Part::Tries, "proposes"),
            (None, None) => (Part::Follows, "ready"),
        };
        let known = self.chosen.or(self.acceptor.accepted);
        let entry = |((number, _), value): (Ballot, Request)| Entry {
            term: number,
            text: format!("{}={}", value.key, value.value.unwrap_or(0)),
        };
        View {
            part,
            does,
            term: self.acceptor.promised.0,
            log: known.map(entry).into_iter().collect(),
            settled: usize::from(self.chosen.is_some()),
            is_agreed: true,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Prepare((number, _)) => {
                MessageLabel::new("Prepare", *number, "will you ignore all lower ballots?")
            }
            Message::Promise((number, _), None) => {
                MessageLabel::new("Prepare yes", *number, "I will, and have accepted nothing")
            }
            Message::Promise((number, _), Some(((old, _), value))) => MessageLabel::new(
                "Prepare yes",
                *number,
                format!("I will, and accepted “{value}” in ballot {old}"),
            ),
            Message::Accept((number, _), value) => {
                MessageLabel::new("Accept", *number, format!("will you accept “{value}”?"))
            }
            Message::Accepted((number, _)) => {
                MessageLabel::new("Accept yes", *number, "I have accepted it")
            }
            Message::Refused((number, _), (higher, _)) => {
                MessageLabel::new("Accept no", *number, format!("I have promised ballot {higher}"))
            }
            Message::Chosen((number, _), value) => {
                MessageLabel::new("Chosen", *number, format!("“{value}” is chosen"))
            }
        }
    }
}

impl Paxos {
    fn write(&self, io: &mut Io<Paxos>) {
        if !io.makes(FORGETFUL) {
            io.write(self.acceptor);
        }
    }

    /// Starts the first phase with a ballot that is higher than any that this server knows.
    fn propose(&mut self, io: &mut Io<Paxos>) {
        let owner = if io.makes(SAME_BALLOTS) { Id(0) } else { self.me };
        let ballot = (self.acceptor.promised.0 + 1, owner);
        io.tell("vote", format!("{} prepares ballot {}", self.me, ballot.0));
        self.proposal =
            Some(Proposal { ballot, responses: BTreeSet::new(), newest: None, value: None });
        io.send_all(&Message::Prepare(ballot));
        io.set_election_timer();
        self.acceptor.prepare(ballot);
        self.write(io);
        self.on_promise(self.me, ballot, self.acceptor.accepted, io);
    }

    fn on_promise(
        &mut self,
        from: Id,
        ballot: Ballot,
        accepted: Option<(Ballot, Request)>,
        io: &mut Io<Paxos>,
    ) {
        let mine = |proposal: &&mut Proposal| proposal.ballot == ballot && proposal.value.is_none();
        let Some(proposal) = self.proposal.as_mut().filter(mine) else { return };
        proposal.responses.insert(from);
        proposal.newest = proposal.newest.max(accepted);
        if proposal.responses.len() <= io.servers() / 2 {
            return;
        }
        let wanted = self.waiting.iter().copied().find(|request| request.value.is_some());
        let taken_over = proposal.newest.map(|(_, value)| value);
        let value = if io.makes(OWN_VALUE) { wanted.or(taken_over) } else { taken_over.or(wanted) };
        let Some(value) = value else {
            // Only reads are waiting. No value can have been chosen, because a majority has
            // accepted none.
            self.proposal = None;
            self.waiting.drain(..).for_each(|read| io.respond(read, ClientResponse::Value(None)));
            return;
        };
        proposal.value = Some(value);
        proposal.responses.clear();
        io.send_all(&Message::Accept(ballot, value));
        if self.acceptor.accept(ballot, value) {
            self.write(io);
            self.on_accepted(self.me, ballot, io);
        }
    }

    fn on_accepted(&mut self, from: Id, ballot: Ballot, io: &mut Io<Paxos>) {
        let Some(proposal) = self.proposal.as_mut().filter(|proposal| proposal.ballot == ballot)
        else {
            return;
        };
        proposal.responses.insert(from);
        if let Some(value) = proposal.value
            && proposal.responses.len() > io.servers() / 2
        {
            io.tell("log", format!("a majority has accepted “{value}”: it is chosen"));
            io.send_all(&Message::Chosen(ballot, value));
            self.choose(ballot, value, io);
        }
    }

    /// Records the chosen value, and responds to all waiting requests.
    fn choose(&mut self, ballot: Ballot, value: Request, io: &mut Io<Paxos>) {
        self.proposal = None;
        let (_, value) = *self.chosen.get_or_insert((ballot, value));
        for request in self.waiting.drain(..) {
            let response = match request.value {
                None if value.key == request.key => ClientResponse::Value(value.value),
                None => ClientResponse::Value(None),
                Some(_) if request == value => ClientResponse::Done,
                Some(_) => ClientResponse::Refused,
            };
            io.respond(request, response);
        }
    }
}
