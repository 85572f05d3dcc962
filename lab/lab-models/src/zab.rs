//! Leader election as in ZAB, ZooKeeper's protocol (Junqueira, Reed and Serafini, 2011). It
//! resembles [`bully`](crate::bully), but the server with the newest transactions wins, and a
//! majority must agree.
//!
//! A server's id says nothing about its log. If the highest id wins, the leader may lack
//! acknowledged writes, and all other servers adopt its log: [`BY_NUMBER`].
//!
//! Each leader has its own epoch, which a majority must promise to follow; a server promises each
//! epoch only once. The leader then sends its log, and a transaction is committed when a majority
//! has it on disk. The real protocol sends differences; this model always sends the whole log, to
//! keep the code short.

use std::collections::{BTreeMap, BTreeSet};

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: the server with the highest id wins, however old its log is.
pub const BY_NUMBER: Mistake = Mistake { name: "by-number", about: "elect by number alone" };
/// Mistake: a follower acknowledges transactions that it has only in memory.
pub const NO_DISK: Mistake = Mistake { name: "no-disk", about: "answer before the disk has it" };

/// The key by which elections compare logs: the epoch of the leader that sent the log, and then the
/// log's length.
type Newness = (u64, usize);

/// A message of the ZAB model. Its first number is the epoch.
#[derive(Clone, Debug)]
pub enum Message {
    /// A candidate's request for votes: the epoch that it wants to lead, and how recent its log is.
    Elect(u64, Newness),
    /// The response to `Elect`: the epoch, and whether the vote is granted. A server refuses if it
    /// has a newer log than the candidate, or an equal log and a higher id.
    Vote(u64, bool),
    /// The leader's whole log, and the number of committed entries. Repeated as a heartbeat.
    Lead(u64, Vec<Logged>, usize),
    /// A follower's response to `Lead`, with the length of its log.
    Have(u64, usize),
    /// A client request, forwarded to the leader.
    Forward(Request),
}

/// The persistent state of a server.
#[derive(Clone, Default, Debug)]
pub struct Disk {
    /// The latest epoch that the server has promised to follow.
    promised: u64,
    /// The epoch of the leader from which this server has its current log.
    sent_in: u64,
    log: Vec<Logged>,
}

/// A server of the ZAB model.
pub struct Zab {
    me: Id,
    disk: Disk,
    part: Part,
    leader: Option<Id>,
    votes: BTreeSet<Id>,
    /// On the leader, the log length of each server, including its own.
    lengths: BTreeMap<Id, usize>,
    settled: usize,
}

impl Server for Zab {
    type Message = Message;
    type Disk = Disk;

    fn start(disk: Disk, io: &mut Io<Zab>) -> Zab {
        io.set_election_timer();
        let votes = BTreeSet::new();
        let lengths = BTreeMap::new();
        Zab { me: io.me(), disk, part: Part::Follows, leader: None, votes, lengths, settled: 0 }
    }

    fn on_timer(&mut self, io: &mut Io<Zab>) {
        if self.part == Part::Leads { self.beat(io) } else { self.elect(io) }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Zab>) {
        match message {
            Message::Elect(epoch, newness) => self.on_elect(from, epoch, newness, io),
            Message::Vote(epoch, agrees)
                if epoch == self.disk.promised && self.part == Part::Tries =>
            {
                if agrees {
                    self.votes.insert(from);
                    self.count_votes(io);
                } else {
                    self.follow(None, io);
                }
            }
            Message::Lead(epoch, log, settled) => self.on_lead(from, epoch, log, settled, io),
            Message::Have(epoch, length)
                if epoch == self.disk.promised && self.part == Part::Leads =>
            {
                let known = self.lengths.entry(from).or_default();
                *known = length.max(*known);
                self.settle(io);
            }
            Message::Forward(request) => self.on_request(request, io),
            Message::Vote(..) | Message::Have(..) => {}
        }
    }

    /// Appends a request to the log on the leader, or forwards it there. Reads are logged too, so
    /// that they observe all earlier writes.
    fn on_request(&mut self, request: Request, io: &mut Io<Zab>) {
        match self.leader {
            Some(leader) if leader == self.me => {
                self.disk.log.push(Logged { term: self.disk.promised, request });
                io.write(self.disk.clone());
                self.beat(io);
            }
            Some(leader) => io.send(leader, Message::Forward(request)),
            None => io.respond(request, ClientResponse::Refused),
        }
    }

    fn view(&self) -> View {
        let does = match (self.part, self.leader) {
            (Part::Leads, _) => "leads",
            (Part::Tries, _) => "candidate",
            (Part::Follows, Some(_)) => "follows",
            (Part::Follows, None) => "waits",
        };
        let term = self.disk.promised;
        let log = entries(&self.disk.log);
        View {
            part: self.part,
            does,
            term,
            epoch: term,
            log,
            settled: self.settled,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Elect(epoch, (_, length)) => MessageLabel::new(
                "Elect",
                *epoch,
                format!("follow me? I have {length} transactions"),
            ),
            Message::Vote(epoch, true) => MessageLabel::new("Elect yes", *epoch, "I follow you"),
            Message::Vote(epoch, false) => MessageLabel::new("Elect no", *epoch, "I know better"),
            Message::Lead(epoch, log, settled) => {
                let text =
                    format!("the log has {} transactions, {settled} of them settled", log.len());
                MessageLabel::new(
                    if log.len() > *settled { "Log" } else { "Heartbeat" },
                    *epoch,
                    text,
                )
            }
            Message::Have(epoch, length) => {
                MessageLabel::new("Log yes", *epoch, format!("I have {length}"))
            }
            Message::Forward(request) => MessageLabel::new("Forward", 0, request.to_string()),
        }
    }
}

