//! Paxos for a single decision (Lamport, “The Part-Time Parliament”, 1998; “Paxos Made Simple”,
//! 2001).
//!
//! Any server may propose. First it prepares a ballot: a majority promises to ignore all lower
//! ballots, and tells what it has accepted. If that is anything, the proposer takes over the newest
//! of it; only otherwise may it propose what its own client wants. Then it asks them to accept.
//! What a majority has accepted is chosen, forever.
//!
//! Here the first write that is chosen is the only one: all later ones are refused. A sequence of
//! such decisions makes a log. Two proposers can keep each other from being heard, each preparing a
//! ballot while the other one waits for its votes. That is why Multi-Paxos and Raft have a leader,
//! who also needs the first phase only once.

use std::collections::BTreeSet;

use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::view::{Entry, Part, View};

/// Acceptors keep their promises in memory.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget promises in a crash" };
/// A proposer does not take over what has been accepted.
pub const OWN_VALUE: Mistake =
    Mistake { name: "own-value", about: "always propose one's own value" };
/// Ballots of different servers can have the same number.
pub const SAME_BALLOTS: Mistake =
    Mistake { name: "same-ballots", about: "use the ballots of others" };

/// A number, and the server that uses it, so that no two proposals have the same.
pub type Ballot = (u64, Id);

/// What an acceptor must never forget.
#[derive(Clone, Copy, Debug)]
pub struct Acceptor<V> {
    /// It ignores all ballots below this one.
    pub promised: Ballot,
    /// What it has accepted last, and in which ballot.
    pub accepted: Option<(Ballot, V)>,
}

impl<V> Default for Acceptor<V> {
    fn default() -> Acceptor<V> {
        Acceptor { promised: (0, Id(0)), accepted: None }
    }
}

impl<V> Acceptor<V> {
    /// Promises to ignore all ballots below this one, unless it has promised more.
    pub fn prepare(&mut self, ballot: Ballot) -> bool {
        let may = ballot >= self.promised;
        self.promised = self.promised.max(ballot);
        may
    }

    /// Accepts a value, unless it has promised to ignore this ballot.
    pub fn accept(&mut self, ballot: Ballot, value: V) -> bool {
        let may = self.prepare(ballot);
        if may {
            self.accepted = Some((ballot, value));
        }
        may
    }
}

/// What servers say to each other.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// “Will you ignore all lower ballots?”
    Prepare(Ballot),
    /// “Yes, and this is what I have accepted.”
    Promise(Ballot, Option<(Ballot, Request)>),
    /// “Will you accept this?”
    Accept(Ballot, Request),
    /// “I have.”
    Accepted(Ballot),
    /// “Not in this ballot: I have promised a higher one.”
    Refused(Ballot, Ballot),
    /// “This is chosen.”
    Chosen(Ballot, Request),
}

/// A ballot of this server's own.
struct Proposal {
    ballot: Ballot,
    /// The servers that have promised, and then those that have accepted.
    responses: BTreeSet<Id>,
    /// The newest that any of them had accepted.
    newest: Option<(Ballot, Request)>,
    /// What it proposes, in the second phase.
    value: Option<Request>,
}

/// A server: proposer, acceptor and learner.
pub struct Paxos {
    me: Id,
    acceptor: Acceptor<Request>,
    proposal: Option<Proposal>,
    /// What is chosen, as far as it knows.
    chosen: Option<(Ballot, Request)>,
    /// The requests of its clients.
    waiting: Vec<Request>,
}

impl Server for Paxos {
    type Message = Message;
    type Disk = Acceptor<Request>;

    fn start(acceptor: Self::Disk, io: &mut Io<Paxos>) -> Paxos {
        Paxos { me: io.me(), acceptor, proposal: None, chosen: None, waiting: Vec::new() }
    }

    /// Its ballot has failed, or messages were lost.
    fn on_timer(&mut self, io: &mut Io<Paxos>) {
        if !self.waiting.is_empty() {
            self.propose(io);
        }
    }

    fn on_request(&mut self, request: Request, io: &mut Io<Paxos>) {
        self.waiting.push(request);
        match self.chosen {
            Some((ballot, value)) => self.choose(ballot, value, io),
            // A read has to ask, too: the others may have decided without this server.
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
                    // Its next ballot must be higher.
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

    fn describe(message: &Message) -> Words {
        match message {
            Message::Prepare((number, _)) => {
                Words::new("Prepare", *number, "will you ignore all lower ballots?")
            }
            Message::Promise((number, _), None) => {
                Words::new("Prepare yes", *number, "I will, and have accepted nothing")
            }
            Message::Promise((number, _), Some(((old, _), value))) => Words::new(
                "Prepare yes",
                *number,
                format!("I will, and accepted “{value}” in ballot {old}"),
            ),
            Message::Accept((number, _), value) => {
                Words::new("Accept", *number, format!("will you accept “{value}”?"))
            }
            Message::Accepted((number, _)) => {
                Words::new("Accept yes", *number, "I have accepted it")
            }
            Message::Refused((number, _), (higher, _)) => {
                Words::new("Accept no", *number, format!("I have promised ballot {higher}"))
            }
            Message::Chosen((number, _), value) => {
                Words::new("Chosen", *number, format!("“{value}” is chosen"))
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

    /// Begins a ballot that is higher than all that it knows.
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
            // Nothing can have been chosen, for a majority has accepted nothing.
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
        if let Some(value) = proposal.value.filter(|_| proposal.responses.len() > io.servers() / 2)
        {
            io.tell("log", format!("a majority has accepted “{value}”: it is chosen"));
            io.send_all(&Message::Chosen(ballot, value));
            self.choose(ballot, value, io);
        }
    }

    /// It knows what is chosen, and answers its clients.
    fn choose(&mut self, ballot: Ballot, value: Request, io: &mut Io<Paxos>) {
        self.proposal = None;
        let (_, value) = *self.chosen.get_or_insert((ballot, value));
        for request in self.waiting.drain(..) {
            let response = match request.value {
                None => ClientResponse::Value(value.value.filter(|_| value.key == request.key)),
                Some(_) if request == value => ClientResponse::Done,
                Some(_) => ClientResponse::Refused,
            };
            io.respond(request, response);
        }
    }
}
