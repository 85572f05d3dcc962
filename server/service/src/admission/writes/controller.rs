//! Decides when each write is proposed. This is a value without clock, task or lock.
//!
//! A write first waits for its [rates](super::rates), and then in a fair queue for a share of the
//! [window](super::window), or for its turn among the [long writes](super::long_writes). The inputs
//! are arrivals, cancellations, completions and the time. After each, the caller must take all
//! [decisions](Controller::poll).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_net::DelaySample;
use tenure_store::{Cost, Work};
use tokio::time::{Duration, Instant};

use super::WriteId;
use super::bill::{Bill, RateTable};
use super::long_writes::{LONG_BYTES, LongWrites};
use super::queue::{Queue, Slot};
use super::rates::{Payment, Rates, Wait};
use super::window::{Window, share_bytes};
use crate::admission::client_id::ClientId;
use crate::admission::scheduler::Ticket;
use crate::error::Limit;

/// A write that has arrived.
pub(super) struct Write {
    client: ClientId,
    estimate: Cost,
    share_bytes: usize,
    payment: Option<Box<Payment>>,
    /// The time at which the client stops waiting.
    deadline: Option<Instant>,
}

/// A write that may be proposed, and must then be [completed](Controller::complete).
pub(super) struct Admitted {
    write: Write,
    slot: Slot,
    pub(super) at: Instant,
    in_flight_bytes: usize,
}

/// The outcome of an admitted write.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Executed(Work),
    NotExecuted,
    Unknown,
}

/// The member's measurements when a write completes.
#[derive(Clone, Copy, Default)]
pub(super) struct Measured {
    /// The latency that distance and disks explain.
    pub(super) base: Duration,
    /// The same without any load.
    pub(super) idle: Duration,
    /// The time for which the write has waited for this member's disk or state machine.
    pub(super) local: Duration,
    /// The index of the last applied entry.
    pub(super) applied: u64,
}

struct Waiting {
    write: Write,
    place: Place,
    expires: Option<Instant>,
}

#[derive(Clone, Copy)]
enum Place {
    Rate(Ticket),
    Window(Ticket),
    /// Among the late writes, with this deadline.
    Late(Instant),
}

/// The writes that wait at one member, or are in flight.
pub(super) struct Controller {
    rates: Rates,
    window: Window,
    queue: Queue,
    long: LongWrites,
    /// The writes that would miss their deadlines at the present `latency`. They wait until all
    /// others are done, or a lasting overload would execute only writes whose clients have left.
    late: BTreeSet<(Instant, WriteId)>,
    latency: Duration,
    waiting: BTreeMap<WriteId, Waiting>,
    expiries: BTreeSet<(Instant, WriteId)>,
    last_id: WriteId,
    /// The time without any executed write after which the cluster is taken to be unavailable.
    request_timeout: Duration,
    executed_at: Instant,
}

impl Write {
    pub(super) fn new(
        client: ClientId,
        estimate: Cost,
        bill: Option<&Bill>,
        deadline: Option<Instant>,
    ) -> Write {
        let payment = bill.and_then(|bill| Payment::new(bill.clone(), estimate));
        Write {
            client,
            estimate,
            share_bytes: share_bytes(&estimate),
            payment: payment.map(Box::new),
            deadline,
        }
    }
}

impl Controller {
    pub(super) fn new(
        now: Instant,
        election_timeout: Duration,
        request_timeout: Duration,
    ) -> Controller {
        let window = Window::new(election_timeout);
        Controller {
            rates: Rates::default(),
            queue: Queue::new(window.bytes(), window.reserve_bytes()),
            window,
            long: LongWrites::new(),
            late: BTreeSet::new(),
            latency: Duration::ZERO,
            waiting: BTreeMap::new(),
            expiries: BTreeSet::new(),
            last_id: WriteId(0),
            request_timeout,
            executed_at: now,
        }
    }

