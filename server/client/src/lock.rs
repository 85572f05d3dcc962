//! A distributed lock: one holder at a time, in FIFO order.

use bytes::Bytes;

use crate::{Claim, ClientError, Session};

/// A distributed lock with fencing tokens.
#[derive(Clone, Debug)]
pub struct Lock {
    name: Bytes,
}

impl Lock {
    /// The lock of this name.
    pub fn new(name: impl Into<Bytes>) -> Lock {
        Lock { name: name.into() }
    }

    /// Waits until the session holds the lock. Ownership is per session: two tasks that share a
    /// session both get it, so use a session for each holder.
    ///
    /// A process that is paused for longer than its session's TTL does not know that it has lost
    /// the lock, so what it guards must be protected by the claim: [`Claim::put`], or
    /// [`Claim::token`].
    pub async fn acquire(&self, session: &Session) -> Result<Claim, ClientError> {
        Claim::acquire(session, &self.name, Bytes::new()).await
    }
}
