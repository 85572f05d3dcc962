//! Round-robin failover among the members of a cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The endpoints or channels of a cluster, one of which is in use. Clones share that choice.
#[derive(Clone, Debug)]
pub struct Failover<T> {
    members: Arc<[T]>,
    /// The number of failovers so far. Modulo the number of members, this is the index of the
    /// member in use.
    count: Arc<AtomicUsize>,
}

impl<T> Failover<T> {
    /// Starts with the first of `members`. Returns `None` if there is none.
    pub fn new(members: Vec<T>) -> Option<Failover<T>> {
        (!members.is_empty()).then(|| Failover { members: members.into(), count: Arc::default() })
    }

    /// Returns the number of failovers so far, and the member in use. If that member fails, pass
    /// the number to [`Self::fail_over`].
    pub fn current(&self) -> (usize, &T) {
        let at = self.count.load(Ordering::Relaxed);
        (at, &self.members[at % self.members.len()])
    }

    /// Fails over to the next member, unless another call already has. `at` is the failover count
    /// that [`Self::current`] returned with the member that failed.
    pub fn fail_over(&self, at: usize) {
        let _ = self.count.compare_exchange(at, at + 1, Ordering::Relaxed, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_fail_on_the_same_member_cause_one_failover() {
        let members = Failover::new(vec!['a', 'b']).expect("two members");
        members.fail_over(0);
        members.fail_over(0);
        assert_eq!(members.current(), (1, &'b'));
        members.clone().fail_over(1);
        assert_eq!(members.current(), (2, &'a'));
    }
}
