//! Reads with a bound on their staleness.
//!
//! A leader's heartbeat proves nothing about the present: it may have waited in a socket, or come
//! from a leader that was deposed. A linearizable read proves that the state has every write that
//! completed before the read began. So the member remembers when its last such read began.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use tenure_replica::{Failure, StateMachine};

use crate::host::Moment;
use crate::member::Member;

impl<M: StateMachine> Member<M> {
    /// Reads a state that has the effect of every command which completed, on any member, at least
    /// `max_age` before this call.
    ///
    /// The read is local if this member has begun a successful linearizable read through this
    /// method within `max_age`. Otherwise it is such a read. The bound does not depend on the
    /// clocks of other members, and holds across pauses and partitions.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::read`], so a member without a quorum stops serving after `max_age`.
    pub async fn read_within<T: Send + 'static>(
        &self,
        max_age: Duration,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let began = Moment::now(self.host().unix_time());
        if self.last_read().is_some_and(|last| began.since(last) < max_age) {
            return self.read_local(read).await;
        }
        let value = self.read(read).await?;
        let mut last = self.last_read();
        if last.is_none_or(|last| !last.is_after(began)) {
            *last = Some(began);
        }
        Ok(value)
    }

    fn last_read(&self) -> MutexGuard<'_, Option<Moment>> {
        self.shared.last_read.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