    /// Admits a write at once, or returns the id under which it waits.
    pub(super) fn arrive(&mut self, now: Instant, write: Write) -> Result<Admitted, WriteId> {
        self.last_id.0 += 1;
        let id = self.last_id;
        self.advance(now, id, write, false).ok_or(id)
    }

    /// Forgets a write that is still waiting.
    pub(super) fn cancel(&mut self, now: Instant, id: WriteId) {
        let Waiting { write, place, .. } = self.take_waiting(id);
        match (place, &write.payment) {
            (Place::Window(ticket), _) => self.queue_of(&write).remove(ticket),
            (Place::Late(_), _) => {}
            (Place::Rate(ticket), Some(payment)) => self.rates.withdraw(now, payment, ticket),
            (Place::Rate(_), None) => unreachable!("only a write with a bill waits for a rate"),
        }
        self.settle(now, &write, Outcome::NotExecuted);
    }

    /// Ends a write that was admitted.
    pub(super) fn complete(
        &mut self,
        now: Instant,
        admitted: &Admitted,
        outcome: Outcome,
        measured: Measured,
    ) {
        let latency = now - admitted.at;
        if let Outcome::Executed(_) | Outcome::Unknown = outcome {
            let sample = DelaySample {
                bytes: admitted.write.share_bytes,
                // The last write of a batch completes alone, but has not waited alone.
                in_flight_bytes: admitted.in_flight_bytes.max(self.in_flight_bytes()),
                delay: latency.saturating_sub(measured.base + measured.local),
                base_delay: measured.base,
            };
            self.window.on_completed(sample, latency, measured.idle);
            self.queue.capacity = self.window.bytes();
            self.queue.reserve = self.window.reserve_bytes();
        }
        let write = &admitted.write;
        self.settle(now, write, outcome);
        let counted = match outcome {
            Outcome::Executed(work) => share_bytes(&write.estimate.settled(work)),
            Outcome::Unknown => write.share_bytes,
            Outcome::NotExecuted => 0,
        };
        self.queue_of(write).release(&admitted.slot, counted);
        if let Outcome::Executed(work) = outcome {
            self.executed_at = now;
            self.latency = latency;
            if counted.min(write.share_bytes) > LONG_BYTES {
                let taken = latency.saturating_sub(measured.base);
                self.long.on_executed(now, work, taken, measured.applied);
            }
        }
    }

    /// Returns the next decision about a waiting write: its admission, or the limit that refuses
    /// it.
    pub(super) fn poll(&mut self, now: Instant) -> Option<(WriteId, Result<Admitted, Limit>)> {
        self.long.on_time(now);
        while let Some(id) = self.rates.pop(now) {
            let write = self.take_waiting(id).write;
            if let Some(admitted) = self.advance(now, id, write, true) {
                return Some((id, Ok(admitted)));
            }
        }
        if let Some((id, slot)) = self.pop(now).or_else(|| self.long.queue.pop()) {
            let write = self.take_waiting(id).write;
            return Some((id, Ok(self.admit(now, write, slot))));
        }
        self.expire(now).map(|(id, limit)| (id, Err(limit)))
    }

