//! A FIFO queue: each value is popped once.

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::DeleteRangeRequest;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;

use crate::session::created_at;
use crate::{Change, ClientError, Session};

/// The number of values that a consumer reads at a time. Reading several saves a request when other
/// consumers pop the first values.
const MAX_VALUES_PER_READ: i64 = 16;

/// A distributed FIFO queue.
#[derive(Clone, Debug)]
pub struct Queue {
    prefix: Bytes,
}

impl Queue {
    /// Creates a handle to the queue that is stored under `key`.
    pub fn new(key: impl Into<Bytes>) -> Queue {
        Queue { prefix: [&key.into()[..], b"/"].concat().into() }
    }

    /// Appends a value to the queue.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::txn`].
    pub async fn push(
        &self,
        session: &Session,
        value: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        // The create revisions determine the order, so the key's name only has to be unique.
        let name = format!("{:x}-{:x}", session.lease(), session.next_name());
        session.put([&self.prefix[..], name.as_bytes()].concat(), value).await.map(drop)
    }

    /// Removes and returns the oldest value. Waits if the queue is empty. No other consumer
    /// receives the same value.
    ///
    /// If the call is cancelled, or fails with [`ClientError::NoResponse`], a value may have been
    /// removed and lost.
    pub async fn pop(&self, session: &Session) -> Result<Bytes, ClientError> {
        tokio::select! {
            value = self.take(session) => value,
            () = session.ended() => Err(ClientError::SessionEnded),
        }
    }

    async fn take(&self, session: &Session) -> Result<Bytes, ClientError> {
        loop {
            let (pairs, now) =
                session.client().get_oldest(self.prefix.clone(), MAX_VALUES_PER_READ, 0).await?;
            let is_empty = pairs.is_empty();
            for pair in pairs {
                let is_there = created_at(pair.key.clone(), pair.create_revision);
                let take = DeleteRangeRequest { key: pair.key, ..DeleteRangeRequest::default() };
                let take = vec![Operation::RequestDeleteRange(take)];
                if session.txn(vec![is_there], take, Vec::new()).await?.succeeded {
                    return Ok(pair.value);
                }
            }
            if is_empty {
                let mut changes = session.client().watch_all(self.prefix.clone(), now + 1);
                loop {
                    match changes.next().await {
                        Ok(Change::Put(_)) => break,
                        Ok(Change::Delete { .. }) => {}
                        // The events have been compacted: read the current state again.
                        Err(error) if error.is_compacted() => break,
                        Err(error) => return Err(error),
                    }
                }
            }
        }
    }
}
