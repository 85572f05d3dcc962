//! Batches lease renewals, and extends the leases without the log if that takes too long.
//!
//! Clients renew leases far more often than they write. Batches are a minimum interval apart, and
//! renewals that arrive in the meantime are collected for the next batch. Batches overlap, so that
//! a renewal does not wait for the round trip of the previous batch.
//!
//! While a batch is overdue, the waiting renewals are also passed to
//! [`extend_timers`](tenure_replica::Replica::extend_timers). Each gets the first of the two
//! results: its entry's, or the leader's [`promise`].

pub(crate) mod promise;

use std::collections::{BTreeSet, VecDeque};

use tenure_raft::Time;
use tenure_replica::Failure;
use tenure_store::{Command, GRACE_US, LeaseCommand, LeaseResponse, MAX_LEASES_IN_ENTRY, Response};

use crate::{Proposal, Written};

/// Minimum time between two proposed batches of lease renewals, in microseconds.
const INTERVAL_US: u64 = 20_000;
/// The interval while a batch has been in flight for `INTERVAL_US`, as between zones. The full
/// interval would then add up to half a round trip to each renewal.
const SHORT_INTERVAL_US: u64 = 4_000;
/// Maximum batches in flight, which limits the entries that pile up while nothing is committed.
const MAX_IN_FLIGHT: usize = 32;
/// The time after which a batch is overdue. While one is, this is also the interval of proposals
/// and of extensions, because more of them would only add to the queue of an overloaded link.
const OVERDUE_US: u64 = 500_000;
/// The time from a full extension to the next. They share their connections with heartbeats.
const EXTENSION_INTERVAL_US: u64 = 100_000;

const SECOND_US: u64 = 1_000_000;

const _: () = assert!(lasts_until_next_response(
    (GRACE_US / SECOND_US).cast_signed(),
    OVERDUE_US + EXTENSION_INTERVAL_US
));

/// Whether a client that is told this TTL can renew again in time, if that takes `delay_us`.
/// Clients renew after a third of the TTL, and the Go client up to half a second later.
const fn lasts_until_next_response(ttl_s: i64, delay_us: u64) -> bool {
    ttl_s.unsigned_abs() * SECOND_US * 2 / 3 > SECOND_US / 2 + delay_us
}

/// A member's pending lease renewals. Each renewal has a `W`, which identifies the request that
/// waits for it.
#[derive(Clone, Debug)]
pub struct Renewals<W> {
    /// The renewals in the order of their arrival, which numbers them. Those that have a result are
    /// `None`, but the first one never is.
    waiting: VecDeque<Option<Waiting<W>>>,
    first_number: usize,
    /// The number of the first renewal that was not proposed yet.
    next_to_propose: usize,
    /// The times at which the proposed batches in flight began.
    in_flight: BTreeSet<Time>,
    propose_after: Time,
    extend_after: Time,
    /// Whether the last proposed batch had only one renewal.
    was_alone: bool,
}

#[derive(Clone, Debug)]
struct Waiting<W> {
    waiter: W,
    lease: i64,
    extend_after: Time,
}

/// The renewals that share one command.
#[derive(Clone, Debug)]
#[must_use = "a proposed batch counts as in flight until it is passed to `Renewals::finish`"]
pub struct RenewalBatch {
    /// The number and the lease of each renewal.
    renewals: Vec<(usize, i64)>,
    /// The lease ids, sorted and without duplicates.
    ids: Vec<i64>,
    began: Time,
}

impl RenewalBatch {
    /// The timeout for extending a batch, in microseconds. A later promise would have run out.
    pub const EXTENSION_TIMEOUT_US: u64 = GRACE_US;

    /// Collects renewals until the command is full.
    fn new(began: Time, candidates: impl Iterator<Item = (usize, i64)>) -> RenewalBatch {
        let mut ids = BTreeSet::new();
        let fits = |(_, lease): &(usize, i64)| {
            ids.contains(lease) || ids.len() < MAX_LEASES_IN_ENTRY && ids.insert(*lease)
        };
        let renewals = candidates.take_while(fits).collect();
        RenewalBatch { renewals, ids: ids.into_iter().collect(), began }
    }

