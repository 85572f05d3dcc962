//! The bully algorithm (Garcia-Molina, 1982): every server has an id, and the live server with the
//! highest id is the leader.
//!
//! A server that times out waiting for the leader sends `Election` to all servers with higher ids.
//! Each live one responds, and starts an election of its own. A server that gets no response
//! announces itself as the leader.
//!
//! As published, the algorithm assumes that messages arrive in time. Otherwise a partition is
//! indistinguishable from a crash of all servers on the other side, and each side elects its own
//! leader: [`ANY_WINNER`]. The remedy has two parts. First, a winner leads only while a majority
//! follows it. Second, a follower promises not to follow another server for one timeout. The old
//! leader measures the same timeout, and so steps down before the next leader starts. In effect,
//! the leader has a lease from a majority.

use std::collections::BTreeMap;

use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: the winner of an election leads without a majority, as in the published algorithm.
pub const ANY_WINNER: Mistake = Mistake { name: "any-winner", about: "win without a majority" };
/// Mistake: a leader needs a majority to win, but does not step down when it loses the majority.
pub const STUBBORN: Mistake = Mistake { name: "stubborn", about: "lead on without a majority" };
/// Mistake: a restarted server ignores that it may have promised to follow a leader before its
/// crash.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget promises in a crash" };

/// A message of the bully algorithm.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// A request to all servers with higher ids, to find out whether any of them is alive.
    Election,
    /// The response to `Election`: the sender is alive, and takes over the election.
    Alive,
    /// The announcement that the sender leads, or will lead once a majority follows it. Repeated as
    /// a heartbeat.
    Leader {
        /// The send time, in microseconds.
        sent_us: u64,
        /// Whether this is the first announcement, as opposed to a heartbeat.
        is_new: bool,
    },
    /// The response to `Leader`: the sender promises to follow that leader for one timeout.
    Follow {
        /// The send time of the `Leader` message, from which the leader counts its lease.
        sent_us: u64,
    },
}

/// A server's role in the election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The server follows this leader, or waits for one if `None`.
    Follows(Option<Id>),
    /// The server has sent `Election` to all servers with higher ids, and waits for a response.
    Asks,
    /// The server has announced itself as the leader, and waits until a majority follows it.
    Claims,
    /// The server is the leader.
    Leads,
}

/// A server that runs the bully algorithm.
pub struct Bully {
    me: Id,
    state: State,
    /// The leader that this server has promised to follow, and the time until which it may follow
    /// no other.
    promise: (Id, u64),
    /// For each follower, the send time of the latest heartbeat that it has acknowledged.
    followers: BTreeMap<Id, u64>,
}

impl Server for Bully {
    type Message = Message;
    /// The persistent state: whether the server has ever promised to follow a leader.
    type Disk = bool;

    fn start(has_promised: bool, io: &mut Io<Bully>) -> Bully {
        let me = io.me();
        // A promise from before the crash may still be valid, so the server follows no leader for
        // one timeout.
        let forgets = !has_promised || io.makes(FORGETFUL) || io.makes(ANY_WINNER);
        let free_us = if forgets { 0 } else { io.now_us() + io.times().timeout_us };
        let promise = (Id(usize::MAX), free_us);
        let mut bully =
            Bully { me, state: State::Follows(None), promise, followers: BTreeMap::new() };
        if me.0 + 1 == io.servers() {
            // The server with the highest id needs no election.
            bully.claim(io);
        } else {
            io.set_election_timer();
        }
        bully
    }

    fn on_timer(&mut self, io: &mut Io<Bully>) {
        match self.state {
            State::Follows(_) => {
                io.tell(
                    "vote",
                    format!("{} hears no leader, and asks all that are above it", self.me),
                );
                self.ask(io);
            }
            State::Asks => self.claim(io),
            State::Claims | State::Leads => self.beat(io, false),
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Bully>) {
        match message {
            Message::Election => {
                io.send(from, Message::Alive);
                if let State::Follows(_) = self.state {
                    self.ask(io);
                }
            }
            Message::Alive if self.state == State::Asks => {
                self.state = State::Follows(None);
                io.set_election_timer();
            }
            // A server never follows a lower id. If no higher server leads, this server's own timer
            // expires and it starts an election.
            Message::Leader { sent_us, .. } if from > self.me => self.on_leader(from, sent_us, io),
            Message::Follow { sent_us } if matches!(self.state, State::Claims | State::Leads) => {
                self.followers.insert(from, sent_us);
                self.count(io);
            }
            Message::Alive | Message::Leader { .. } | Message::Follow { .. } => {}
        }
    }

    /// Acknowledges a write if this server is the leader, and refuses all other requests. The model
    /// stores no data; it only shows which servers would accept writes.
    fn on_request(&mut self, request: Request, io: &mut Io<Bully>) {
        let accepts = self.state == State::Leads && request.value.is_some();
        let response = if accepts { ClientResponse::Done } else { ClientResponse::Refused };
        io.respond(request, response);
    }

    fn view(&self) -> View {
        let number = |id: Id| id.0 as u64 + 1;
        let (part, does, term) = match self.state {
            State::Follows(None) => (Part::Follows, "waits", 0),
            State::Follows(Some(leader)) => (Part::Follows, "follows", number(leader)),
            State::Asks => (Part::Tries, "asks", 0),
            State::Claims => (Part::Tries, "claims", number(self.me)),
            State::Leads => (Part::Leads, "leads", number(self.me)),
        };
        View { part, does, term, ..View::default() }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Election => MessageLabel::new("Election", 0, "does anybody above me live?"),
            Message::Alive => MessageLabel::new("Election yes", 0, "I do, leave it to me"),
            Message::Leader { is_new: true, .. } => {
                MessageLabel::new("Leader", 0, "I am the highest: follow me")
            }
            Message::Leader { .. } => MessageLabel::new("Heartbeat", 0, "I am still there"),
            Message::Follow { .. } => MessageLabel::new("Heartbeat yes", 0, "I follow you"),
        }
    }
}

