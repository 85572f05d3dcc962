//! Leader election among processes: one leads, the others wait, and any client can observe the
//! leader.

use bytes::Bytes;

use crate::claim::prefix;
use crate::{Claim, Client, ClientError, KeyValue, Session};

/// A leader election among sessions.
#[derive(Clone, Debug)]
pub struct Election {
    name: Bytes,
}

impl Election {
    /// Creates a handle to the election called `name`.
    pub fn new(name: impl Into<Bytes>) -> Election {
        Election { name: name.into() }
    }

    /// Waits until `session` is the leader, and publishes `value` (the leader's address, for
    /// example) to observers. The token of the returned claim serves as the leader's term: see
    /// [`Claim::token`].
    ///
    /// Fails with [`ClientError::SessionEnded`] if the session ends while it waits.
    pub async fn campaign(
        &self,
        session: &Session,
        value: impl Into<Bytes>,
    ) -> Result<Claim, ClientError> {
        Claim::acquire(session, &self.name, value).await
    }

    /// Returns the leader's key-value, or `None` if there is no leader. The value is the one that
    /// the leader published, and the create revision is the leader's term.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn leader(&self, client: &Client) -> Result<Option<KeyValue>, ClientError> {
        let (claims, _) = client.get_all(prefix(&self.name)).await?;
        Ok(claims.into_iter().next())
    }
}
