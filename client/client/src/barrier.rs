//! A double barrier: several processes enter together, and leave together.
//!
//! Each session has a key, whose value records whether the session has entered or left. The key
//! remains until all sessions have left. A process that was disconnected for a while can therefore
//! determine from the keys alone that the barrier has opened, even if the watch events have been
//! compacted.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;
use tenure_api::pb::etcdserverpb::response_op::Response;
use tenure_api::pb::etcdserverpb::{PutRequest, RangeRequest};

use crate::session::{has_value, revision};
use crate::{Change, ClientError, KeyValue, Session};

const ENTERED: Bytes = Bytes::from_static(b"entered");
const LEFT: Bytes = Bytes::from_static(b"left");

/// A double barrier for a fixed number of sessions.
#[derive(Clone, Debug)]
pub struct Barrier {
    prefix: Bytes,
    count: usize,
}

impl Barrier {
    /// Creates a handle to the barrier for `count` sessions that is stored under `key`.
    pub fn new(key: impl Into<Bytes>, count: usize) -> Barrier {
        Barrier { prefix: [&key.into()[..], b"/"].concat().into(), count }
    }

    fn key(&self, session: &Session) -> Bytes {
        [&self.prefix[..], format!("{:x}", session.lease()).as_bytes()].concat().into()
    }

    /// Enters the barrier, and waits until `count` sessions have entered it.
    ///
    /// Fails with [`ClientError::SessionEnded`] if the session ends while it waits.
    pub async fn enter(&self, session: &Session) -> Result<(), ClientError> {
        let look = self.look(session);
        let enter = self.put(session, ENTERED);
        let entered = self.step(session, look, enter).await?.ok_or(ClientError::SessionEnded)?;
        self.wait(session, |there| {
            let is_inside = |pair: &&KeyValue| pair.value == ENTERED;
            // A session leaves only after it has seen that all sessions have entered.
            let has_left = |pair: &KeyValue| pair.value == LEFT && pair.mod_revision > entered;
            there.values().filter(is_inside).count() >= self.count || there.values().any(has_left)
        })
        .await
    }

    /// Leaves the barrier, and waits until all sessions have left it. A session that has expired or
    /// was revoked counts as having left.
    ///
    /// Fails with [`ClientError::SessionEnded`] if this session ends while it waits.
    pub async fn leave(&self, session: &Session) -> Result<(), ClientError> {
        let leave = self.put(session, LEFT);
        let look = self.look(session);
        let Some(left) = self.step(session, leave, look).await? else { return Ok(()) };
        self.wait(session, |there| {
            // Sessions that entered after this session left belong to the next round.
            !there.values().any(|pair| pair.value == ENTERED && pair.mod_revision < left)
        })
        .await?;
        session.delete(self.key(session)).await.map(drop)
    }

    fn put(&self, session: &Session, value: Bytes) -> Operation {
        let key = self.key(session);
        let lease = session.lease();
        Operation::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })
    }

    fn look(&self, session: &Session) -> Operation {
        Operation::RequestRange(RangeRequest { key: self.key(session), ..RangeRequest::default() })
    }

    /// Executes `if_entered` if the session's key shows that it is inside the barrier, and `if_not`
    /// otherwise. Returns the key's mod revision, or `None` if the key does not exist.
    ///
    /// The comparison makes entering and leaving idempotent.
    async fn step(
        &self,
        session: &Session,
        if_entered: Operation,
        if_not: Operation,
    ) -> Result<Option<i64>, ClientError> {
        let has_entered = has_value(self.key(session), ENTERED);
        let mut done = session.txn(vec![has_entered], vec![if_entered], vec![if_not]).await?;
        let written = revision(&done);
        Ok(match done.responses.pop().and_then(|only| only.response) {
            Some(Response::ResponseRange(found)) => found.kvs.first().map(|pair| pair.mod_revision),
            _ => Some(written),
        })
    }

    /// Waits until `is_over` returns true for the barrier's keys (one per participating session),
    /// or until the session ends.
    async fn wait(
        &self,
        session: &Session,
        is_over: impl Fn(&BTreeMap<Bytes, KeyValue>) -> bool,
    ) -> Result<(), ClientError> {
        let wait = async {
            loop {
                let (pairs, now) = session.client().get_all(self.prefix.clone()).await?;
                let mut there: BTreeMap<Bytes, KeyValue> =
                    pairs.into_iter().map(|pair| (pair.key.clone(), pair)).collect();
                let mut changes = session.client().watch_all(self.prefix.clone(), now + 1);
                loop {
                    if is_over(&there) {
                        return Ok(());
                    }
                    match changes.next().await {
                        Ok(Change::Put(pair)) => drop(there.insert(pair.key.clone(), pair)),
                        Ok(Change::Delete { key, .. }) => drop(there.remove(&key)),
                        // The events have been compacted: read the current state again.
                        Err(error) if error.is_compacted() => break,
                        Err(error) => return Err(error),
                    }
                }
            }
        };
        tokio::select! {
            done = wait => done,
            () = session.ended() => Err(ClientError::SessionEnded),
        }
    }
}
