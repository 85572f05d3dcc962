//! Leases from one issuer (Gray and Cheriton, 1989), with clocks that drift.
//!
//! n1 gives a lease to one of the others, for a time. While it runs, nobody else gets it. If the
//! holder dies, n1 waits until the time is over. Nobody has to be told that it is: both look at
//! their own clocks, which do not agree. So the holder stops a little earlier, by as much as its
//! clock may be slow, and counts from when it asked, not from when it was answered.
//!
//! In practice the issuer is a group that runs Raft, such as Tenure. This one writes to its disk
//! who has the lease.

use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::view::{Part, View};

/// The holder uses the lease to the last moment by its own clock.
pub const NO_MARGIN: Mistake = Mistake { name: "no-margin", about: "trust one's own clock" };
/// The time of the lease begins for its holder when it hears of it, and for the issuer before.
pub const FROM_RESPONSE: Mistake =
    Mistake { name: "from-answer", about: "count from the response" };
/// The issuer has forgotten in a crash that somebody has the lease.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget in a crash who has it" };

const ISSUER: Id = Id(0);
/// A clock is at most so much faster or slower than that of the issuer, in percent.
const MAX_DRIFT: u64 = 20;
/// The holder of the lease, and until when it has it.
type Lease = Option<(Id, u64)>;

/// What servers say to each other.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// “I want the lease, or want to keep it”, at that time by the sender's clock.
    Ask(u64),
    /// “You have it”, in response to what was asked at that time.
    Granted(u64),
    /// “This one has it.”
    Taken(Id),
}

/// A server: n1 issues the lease, and all others want it.
pub struct Member {
    me: Id,
    /// The issuer: who has the lease.
    lease: Lease,
    /// The others: until when they may use it, by their own clock.
    until_us: u64,
    holds: bool,
}

impl Server for Member {
    type Message = Message;
    type Disk = Lease;

    fn start(lease: Lease, io: &mut Io<Member>) -> Member {
        let member = Member { me: io.me(), lease, until_us: 0, holds: false };
        if member.me != ISSUER {
            io.wait_randomly();
        }
        member
    }

    fn on_timer(&mut self, io: &mut Io<Member>) {
        if self.me != ISSUER {
            self.look(io);
            io.send(ISSUER, Message::Ask(self.clock_us(io)));
            self.wait(io);
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Member>) {
        match message {
            Message::Ask(asked_us) => {
                let now_us = io.now_us();
                match self.lease {
                    Some((holder, until_us)) if holder != from && now_us < until_us => {
                        io.send(from, Message::Taken(holder));
                    }
                    before => {
                        if before.is_none_or(|(holder, _)| holder != from) {
                            io.tell("leader", format!("n1 gives the lease to {from}"));
                        }
                        self.lease = Some((from, now_us + io.times().timeout_us));
                        if !io.makes(FORGETFUL) {
                            io.write(self.lease);
                        }
                        io.send(from, Message::Granted(asked_us));
                    }
                }
            }
            Message::Granted(asked_us) => {
                let from_us = if io.makes(FROM_RESPONSE) { self.clock_us(io) } else { asked_us };
                let margin = if io.makes(NO_MARGIN) { 0 } else { MAX_DRIFT };
                let until_us = from_us + io.times().timeout_us * (100 - margin) / 100;
                self.until_us = self.until_us.max(until_us);
                self.look(io);
                self.wait(io);
            }
            Message::Taken(_) => {}
        }
    }

    /// Only the holder does what clients want. There is nothing to read.
    fn on_request(&mut self, request: Request, io: &mut Io<Member>) {
        self.look(io);
        let accepts = self.holds && request.value.is_some();
        io.respond(request, if accepts { ClientResponse::Done } else { ClientResponse::Refused });
    }

    fn view(&self) -> View {
        let number = |id: Id| id.0 as u64 + 1;
        let (part, does, term) = match (self.me, self.lease) {
            (ISSUER, None) => (Part::Follows, "issuer", 0),
            (ISSUER, Some((holder, _))) => (Part::Follows, "issuer", number(holder)),
            _ if self.holds => (Part::Leads, "holds it", number(self.me)),
            _ => (Part::Follows, "wants it", 0),
        };
        View { part, does, term, ..View::default() }
    }

    fn describe(message: &Message) -> Words {
        match message {
            Message::Ask(_) => Words::new("Ask", 0, "I want the lease"),
            Message::Granted(_) => Words::new("Ask yes", 0, "you have it"),
            Message::Taken(holder) => {
                Words::new("Ask no", holder.0 as u64 + 1, format!("{holder} has it"))
            }
        }
    }
}

impl Member {
    /// How fast its clock runs, in percent: that of n1 is right, that of n2 too fast, and that of
    /// n3 too slow.
    fn rate(&self) -> u64 {
        [100, 100 + MAX_DRIFT, 100 - MAX_DRIFT][self.me.0 % 3]
    }

    fn clock_us(&self, io: &Io<Member>) -> u64 {
        io.now_us() * self.rate() / 100
    }

    /// Whether it still has the lease, by its own clock.
    fn look(&mut self, io: &mut Io<Member>) {
        let holds = self.clock_us(io) < self.until_us;
        if std::mem::replace(&mut self.holds, holds) && !holds {
            io.tell("leader", format!("the lease of {} is over, by its own clock", self.me));
        }
    }

    /// Until it asks again, or until its lease is over.
    fn wait(&self, io: &mut Io<Member>) {
        let left_us = self.until_us.saturating_sub(self.clock_us(io));
        let heartbeat_us = io.times().heartbeat_us;
        let wait_us = if self.holds { heartbeat_us.min(left_us) } else { heartbeat_us };
        // A slow clock also makes it wait for longer. Rounded up, or it would wake up a moment too
        // early.
        io.wait_us(wait_us * 100 / self.rate() + 1);
    }
}
