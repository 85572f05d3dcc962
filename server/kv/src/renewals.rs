//! Batches lease renewals, so that renewals that arrive close together share one log entry.
//!
//! Clients renew leases far more often than they write. Batches are a minimum interval apart, and
//! renewals that arrive in the meantime are collected for the next batch. Batches overlap, so that
//! a renewal does not wait for the round trip of the previous batch.

use std::collections::BTreeSet;

use tenure_raft::Time;
use tenure_replica::Failure;
use tenure_store::{Command, LeaseCommand, LeaseResponse, MAX_LEASES_IN_ENTRY, Response};

use crate::{Proposal, Written};

/// Minimum time between two proposed batches of lease renewals, in microseconds.
const INTERVAL_US: u64 = 20_000;
/// The interval while a batch has been in flight for `INTERVAL_US`, as between zones. The full
/// interval would then add up to half a round trip to each renewal.
const SHORT_INTERVAL_US: u64 = 4_000;
/// Maximum batches in flight, which limits the entries that pile up while nothing is committed.
const MAX_IN_FLIGHT: usize = 32;

/// A member's pending lease renewals. Each renewal has a `W`, which identifies the request that
/// waits for it.
#[derive(Clone, Debug)]
pub struct Renewals<W> {
    queued: Vec<(W, i64)>,
    /// The times at which the batches in flight began.
    in_flight: BTreeSet<Time>,
    not_before: Time,
}

/// The renewals that share one proposal.
#[derive(Clone, Debug)]
#[must_use = "a batch counts as in flight until it is passed to `Renewals::finish`"]
pub struct RenewalBatch<W> {
    waiters: Vec<(W, i64)>,
    /// The lease ids, sorted and without duplicates.
    ids: Vec<i64>,
    began: Time,
}

impl<W> RenewalBatch<W> {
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
        Renewals { queued: Vec::new(), in_flight: BTreeSet::new(), not_before: Time(0) }
    }
}

impl<W> Renewals<W> {
    /// Queues the renewal of a lease.
    pub fn push(&mut self, waiter: W, lease: i64) {
        self.queued.push((waiter, lease));
    }

    /// The number of renewals that wait for the next batch.
    pub fn queued(&self) -> usize {
        self.queued.len()
    }

    /// The time at which the next batch is due; `Time::NEVER` if no renewal is queued, or too many
    /// batches are in flight.
    pub fn next_deadline(&self) -> Time {
        if self.in_flight.len() < MAX_IN_FLIGHT && !self.queued.is_empty() {
            self.not_before
        } else {
            Time::NEVER
        }
    }

    /// Returns the next batch, if one is due.
    ///
    /// The caller proposes the batch, and passes the outcome to [`Renewals::finish`].
    pub fn begin(&mut self, now: Time) -> Option<RenewalBatch<W>> {
        if self.next_deadline() > now {
            return None;
        }
        let mut ids = BTreeSet::new();
        let fits = |(_, lease): &&(W, i64)| {
            ids.contains(lease) || ids.len() < MAX_LEASES_IN_ENTRY && ids.insert(*lease)
        };
        let count = self.queued.iter().take_while(fits).count();
        let is_slow = self.in_flight.first().is_some_and(|&it| now.since_us(it) >= INTERVAL_US);
        self.not_before = now.after(if is_slow { SHORT_INTERVAL_US } else { INTERVAL_US });
        self.in_flight.insert(now);
        Some(RenewalBatch {
            began: now,
            waiters: self.queued.drain(..count).collect(),
            ids: ids.into_iter().collect(),
        })
    }

