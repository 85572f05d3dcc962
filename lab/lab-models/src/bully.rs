//! The bully algorithm (Garcia-Molina, 1982): every server has a number, and the highest one that
//! lives leads.
//!
//! A server that misses the leader asks all higher ones whether they live. Each that does answers,
//! and asks those above it in turn. A server that gets no response proclaims itself to all.
//!
//! As published, the algorithm assumes that messages arrive in time. If they do not, a partition
//! looks like the death of all others, and each side has its own leader: [`ANY_WINNER`]. The remedy
//! has two parts. A winner leads only when a majority follows it. And a follower promises to follow
//! nobody else for some time, so that the old leader, which counts the same time, has stopped
//! before the next one begins: a lease from a majority.

use std::collections::BTreeMap;

use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::view::{Part, View};

/// The algorithm as it was published.
pub const ANY_WINNER: Mistake = Mistake { name: "any-winner", about: "win without a majority" };
/// A majority is only needed to win, not to go on.
pub const STUBBORN: Mistake = Mistake { name: "stubborn", about: "lead on without a majority" };
/// A server that starts again has forgotten whom it follows.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget promises in a crash" };

/// What servers say to each other.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// “Does anybody above me live?”
    Election,
    /// “I do. Leave it to me.”
    Alive,
    /// “I lead, or would if you followed me.” Repeated as a heartbeat.
    Leader {
        /// When it was sent.
        sent_us: u64,
        /// Whether the sender says so for the first time.
        is_new: bool,
    },
    /// “I follow you”, in response to what was sent at that time.
    Follow {
        /// That time.
        sent_us: u64,
    },
}

/// What a server is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// It follows a leader, or waits for one.
    Follows(Option<Id>),
    /// It has asked the higher ones, and waits for a sign of life.
    Asks,
    /// It has proclaimed itself, and waits until a majority follows.
    Claims,
    /// It leads.
    Leads,
}

/// A server.
pub struct Bully {
    me: Id,
    state: State,
    /// It follows this server until that time, and no other.
    promise: (Id, u64),
    /// When the latest heartbeat was sent that each follower has answered.
    followers: BTreeMap<Id, u64>,
}

impl Server for Bully {
    type Message = Message;
    /// Whether the server has ever promised anything.
    type Disk = bool;

    fn start(has_promised: bool, io: &mut Io<Bully>) -> Bully {
        let me = io.me();
        // It may have followed somebody until a moment ago.
        let forgets = !has_promised || io.makes(FORGETFUL) || io.makes(ANY_WINNER);
        let free_us = if forgets { 0 } else { io.now_us() + io.times().timeout_us };
        let promise = (Id(usize::MAX), free_us);
        let mut bully =
            Bully { me, state: State::Follows(None), promise, followers: BTreeMap::new() };
        if me.0 + 1 == io.servers() {
            // Nobody is above it: there is nobody to ask.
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
            // A server never follows one that is below it. If there is no other leader, its own
            // timer runs out.
            Message::Leader { sent_us, .. } if from > self.me => self.on_leader(from, sent_us, io),
            Message::Follow { sent_us } if matches!(self.state, State::Claims | State::Leads) => {
                self.followers.insert(from, sent_us);
                self.count(io);
            }
            Message::Alive | Message::Leader { .. } | Message::Follow { .. } => {}
        }
    }

    /// Servers only elect, and keep nothing. A leader accepts what it is given, to show who would.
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

    fn describe(message: &Message) -> Words {
        match message {
            Message::Election => Words::new("Election", 0, "does anybody above me live?"),
            Message::Alive => Words::new("Election yes", 0, "I do, leave it to me"),
            Message::Leader { is_new: true, .. } => {
                Words::new("Leader", 0, "I am the highest: follow me")
            }
            Message::Leader { .. } => Words::new("Heartbeat", 0, "I am still there"),
            Message::Follow { .. } => Words::new("Heartbeat yes", 0, "I follow you"),
        }
    }
}

impl Bully {
    /// Asks all that are above it whether they live.
    fn ask(&mut self, io: &mut Io<Bully>) {
        self.state = State::Asks;
        for higher in io.others().filter(|other| *other > self.me) {
            io.send(higher, Message::Election);
        }
        // There and back, and some more.
        io.wait_us(3 * io.times().delay_us);
    }

    /// Nobody above it lives.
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

    /// Says that it is there. It also follows itself, if it has promised that to nobody else.
    fn beat(&mut self, io: &mut Io<Bully>, is_new: bool) {
        let now_us = io.now_us();
        if self.can_follow(self.me, now_us) {
            self.follow(self.me, io);
            self.followers.insert(self.me, now_us);
        }
        io.send_all(&Message::Leader { sent_us: now_us, is_new });
        let sure_us = self.count(io).saturating_sub(now_us);
        let heartbeat_us = io.times().heartbeat_us;
        // Its time may be over before the next heartbeat.
        io.wait_us(if self.state == State::Leads && sure_us > 0 {
            heartbeat_us.min(sure_us)
        } else {
            heartbeat_us
        });
    }

    /// Begins or ceases to lead. Returns until when it is sure that a majority follows.
    fn count(&mut self, io: &mut Io<Bully>) -> u64 {
        let now_us = io.now_us();
        let timeout_us = io.times().timeout_us;
        let mut answered: Vec<u64> = self.followers.values().copied().collect();
        answered.sort_unstable_by(|one, other| other.cmp(one));
        // A majority has answered what was sent then, or later. They follow for some time from when
        // they got it.
        let sure_until_us =
            answered.get(io.servers() / 2).map_or(0, |sent_us| sent_us + timeout_us);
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

    /// A higher one leads, or wants to.
    fn on_leader(&mut self, leader: Id, sent_us: u64, io: &mut Io<Bully>) {
        let was_leader = self.state == State::Leads;
        if was_leader {
            io.tell("leader", format!("{} no longer leads: {leader} is above it", self.me));
        }
        // It gives up what it has promised itself.
        if self.can_follow(leader, io.now_us()) || self.promise.0 == self.me || io.makes(ANY_WINNER)
        {
            self.follow(leader, io);
            self.state = State::Follows(Some(leader));
            io.send(leader, Message::Follow { sent_us });
            io.set_election_timer();
        }
    }
}