impl Zab {
    fn newness(&self) -> Newness {
        (self.disk.sent_in, self.disk.log.len())
    }

    fn elect(&mut self, io: &mut Io<Zab>) {
        self.disk.promised += 1;
        io.write(self.disk.clone());
        (self.part, self.leader, self.votes) = (Part::Tries, None, BTreeSet::from([self.me]));
        io.tell("vote", format!("{} wants to lead epoch {}", self.me, self.disk.promised));
        io.send_all(&Message::Elect(self.disk.promised, self.newness()));
        io.set_election_timer();
    }

    /// Handles a request for a vote. A server that is stronger than the candidate (it has a newer
    /// log, or an equal log and a higher id) refuses, and starts its own election.
    fn on_elect(&mut self, from: Id, epoch: u64, newness: Newness, io: &mut Io<Zab>) {
        let is_stronger = if io.makes(BY_NUMBER) {
            self.me > from
        } else {
            (self.newness(), self.me) > (newness, from)
        };
        // Two candidates may want the same epoch. The stronger one then moves on to the next epoch,
        // in which the other votes for it.
        let is_late =
            epoch < self.disk.promised || epoch == self.disk.promised && self.part != Part::Tries;
        if is_late || (epoch == self.disk.promised && !is_stronger) {
            return;
        }
        if is_stronger {
            io.tell("vote", format!("{} is stronger than {from}", self.me));
            io.send(from, Message::Vote(epoch, false));
            self.disk.promised = epoch;
            self.elect(io);
        } else {
            self.disk.promised = epoch;
            io.write(self.disk.clone());
            io.send(from, Message::Vote(epoch, true));
            self.follow(None, io);
        }
    }

    fn follow(&mut self, leader: Option<Id>, io: &mut Io<Zab>) {
        if self.part == Part::Leads {
            io.tell("leader", format!("{} no longer leads", self.me));
        }
        (self.part, self.leader) = (Part::Follows, leader);
        io.set_election_timer();
    }

    fn count_votes(&mut self, io: &mut Io<Zab>) {
        if self.votes.len() > io.servers() / 2 {
            io.tell("leader", format!("{} leads epoch {}", self.me, self.disk.promised));
            (self.part, self.leader) = (Part::Leads, Some(self.me));
            self.disk.sent_in = self.disk.promised;
            self.lengths.clear();
            io.write(self.disk.clone());
            self.beat(io);
        }
    }

    fn beat(&mut self, io: &mut Io<Zab>) {
        self.lengths.insert(self.me, self.disk.log.len());
        io.send_all(&Message::Lead(self.disk.promised, self.disk.log.clone(), self.settled));
        io.wait_us(io.times().heartbeat_us);
        self.settle(io);
    }

    fn on_lead(
        &mut self,
        from: Id,
        epoch: u64,
        log: Vec<Logged>,
        settled: usize,
        io: &mut Io<Zab>,
    ) {
        // Ignore an earlier leader, and a reordered message with a shorter log.
        let is_old = epoch < self.disk.promised
            || epoch == self.disk.sent_in && log.len() < self.disk.log.len();
        if is_old {
            return;
        }
        if (epoch, &log) != (self.disk.sent_in, &self.disk.log) {
            let has_lost = self.disk.log.iter().zip(&log).any(|(mine, new)| mine != new)
                || self.disk.log.len() > log.len();
            if has_lost {
                io.tell("log", format!("{} drops transactions: {from} has others", self.me));
            }
            self.disk = Disk { promised: epoch, sent_in: epoch, log };
            if !io.makes(NO_DISK) {
                io.write(self.disk.clone());
            }
        }
        self.settled = settled.min(self.disk.log.len());
        io.send(from, Message::Have(epoch, self.disk.log.len()));
        self.follow(Some(from), io);
    }

    /// Commits the transactions that a majority has, and responds to their clients.
    fn settle(&mut self, io: &mut Io<Zab>) {
        let mut lengths: Vec<usize> = self.lengths.values().copied().collect();
        lengths.sort_unstable_by(|one, other| other.cmp(one));
        let settled = lengths.get(io.servers() / 2).copied().unwrap_or(0).max(self.settled);
        for at in self.settled..settled {
            let Logged { term, request } = self.disk.log[at];
            // A leader responds only to the requests that it has appended itself.
            if term == self.disk.promised {
                io.respond(request, respond_after(&self.disk.log[..at], request));
            }
        }
        self.settled = settled;
    }
}
