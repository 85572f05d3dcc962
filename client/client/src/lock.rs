//! A distributed lock: one holder at a time, in FIFO order.

use bytes::Bytes;

use crate::{Claim, ClientError, Session};

/// A distributed lock with fencing tokens.
#[derive(Clone, Debug)]
pub struct Lock {
    name: Bytes,
}

impl Lock {
    /// Creates a handle to the lock called `name`.
    pub fn new(name: impl Into<Bytes>) -> Lock {
        Lock { name: name.into() }
    }

    /// Waits until `session` holds the lock. Ownership is per session: two tasks that share a
    /// session both acquire the lock, so use a separate session for each holder.
    ///
    /// A process that is paused for longer than its session's TTL does not know that it has lost
    /// the lock. Access to the guarded resource must therefore be fenced, with [`Claim::put`] or
    /// [`Claim::token`].
    ///
    /// Fails with [`ClientError::SessionEnded`] if the session ends while it waits.
    pub async fn acquire(&self, session: &Session) -> Result<Claim, ClientError> {
        Claim::acquire(session, &self.name, Bytes::new()).await
    }
}
