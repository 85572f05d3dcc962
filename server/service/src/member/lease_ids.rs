//! Generates ids for leases whose clients do not choose an id.
//!
//! The ids from one member increase, as etcd's do. This speeds up locks: each waiter's key is named
//! after its lease, so the keys are sorted roughly by arrival, and the waiter directly ahead is
//! found without scanning all keys. The ids increase by random steps, so that a client cannot take
//! the next ones in advance, or revoke another client's new lease.

use std::sync::atomic::{AtomicU64, Ordering};

use tenure_runtime::Host;

/// Number of low bits of an id that form a counter. The counter starts at the member's start time
/// in milliseconds times 256.
const COUNTED_BITS: u32 = 48;
/// The largest difference between consecutive ids.
const MAX_STEP: u64 = 1 << 24;

/// A generator of lease ids. The ids are unique in the cluster with high probability, because each
/// start of a member chooses 15 random high bits.
pub(crate) struct LeaseIds {
    last: AtomicU64,
    host: Host,
}

impl LeaseIds {
    pub(crate) fn start(host: &Host) -> LeaseIds {
        let counted = ((host.unix_time().as_millis() as u64) << 8) % (1 << COUNTED_BITS);
        let last = AtomicU64::new(host.random() << COUNTED_BITS | counted);
        LeaseIds { last, host: host.clone() }
    }

    /// Returns the next id, which is always positive.
    pub(crate) fn next(&self) -> i64 {
        let step = 1 + self.host.random() % MAX_STEP;
        let next = self.last.fetch_add(step, Ordering::Relaxed).wrapping_add(step) as i64;
        (next & i64::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_ids_are_positive_increasing_and_far_apart() {
        let ids = LeaseIds::start(&Host::default());
        let some: Vec<i64> = (0..1000).map(|_| ids.next()).collect();
        assert!(some[0] > 0 && some.is_sorted_by(|id, next| id < next));
        assert!(some.windows(2).filter(|pair| pair[1] - pair[0] <= 1000).count() < 10);
    }
}