    /// Completes a batch in flight with the outcome of its proposal, and returns each waiter with
    /// its result. If the proposal failed, every waiter gets that failure.
    pub fn finish(
        &mut self,
        batch: RenewalBatch<W>,
        outcome: Result<Written, Failure>,
    ) -> Vec<(W, Result<KeptAlive, Failure>)> {
        self.in_flight.remove(&batch.began);
        let renewed = outcome.map(|written| match written.result {
            Ok(Response::Leases(LeaseResponse::Renewed(ttls))) => {
                (ttls, written.revision, written.time_us)
            }
            other => panic!("a renewal is executed as one: {other:?}"),
        });
        let result = |(waiter, lease)| {
            let position = batch.ids.binary_search(&lease).expect("the batch has its leases");
            let kept = renewed.as_ref().map(|(ttls, revision, time_us)| KeptAlive {
                ttl_s: ttls[position],
                revision: *revision,
                time_us: *time_us,
            });
            (waiter, kept.map_err(|failure| *failure))
        };
        batch.waiters.into_iter().map(result).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renew(ids: &[i64]) -> Proposal {
        Proposal(Command::Leases(LeaseCommand::Renew { ids: ids.to_vec() }))
    }

    #[test]
    fn renewals_within_the_interval_share_an_entry() {
        let mut renewals = Renewals::default();
        assert!(renewals.begin(Time(0)).is_none());
        for (waiter, lease) in [('a', 7), ('b', 5), ('c', 7)] {
            renewals.push(waiter, lease);
        }
        let batch = renewals.begin(Time(0)).unwrap();
        assert_eq!(batch.proposal(), renew(&[5, 7]));
        renewals.push('d', 5);
        let written = Written {
            time_us: 9,
            result: Ok(Response::Leases(LeaseResponse::Renewed(vec![50, 70]))),
            revision: 3,
            work: tenure_store::Work::default(),
            execution: None,
        };
        let kept = |ttl_s| Ok(KeptAlive { ttl_s, revision: 3, time_us: 9 });
        assert_eq!(
            renewals.finish(batch, Ok(written)),
            [('a', kept(70)), ('b', kept(50)), ('c', kept(70))]
        );
        assert!(renewals.begin(Time(INTERVAL_US - 1)).is_none());
        assert_eq!(renewals.begin(Time(INTERVAL_US)).unwrap().proposal(), renew(&[5]));
    }

    #[test]
    fn a_late_response_promises_only_the_time_that_is_left() {
        let left =
            |ttl_s, age_us: u64| KeptAlive { ttl_s, revision: 1, time_us: 7 }.at(7 + age_us).ttl_s;
        assert_eq!([0, 499_999, 2_600_000, 60_000_000].map(|us| left(10, us)), [10, 10, 7, 1]);
        assert_eq!(left(0, 2_000_000), 0);
    }

    #[test]
    fn batches_are_closer_together_only_while_commits_are_slow() {
        let mut renewals = Renewals::default();
        let mut batches: Vec<RenewalBatch<()>> = Vec::new();
        for (latency_us, interval_us) in [(40_000, SHORT_INTERVAL_US), (10_000, INTERVAL_US)] {
            let mut now = Time(0);
            for _ in 0..20 {
                renewals.push((), 7);
                now = renewals.next_deadline();
                for batch in batches.extract_if(.., |it| now.since_us(it.began) >= latency_us) {
                    renewals.finish(batch, Err(Failure::NoLeader));
                }
                batches.extend(renewals.begin(now));
            }
            assert_eq!(renewals.not_before, now.after(interval_us));
        }
    }

    #[test]
    fn a_bounded_number_of_batches_overlap() {
        let mut renewals = Renewals::default();
        let mut batches = Vec::new();
        for number in 0..100 {
            renewals.push(number, 7);
            batches.extend(renewals.begin(Time(number * INTERVAL_US)));
        }
        assert_eq!(batches.len(), MAX_IN_FLIGHT);
        assert_eq!(renewals.next_deadline(), Time::NEVER);
        let results = renewals.finish(batches.remove(1), Err(Failure::NoLeader));
        assert_eq!(results, [(1, Err(Failure::NoLeader))]);
        assert!(renewals.next_deadline() < Time::NEVER);
    }

    #[test]
    fn a_batch_has_a_bounded_number_of_leases() {
        let mut renewals = Renewals::default();
        (0..2 * MAX_LEASES_IN_ENTRY as i64)
            .chain([-2])
            .for_each(|number| renewals.push((), number / 2));
        let batch = renewals.begin(Time(0)).unwrap();
        assert_eq!(batch.proposal(), renew(&(0..MAX_LEASES_IN_ENTRY as i64).collect::<Vec<_>>()));
        assert_eq!(
            (renewals.finish(batch, Err(Failure::NoLeader)).len(), renewals.queued()),
            (2 * MAX_LEASES_IN_ENTRY, 1)
        );
    }
}
