//! Leases from one issuer (Gray and Cheriton, 1989), with clocks that drift.
//!
//! n1 grants a time-limited lease to one of the other servers, and to no other until the lease
//! expires. If the holder crashes, n1 waits for the expiry. No message announces the expiry: the
//! issuer and the holder each use their own clock, and the clocks disagree. So the holder stops
//! early, by as much as its clock may be slow, and counts the lease from its request, not from the
//! response.
//!
//! In practice the issuer is a Raft cluster such as Tenure. Here it is one server, which persists
//! the current lease on its disk.

use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: the holder uses the lease for its full duration, with no margin for clock drift.
pub const NO_MARGIN: Mistake = Mistake { name: "no-margin", about: "trust one's own clock" };
/// Mistake: the holder counts the lease from the arrival of the response, which is later than the
/// issuer starts counting.
pub const FROM_RESPONSE: Mistake =
    Mistake { name: "from-answer", about: "count from the response" };
/// Mistake: the issuer does not persist the lease, and so forgets it in a crash.
pub const FORGETFUL: Mistake = Mistake { name: "forgetful", about: "forget in a crash who has it" };

const ISSUER: Id = Id(0);
/// The maximum drift of a server's clock, in percent, relative to the clock of the server that
/// grants the lease.
const MAX_DRIFT: u64 = 20;
/// The holder of the lease and the expiry time, if a lease has been granted.
type Lease = Option<(Id, u64)>;

/// A message between the issuer and a server that wants the lease.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// A request to acquire or renew the lease, with the send time on the sender's clock.
    Ask(u64),
    /// The response that grants the lease, with the send time of the request.
    Granted(u64),
    /// The response that refuses the lease, with the current holder.
    Taken(Id),
}

/// A server of the lease protocol: n1 is the issuer, and all others compete for the lease.
pub struct Member {
    me: Id,
    /// The most recently granted lease. Only used on n1, the server that grants leases.
    lease: Lease,
    /// The time, on this server's own clock, until which it may use the lease. Unused on n1, the
    /// server that grants leases.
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

    /// Acknowledges a write if this server holds the lease, and refuses all other requests. The
    /// model stores no data to read.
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

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Ask(_) => MessageLabel::new("Ask", 0, "I want the lease"),
            Message::Granted(_) => MessageLabel::new("Ask yes", 0, "you have it"),
            Message::Taken(holder) => {
                MessageLabel::new("Ask no", holder.0 as u64 + 1, format!("{holder} has it"))
            }
        }
    }
}

impl Member {
    /// Returns the rate of this server's clock, in percent: n1's clock is correct, n2's is fast,
    /// and n3's is slow.
    fn rate(&self) -> u64 {
        [100, 100 + MAX_DRIFT, 100 - MAX_DRIFT][self.me.0 % 3]
    }

    fn clock_us(&self, io: &Io<Member>) -> u64 {
        io.now_us() * self.rate() / 100
    }

    /// Checks on this server's own clock whether it still holds the lease, and updates
    /// `self.holds`. Adds an event to the trace if the lease has just expired.
    fn look(&mut self, io: &mut Io<Member>) {
        let holds = self.clock_us(io) < self.until_us;
        if std::mem::replace(&mut self.holds, holds) && !holds {
            io.tell("leader", format!("the lease of {} is over, by its own clock", self.me));
        }
    }

    /// Sets the timer for the next request, or for the expiry of the lease if that is earlier.
    fn wait(&self, io: &mut Io<Member>) {
        let left_us = self.until_us.saturating_sub(self.clock_us(io));
        let heartbeat_us = io.times().heartbeat_us;
        let wait_us = if self.holds { heartbeat_us.min(left_us) } else { heartbeat_us };
        // Converts from this server's clock to simulated time, rounding up so that the timer does
        // not expire too early.
        io.wait_us(wait_us * 100 / self.rate() + 1);
    }
}
