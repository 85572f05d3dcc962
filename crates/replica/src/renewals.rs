//! Tracks the renewals of leases: renewals that arrive within a short time share one entry of the log.
//!
//! Clients renew leases all the time, far more often than they write. So while one entry with renewals is pending, and
//! for a little longer, others are collected for the next.

use std::collections::BTreeSet;

use tenure_raft::Time;
use tenure_store::MAX_LEASES_IN_ENTRY;

use crate::request::RequestId;

/// A client's request, and the lease that it renews.
pub(crate) type Renewal = (RequestId, i64);

/// The renewals that this member's clients wait for.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Renewals {
    waiting: Vec<Renewal>,
    under_way: Option<Batch>,
    /// When the next entry may be made.
    not_before: Time,
}

/// Renewals that share an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Batch {
    /// The write that contains them.
    pub(crate) request: RequestId,
    pub(crate) renewals: Vec<Renewal>,
    /// The leases, ascending, each once.
    pub(crate) ids: Vec<i64>,
}

impl Renewals {
    pub(crate) fn insert(&mut self, request: RequestId, lease: i64) {
        self.waiting.push((request, lease));
    }

    /// How many wait.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.under_way.as_ref().map_or(0, |batch| batch.renewals.len())
    }

    /// Whether some wait for the next entry.
    pub(crate) fn are_collected(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// When there may be something to do.
    pub(crate) fn next_deadline(&self) -> Time {
        if self.under_way.is_some() || self.waiting.is_empty() { Time::NEVER } else { self.not_before }
    }

    /// The leases for the next entry, if it is due; its write is `request`.
    pub(crate) fn begin(&mut self, now: Time, request: RequestId, interval_us: u64) -> Option<Vec<i64>> {
        if self.next_deadline() > now {
            return None;
        }
        let mut ids = BTreeSet::new();
        let mut fits = |&(_, lease): &Renewal| {
            let fits = ids.len() < MAX_LEASES_IN_ENTRY || ids.contains(&lease);
            if fits {
                ids.insert(lease);
            }
            fits
        };
        let count = self.waiting.iter().take_while(|renewal| fits(renewal)).count();
        let renewals = self.waiting.drain(..count).collect();
        let ids: Vec<i64> = ids.into_iter().collect();
        self.under_way = Some(Batch { request, renewals, ids: ids.clone() });
        self.not_before = now.after(interval_us);
        Some(ids)
    }

    /// Removes and returns the batch that this write contained.
    pub(crate) fn end(&mut self, request: RequestId) -> Option<Batch> {
        self.under_way.take_if(|batch| batch.request == request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_within_a_moment_is_one_entry() {
        let mut renewals = Renewals::default();
        assert_eq!(renewals.begin(Time(0), RequestId(9), 20), None);
        for (request, lease) in [(1, 7), (2, 5), (3, 7)] {
            renewals.insert(RequestId(request), lease);
        }
        assert_eq!(renewals.begin(Time(0), RequestId(10), 20), Some(vec![5, 7]));
        // Others are collected while it is pending…
        renewals.insert(RequestId(4), 5);
        assert_eq!((renewals.next_deadline(), renewals.len()), (Time::NEVER, 4));
        assert_eq!(renewals.end(RequestId(4)), None);
        let batch = renewals.end(RequestId(10)).expect("it is under way");
        assert_eq!(batch.renewals, [(RequestId(1), 7), (RequestId(2), 5), (RequestId(3), 7)]);
        // …and for a little longer.
        assert_eq!((renewals.next_deadline(), renewals.begin(Time(19), RequestId(11), 20)), (Time(20), None));
        assert_eq!(renewals.begin(Time(20), RequestId(11), 20), Some(vec![5]));
    }

    #[test]
    fn an_entry_renews_so_many_leases_and_no_more() {
        let mut renewals = Renewals::default();
        for number in 0..2 * MAX_LEASES_IN_ENTRY {
            renewals.insert(RequestId(number as u64), number as i64 / 2 * 2);
        }
        renewals.insert(RequestId(u64::MAX), -1);
        let ids = renewals.begin(Time(0), RequestId(0), 0).expect("they wait");
        assert_eq!(ids.len(), MAX_LEASES_IN_ENTRY);
        let batch = renewals.end(RequestId(0)).expect("it is under way");
        assert_eq!((batch.renewals.len(), renewals.len()), (2 * MAX_LEASES_IN_ENTRY, 1));
    }
}
