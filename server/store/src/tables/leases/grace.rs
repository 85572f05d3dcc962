//! The grace period that each new leader gives to leases.
//!
//! A leader may promise that a lease lasts for [`GRACE_US`] although its renewal is not committed.
//! The next leader may lack that renewal, so no lease expires in the first `GRACE_US` of its term.
//! A lease gets this grace period only once per renewal. Otherwise leaders that keep crashing would
//! keep an abandoned lease alive for ever.

/// The time that a renewal can promise before it is committed, in microseconds.
pub const GRACE_US: u64 = 3_000_000;
/// The feature level from which leaders give the grace period, and may promise it.
pub const GRACE_LEVEL: u8 = 3;
/// The multiple to which the end of a grace period is rounded up, which bounds their number.
const ROUNDING_US: u64 = 100_000;

/// The ends of the recent grace periods, ascending. A lease expires at the first one that is not
/// before its own deadline. So an election changes no lease, however many there are.
#[derive(Debug, Clone, Default)]
pub(super) struct GracePeriods(Vec<u64>);

impl GracePeriods {
    pub(super) fn ends_us(&self) -> &[u64] {
        &self.0
    }

    /// Begins the grace period of a term whose first entry has the time `now_us`.
    pub(super) fn begin(&mut self, now_us: u64) {
        // The latest end that has passed stays, so that overdue leases get no second period.
        let passed = self.0.partition_point(|&end_us| end_us <= now_us);
        self.0.drain(..passed.saturating_sub(1));
        self.push((now_us + GRACE_US).next_multiple_of(ROUNDING_US));
    }

    /// Adds an end, unless it is not the latest. Returns whether it was added.
    pub(super) fn push(&mut self, end_us: u64) -> bool {
        let is_latest = !self.covers(end_us);
        self.0.extend(is_latest.then_some(end_us));
        is_latest
    }

    /// Whether a lease with this deadline has got its grace period already.
    pub(super) fn covers(&self, deadline_us: u64) -> bool {
        self.0.last().is_some_and(|&end_us| deadline_us <= end_us)
    }

    /// Returns the time at which a lease with this deadline expires.
    pub(super) fn expiry_us(&self, deadline_us: u64) -> u64 {
        self.0.iter().copied().find(|&end_us| deadline_us <= end_us).unwrap_or(deadline_us)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Leases, MICROS};
    use super::*;

    const ID: i64 = 7;

    /// One lease, and the time until which its client relies on it.
    #[derive(Clone)]
    struct State {
        leases: Leases,
        now_us: u64,
        /// The times of the renewals that the leader has appended, and that are not applied yet.
        appended: Vec<u64>,
        promised_us: u64,
    }

    impl State {
        /// Returns the states after a second, a promise, a commit and an election.
        fn successors(&self) -> [State; 4] {
            let mut next = [(); 4].map(|()| self.clone());
            let [later, promised, committed, elected] = &mut next;
            later.now_us += MICROS;
            promised.appended.push(self.now_us);
            let ttl_s = self.leases.promise_s(ID, self.now_us).unwrap_or(0);
            promised.promised_us = self.promised_us.max(self.now_us + ttl_s as u64 * MICROS);
            if !self.appended.is_empty() {
                committed.leases.renew(&[ID], committed.appended.remove(0));
            }
            elected.appended.clear();
            elected.leases.begin_term(self.now_us);
            next
        }

        /// Whether an expiry that the leader appends now would end the lease.
        fn is_over(&self) -> bool {
            let mut leases = self.leases.clone();
            for &time_us in &self.appended {
                leases.renew(&[ID], time_us);
            }
            leases.is_over(ID, self.now_us)
        }

        fn explore(&self, steps: u32) {
            if self.is_over() {
                assert!(self.promised_us <= self.now_us, "the lease lasts as promised");
            } else if steps > 0 {
                self.successors().iter().for_each(|next| next.explore(steps - 1));
            }
        }
    }

    fn granted(ttl_s: i64) -> Leases {
        let mut leases = Leases::default();
        leases.grant(ID, ttl_s, 0, 0).expect("it is new");
        leases
    }

    #[test]
    fn no_order_of_promises_commits_and_elections_ends_a_lease_early() {
        for ttl_s in [2, 4] {
            State { leases: granted(ttl_s), now_us: 0, appended: Vec::new(), promised_us: 0 }
                .explore(8);
        }
    }

    #[test]
    fn elections_delay_an_expiry_by_one_grace_period_at_most() {
        for interval_us in [1_000, 70_000, 999_999, 2_900_000] {
            let mut leases = granted(10);
            let mut now_us = 0;
            while now_us < 10 * MICROS + GRACE_US + ROUNDING_US {
                leases.begin_term(now_us);
                assert!(leases.grace.0.len() as u64 <= GRACE_US / ROUNDING_US + 2);
                now_us += interval_us;
            }
            leases.begin_term(now_us);
            assert!(leases.is_over(ID, now_us), "with an election every {interval_us} us");
        }
    }

    #[test]
    fn a_promise_is_the_rest_of_the_ttl_or_the_grace_period() {
        let mut leases = granted(10);
        let promises = |leases: &Leases| [2, 9, 12].map(|s| leases.promise_s(ID, s * MICROS));
        assert_eq!(promises(&leases), [Some(8), Some(3), Some(3)]);
        leases.begin_term(8 * MICROS);
        assert_eq!(promises(&leases), [Some(9), Some(2), None]);
        assert_eq!(leases.promise_s(ID + 1, 0), Some(0));
        leases.fence();
        assert_eq!(promises(&leases), [Some(0); 3]);
    }
}
