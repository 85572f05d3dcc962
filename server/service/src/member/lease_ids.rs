//! Ids for leases to which their clients give none.
//!
//! The ids of one member ascend, as etcd's do. Clients name their claim to a lock after their
//! lease, so the claims are nearly in the order in which they came, and the one before another is
//! found without looking at all of them.

use std::sync::atomic::{AtomicU64, Ordering};

use tenure_runtime::Host;

/// The bits of an id that are counted: they begin with the time of the start in milliseconds, of
/// which each allows 256 leases.
const COUNTED_BITS: u32 = 48;

/// Practically unique in the cluster, since each start of a member has 15 random bits of its own.
pub(crate) struct LeaseIds {
    next: AtomicU64,
}

impl LeaseIds {
    pub(crate) fn start(host: &Host) -> LeaseIds {
        let counted = ((host.unix_time().as_millis() as u64) << 8) % (1 << COUNTED_BITS);
        LeaseIds { next: AtomicU64::new(host.random() << COUNTED_BITS | counted) }
    }

    /// Positive.
    pub(crate) fn next(&self) -> i64 {
        let next = self.next.fetch_add(1, Ordering::Relaxed) as i64;
        (next & i64::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_ids_are_positive_and_increasing() {
        let ids = LeaseIds::start(&Host::default());
        let some: Vec<i64> = (0..1000).map(|_| ids.next()).collect();
        assert!(some[0] > 0 && some.is_sorted_by(|id, next| id < next));
    }
}