    fn is_full(&self) -> bool {
        self.ids.len() == MAX_LEASES_IN_ENTRY
    }

    /// Returns the command that renews the batch's leases.
    pub fn proposal(&self) -> Proposal {
        Proposal(Command::Leases(LeaseCommand::Renew { ids: self.ids.clone() }))
    }
}

/// The result of renewing a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeptAlive {
    /// The lease's remaining time to live, in seconds; 0 if the lease does not exist.
    pub ttl_s: i64,
    /// The store's revision when the renewal was applied.
    pub revision: i64,
    /// The cluster time of the renewal, in microseconds.
    pub time_us: u64,
}

impl KeptAlive {
    /// Returns the result with the TTL that is left at the cluster time `now_us`, to the nearest
    /// second. Clients count a TTL from the response, which may be late. An existing lease keeps at
    /// least one second, because a TTL of 0 means that it has ended.
    #[must_use]
    pub fn at(self, now_us: u64) -> KeptAlive {
        let age_s = now_us.saturating_sub(self.time_us).saturating_add(500_000) / 1_000_000;
        KeptAlive {
            ttl_s: self.ttl_s.saturating_sub_unsigned(age_s).max(self.ttl_s.min(1)),
            ..self
        }
    }
}

impl<W> Default for Renewals<W> {
    fn default() -> Self {
        Renewals {
            waiting: VecDeque::new(),
            first_number: 0,
            next_to_propose: 0,
            in_flight: BTreeSet::new(),
            propose_after: Time(0),
            extend_after: Time(0),
            was_alone: false,
        }
    }
}

impl<W> Renewals<W> {
    /// Queues the renewal of a lease.
    pub fn push(&mut self, waiter: W, lease: i64) {
        self.waiting.push_back(Some(Waiting { waiter, lease, extend_after: Time(0) }));
    }

    /// The number of renewals that wait for the next batch.
    pub fn queued(&self) -> usize {
        self.first_number + self.waiting.len() - self.next_to_propose
    }

    /// The time at which [`Self::begin`] or [`Self::begin_extension`] may have a batch.
    pub fn next_deadline(&self) -> Time {
        self.next_proposal().min(self.next_extension())
    }

    fn next_proposal(&self) -> Time {
        let may_propose = self.in_flight.len() < MAX_IN_FLIGHT && self.queued() > 0;
        if may_propose { self.propose_after } else { Time::NEVER }
    }

    fn next_extension(&self) -> Time {
        let oldest = self.in_flight.first().filter(|_| !self.waiting.is_empty());
        oldest.map_or(Time::NEVER, |began| began.after(OVERDUE_US).max(self.extend_after))
    }

    /// Returns the next batch to propose, if one is due. The caller passes the outcome to
    /// [`Self::finish`].
    pub fn begin(&mut self, now: Time) -> Option<RenewalBatch> {
        if self.next_proposal() > now {
            return None;
        }
        let queued = self.numbered(self.next_to_propose).map(|(number, it)| (number, it.lease));
        let batch = RenewalBatch::new(now, queued);
        let Some((last, _)) = batch.renewals.last() else {
            self.next_to_propose += self.queued();
            return None;
        };
        self.next_to_propose = last + 1;
        self.propose_after = now.after(match self.in_flight.first().map(|&it| now.since_us(it)) {
            Some(OVERDUE_US..) if !batch.is_full() => OVERDUE_US,
            Some(INTERVAL_US..) => SHORT_INTERVAL_US,
            _ => INTERVAL_US,
        });
        self.was_alone = batch.renewals.len() == 1;
        self.in_flight.insert(now);
        Some(batch)
    }

