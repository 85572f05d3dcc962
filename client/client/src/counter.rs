//! A shared counter; each addition is applied exactly once.

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::PutRequest;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;

use crate::session::changed_at;
use crate::{Client, ClientError, KeyValue, Session};

/// A distributed counter that starts at 0.
#[derive(Clone, Debug)]
pub struct Counter {
    key: Bytes,
}

impl Counter {
    /// Creates a handle to the counter that is stored under `key`.
    pub fn new(key: impl Into<Bytes>) -> Counter {
        Counter { key: key.into() }
    }

    /// Reads the current value of the counter.
    ///
    /// Fails with [`ClientError::Value`] if the key's value is not a decimal integer.
    pub async fn get(&self, client: &Client) -> Result<i64, ClientError> {
        client.get(self.key.clone()).await?.map_or(Ok(0), |pair| self.number(&pair))
    }

    /// Adds `more` to the counter, and returns the new value. Retries if another process changes
    /// the counter first.
    ///
    /// Fails with [`ClientError::Value`] if the key's value is not a decimal integer, and with
    /// [`ClientError::Overflow`] if the sum does not fit in an `i64`.
    pub async fn add(&self, session: &Session, more: i64) -> Result<i64, ClientError> {
        loop {
            let pair = session.client().get(self.key.clone()).await?;
            let (value, seen) = match &pair {
                Some(pair) => (self.number(pair)?, pair.mod_revision),
                None => (0, 0),
            };
            let sum = value.checked_add(more).ok_or_else(|| ClientError::Overflow(self.name()))?;
            let put = PutRequest {
                key: self.key.clone(),
                value: sum.to_string().into(),
                ..PutRequest::default()
            };
            let is_unchanged = changed_at(self.key.clone(), seen);
            if session
                .txn(vec![is_unchanged], vec![Operation::RequestPut(put)], Vec::new())
                .await?
                .succeeded
            {
                return Ok(sum);
            }
        }
    }

    fn number(&self, pair: &KeyValue) -> Result<i64, ClientError> {
        let number = std::str::from_utf8(&pair.value).ok().and_then(|text| text.parse().ok());
        number.ok_or_else(|| ClientError::Value(self.name()))
    }

    fn name(&self) -> String {
        self.key.escape_ascii().to_string()
    }
}
