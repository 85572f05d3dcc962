//! A set of values that change atomically: a reader sees either all new values or all old values.
//!
//! A transaction has a limited size, so the new values are first written beside the old values,
//! under a prefix of their own. Then one transaction sets the key `ready` to the name of the new
//! version, and deletes all other versions.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;
use tenure_api::pb::etcdserverpb::{DeleteRangeRequest, PutRequest};

use crate::client::end_of_prefix;
use crate::session::{changed_at, revision};
use crate::{Client, ClientError, Session};

/// The maximum number of values that one transaction writes.
const MAX_VALUES_PER_TXN: usize = 64;
/// The key prefix, relative to the settings' own prefix, under which the values of all versions are
/// stored.
const VALUES: &[u8] = b"values/";

/// A group of configuration values that are published atomically.
#[derive(Clone, Debug)]
pub struct Settings {
    prefix: Bytes,
}

impl Settings {
    /// Creates a handle to the settings that are stored under `key`.
    pub fn new(key: impl Into<Bytes>) -> Settings {
        Settings { prefix: [&key.into()[..], b"/"].concat().into() }
    }

    fn key(&self, parts: &[&[u8]]) -> Bytes {
        [&self.prefix[..], &parts.concat()].concat().into()
    }

    /// Replaces all values atomically, and returns the revision at which the new values took
    /// effect.
    ///
    /// Fails with [`ClientError::Fenced`] if another process publishes during the call.
    pub async fn publish(
        &self,
        session: &Session,
        values: &BTreeMap<Bytes, Bytes>,
    ) -> Result<i64, ClientError> {
        let ready = self.key(&[b"ready"]);
        let before = session.client().get(ready.clone()).await?.map_or(0, |flag| flag.mod_revision);
        // Each publication has a unique version name, so the keys that an interrupted publication
        // leaves behind are never read.
        let version = format!("{:x}-{:x}", session.lease(), session.next_name());
        let values: Vec<_> = values.iter().collect();
        for chunk in values.chunks(MAX_VALUES_PER_TXN) {
            let put = |(name, value): &(&Bytes, &Bytes)| {
                let key = self.key(&[VALUES, version.as_bytes(), b"/", name]);
                Operation::RequestPut(PutRequest {
                    key,
                    value: (*value).clone(),
                    ..PutRequest::default()
                })
            };
            session.txn(Vec::new(), chunk.iter().map(put).collect(), Vec::new()).await?;
        }
        let delete = |key, range_end| {
            Operation::RequestDeleteRange(DeleteRangeRequest {
                key,
                range_end,
                ..DeleteRangeRequest::default()
            })
        };
        let all = self.key(&[VALUES]);
        let own = self.key(&[VALUES, version.as_bytes(), b"/"]);
        let flip = vec![
            delete(all.clone(), own.clone()),
            delete(end_of_prefix(&own), end_of_prefix(&all)),
            Operation::RequestPut(PutRequest {
                key: ready.clone(),
                value: version.into(),
                ..PutRequest::default()
            }),
        ];
        let flipped = session.txn(vec![changed_at(ready, before)], flip, Vec::new()).await?;
        if flipped.succeeded { Ok(revision(&flipped)) } else { Err(ClientError::Fenced) }
    }

    /// Reads all values of the most recently published version of the settings. Returns `None` if
    /// nothing has been published.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn read(
        &self,
        client: &Client,
    ) -> Result<Option<BTreeMap<Bytes, Bytes>>, ClientError> {
        // A single read returns the key `ready` and the values at the same revision.
        let (pairs, _) = client.get_all(self.prefix.clone()).await?;
        let ready = self.key(&[b"ready"]);
        let Some(flag) = pairs.iter().find(|pair| pair.key == ready) else { return Ok(None) };
        let own = self.key(&[VALUES, &flag.value, b"/"]);
        let values = pairs.iter().filter(|pair| pair.key.starts_with(&own));
        Ok(Some(values.map(|pair| (pair.key.slice(own.len()..), pair.value.clone())).collect()))
    }
}
