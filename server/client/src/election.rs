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
    /// The election of this name.
    pub fn new(name: impl Into<Bytes>) -> Election {
        Election { name: name.into() }
    }

    /// Waits until the session is the leader, and publishes `value` (its address, for example) to
    /// observers. The claim's token is the leader's term: see [`Claim::token`].
    pub async fn campaign(
        &self,
        session: &Session,
        value: impl Into<Bytes>,
    ) -> Result<Claim, ClientError> {
        Claim::acquire(session, &self.name, value).await
    }

    /// The leader's value and, as the create revision, its term; `None` if there is no leader.
    pub async fn leader(&self, client: &Client) -> Result<Option<KeyValue>, ClientError> {
        let (claims, _) = client.get_all(prefix(&self.name)).await?;
        Ok(claims.into_iter().next())
    }
}