    /// The time at which [`Self::poll`] must be called even without another input.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let expiry = self.expiries.first().map(|&(at, _)| at);
        [expiry, self.rates.next_deadline(), self.long.next_deadline()].into_iter().flatten().min()
    }

    /// The total share of the writes in flight.
    pub(super) fn in_flight_bytes(&self) -> usize {
        self.queue.in_flight_bytes() + self.long.queue.in_flight_bytes()
    }

    pub(super) fn rates(&self) -> &Arc<RateTable> {
        self.rates.table()
    }

    pub(super) fn set_rates(&mut self, now: Instant, table: RateTable) {
        self.rates.set_table(now, table);
    }

    /// Charges a write's rates what it finally owes.
    fn settle(&mut self, now: Instant, write: &Write, outcome: Outcome) {
        let Some(payment) = &write.payment else { return };
        let cost = match outcome {
            Outcome::Executed(work) => Some(write.estimate.settled(work)),
            Outcome::Unknown => Some(payment.request()),
            Outcome::NotExecuted => None,
        };
        self.rates.settle(now, payment, cost.as_ref());
    }

    /// Takes a write through its remaining rates and into the window, or queues it on the way.
    fn advance(
        &mut self,
        now: Instant,
        id: WriteId,
        mut write: Write,
        has_turn: bool,
    ) -> Option<Admitted> {
        if let Some(payment) = &mut write.payment
            && let Err(wait) = self.rates.pay(now, id, write.client, payment, has_turn)
        {
            let Wait { ticket, expires } = wait;
            self.put_waiting(id, Waiting { write, place: Place::Rate(ticket), expires });
            return None;
        }
        let ticket = match self.queue_of(&write).push(id, write.client, write.share_bytes) {
            Ok(slot) => return Some(self.admit(now, write, slot)),
            Err(ticket) => ticket,
        };
        let place = Place::Window(ticket);
        self.put_waiting(id, Waiting { write, place, expires: Some(now + self.request_timeout) });
        None
    }

    /// Returns the next write for the window, if there is room.
    fn pop(&mut self, now: Instant) -> Option<(WriteId, Slot)> {
        while let Some(id) = self.queue.peek()
            && let Some(waiting) = self.waiting.get_mut(&id)
            && let Place::Window(ticket) = waiting.place
            && let Some(deadline) = waiting.write.deadline.filter(|&it| it < now + self.latency)
        {
            self.queue.remove(ticket);
            self.late.insert((deadline, id));
            waiting.place = Place::Late(deadline);
        }
        self.queue.pop().or_else(|| {
            // The other members may have a better use for the links.
            let is_idle = self.queue.in_flight_bytes() == 0;
            let &(_, id) = self.late.last().filter(|it| is_idle || it.0 >= now + self.latency)?;
            let Write { client, share_bytes, .. } = self.waiting[&id].write;
            Some((id, self.queue.take_spare(client, share_bytes)?))
        })
    }

    fn queue_of(&mut self, write: &Write) -> &mut Queue {
        if write.share_bytes > LONG_BYTES { &mut self.long.queue } else { &mut self.queue }
    }

    fn admit(&self, now: Instant, write: Write, slot: Slot) -> Admitted {
        Admitted { write, slot, at: now, in_flight_bytes: self.in_flight_bytes() }
    }

    /// Refuses a write that is in excess of its rate, or that waits while no write is executed.
    fn expire(&mut self, now: Instant) -> Option<(WriteId, Limit)> {
        let stalls_at = self.executed_at + self.request_timeout;
        while let Some(&(_, id)) = self.expiries.first().filter(|(at, _)| *at <= now) {
            let limit = match self.waiting[&id].place {
                Place::Rate(_) => Limit::WriteRate,
                Place::Window(_) | Place::Late(_) if stalls_at <= now => Limit::Writes,
                Place::Window(_) | Place::Late(_) => {
                    let waiting = self.take_waiting(id);
                    self.put_waiting(id, Waiting { expires: Some(stalls_at), ..waiting });
                    continue;
                }
            };
            self.cancel(now, id);
            return Some((id, limit));
        }
        None
    }

    fn put_waiting(&mut self, id: WriteId, waiting: Waiting) {
        if let Place::Late(deadline) = waiting.place {
            self.late.insert((deadline, id));
        }
        self.expiries.extend(waiting.expires.map(|at| (at, id)));
        self.waiting.insert(id, waiting);
    }

    fn take_waiting(&mut self, id: WriteId) -> Waiting {
        let waiting = self.waiting.remove(&id).expect("the write is waiting");
        if let Some(at) = waiting.expires {
            self.expiries.remove(&(at, id));
        }
        if let Place::Late(deadline) = waiting.place {
            self.late.remove(&(deadline, id));
        }
        waiting
    }
}