impl Bully {
    /// Starts an election: sends `Election` to all servers with higher ids.
    fn ask(&mut self, io: &mut Io<Bully>) {
        self.state = State::Asks;
        for higher in io.others().filter(|other| *other > self.me) {
            io.send(higher, Message::Election);
        }
        // The timeout is one round trip plus a margin.
        io.wait_us(3 * io.times().delay_us);
    }

    /// Announces this server as the leader, because no server with a higher id is known to be
    /// alive.
    fn claim(&mut self, io: &mut Io<Bully>) {
        self.followers.clear();
        self.state = if io.makes(ANY_WINNER) { State::Leads } else { State::Claims };
        if self.state == State::Leads {
            io.tell("leader", format!("{} hears nobody above it, and leads", self.me));
        } else {
            io.tell(
                "vote",
                format!("{} hears nobody above it, and asks all to follow it", self.me),
            );
        }
        self.beat(io, true);
    }

    /// Broadcasts a heartbeat and sets the timer. The server counts as its own follower, unless it
    /// has promised to follow another.
    fn beat(&mut self, io: &mut Io<Bully>, is_new: bool) {
        let now_us = io.now_us();
        if self.can_follow(self.me, now_us) {
            self.follow(self.me, io);
            self.followers.insert(self.me, now_us);
        }
        io.send_all(&Message::Leader { sent_us: now_us, is_new });
        let sure_us = self.count(io).saturating_sub(now_us);
        let heartbeat_us = io.times().heartbeat_us;
        // The lease may expire before the next heartbeat, and the leader must then step down on
        // time.
        io.wait_us(if self.state == State::Leads && sure_us > 0 {
            heartbeat_us.min(sure_us)
        } else {
            heartbeat_us
        });
    }

    /// Makes this server the leader if a majority has promised to follow it, or makes it step down
    /// if not. Returns the time until which it can rely on a majority's promises.
    fn count(&mut self, io: &mut Io<Bully>) -> u64 {
        let now_us = io.now_us();
        let timeout_us = io.times().timeout_us;
        let mut acknowledged: Vec<u64> = self.followers.values().copied().collect();
        acknowledged.sort_unstable_by(|one, other| other.cmp(one));
        // A majority has acknowledged a heartbeat that was sent at this time or later. Each promise
        // lasts for one timeout from its receipt, so at least that long from the send time.
        let sure_until_us =
            acknowledged.get(io.servers() / 2).map_or(0, |sent_us| sent_us + timeout_us);
        let has_majority = sure_until_us > now_us || io.makes(ANY_WINNER);
        if has_majority && self.state == State::Claims {
            self.state = State::Leads;
            io.tell("leader", format!("{} leads: a majority follows it", self.me));
        } else if !has_majority && self.state == State::Leads && !io.makes(STUBBORN) {
            self.state = State::Claims;
            io.tell("leader", format!("{} no longer leads: no majority answers it", self.me));
        }
        sure_until_us
    }

    fn can_follow(&self, leader: Id, now_us: u64) -> bool {
        let (promised, until_us) = self.promise;
        promised == leader || now_us >= until_us
    }

    fn follow(&mut self, leader: Id, io: &mut Io<Bully>) {
        self.promise = (leader, io.now_us() + io.times().timeout_us);
        io.write(true);
    }

    /// Handles a `Leader` message from a server with a higher id: follows that server, unless this
    /// server is still bound by a promise to follow a different one.
    fn on_leader(&mut self, leader: Id, sent_us: u64, io: &mut Io<Bully>) {
        let was_leader = self.state == State::Leads;
        if was_leader {
            io.tell("leader", format!("{} no longer leads: {leader} is above it", self.me));
        }
        // A server may withdraw a promise that it has made to itself.
        if self.can_follow(leader, io.now_us()) || self.promise.0 == self.me || io.makes(ANY_WINNER)
        {
            self.follow(leader, io);
            self.state = State::Follows(Some(leader));
            io.send(leader, Message::Follow { sent_us });
            io.set_election_timer();
        }
    }
}