    /// Returns the next batch to pass to `extend_timers`, if one is due. The caller passes a
    /// promise to [`Self::on_promise`], and ignores any other outcome.
    pub fn begin_extension(&mut self, now: Time) -> Option<RenewalBatch> {
        if self.next_extension() > now {
            return None;
        }
        let due = self.numbered(self.first_number).filter(|(_, it)| it.extend_after <= now);
        let batch = RenewalBatch::new(now, due.map(|(number, it)| (number, it.lease)));
        for &(number, _) in &batch.renewals {
            if let Some(waiting) = &mut self.waiting[number - self.first_number] {
                waiting.extend_after = now.after(OVERDUE_US);
            }
        }
        let is_complete = !batch.ids.is_empty() && !batch.is_full();
        self.extend_after = now.after(if is_complete { OVERDUE_US } else { EXTENSION_INTERVAL_US });
        (!batch.ids.is_empty()).then_some(batch)
    }

    /// Completes a proposed batch, and returns each waiter that had no result yet with its result.
    /// If the proposal failed, they get that failure.
    pub fn finish(
        &mut self,
        batch: &RenewalBatch,
        outcome: Result<Written, Failure>,
    ) -> Vec<(W, Result<KeptAlive, Failure>)> {
        self.in_flight.remove(&batch.began);
        // A client that renews in a loop has nobody to share an entry with.
        let is_idle = self.was_alone && self.in_flight.is_empty();
        let interval_us = if is_idle { 1 } else { INTERVAL_US };
        self.propose_after = self.propose_after.min(batch.began.after(interval_us));
        let renewed = outcome.map(|written| match written.result {
            Ok(Response::Leases(LeaseResponse::Renewed(ttls))) => {
                (ttls, written.revision, written.time_us)
            }
            other => panic!("a renewal is executed as one: {other:?}"),
        });
        self.resolve(batch, |position| {
            let kept = renewed.as_ref().map(|(ttls, revision, time_us)| KeptAlive {
                ttl_s: ttls[position],
                revision: *revision,
                time_us: *time_us,
            });
            Some(kept.map_err(|failure| *failure))
        })
    }

    /// Returns the waiters that the leader's promise for an extended batch satisfies. `revision`
    /// and `time_us` are this member's own revision and cluster time.
    pub fn on_promise(
        &mut self,
        now: Time,
        batch: &RenewalBatch,
        promise: &[u8],
        revision: i64,
        time_us: u64,
    ) -> Vec<(W, Result<KeptAlive, Failure>)> {
        let round_trip_us = now.since_us(batch.began);
        self.resolve(batch, |position| {
            let ttl_s = promise::ttl_s(promise, position)?;
            let kept = KeptAlive { ttl_s, revision, time_us }.at(time_us + round_trip_us / 2);
            // A renewal that goes on waiting may still get the whole TTL from its entry.
            (ttl_s == 0 || lasts_until_next_response(kept.ttl_s, round_trip_us)).then_some(Ok(kept))
        })
    }

    /// Returns the renewals without a result, from the number `first` on.
    fn numbered(&self, first: usize) -> impl Iterator<Item = (usize, &Waiting<W>)> {
        let slots = (first..).zip(self.waiting.range(first - self.first_number..));
        slots.filter_map(|(number, slot)| Some((number, slot.as_ref()?)))
    }

    /// Removes the renewals of `batch` for which `result_at` has a result. It gets the position of
    /// their lease in the command.
    fn resolve<R>(
        &mut self,
        batch: &RenewalBatch,
        result_at: impl Fn(usize) -> Option<R>,
    ) -> Vec<(W, R)> {
        let take = |&(number, lease): &(usize, i64)| {
            let slot = self.waiting.get_mut(number.checked_sub(self.first_number)?)?;
            let result = result_at(batch.ids.binary_search(&lease).ok()?)?;
            Some((slot.take()?.waiter, result))
        };
        let resolved = batch.renewals.iter().filter_map(take).collect();
        while self.waiting.pop_front_if(|slot| slot.is_none()).is_some() {
            self.first_number += 1;
        }
        self.next_to_propose = self.next_to_propose.max(self.first_number);
        resolved
    }
}

#[cfg(test)]
mod tests;
