//! Copies keys and their changes, in revision order.

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::response_op::Response;
use tenure_api::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use tenure_api::pb::mvccpb::event::EventType;
use tenure_api::pb::mvccpb::{Event, KeyValue};

use super::everything;
use super::leases::Leases;
use crate::commands::kv::client;
use crate::connection::{Lasting, describe};
use crate::options::Options;
use crate::reading::{read_pages, transactions};
use crate::{Failure, exit};

/// How many keys without their values are read at once.
const PAGE_KEYS: i64 = 10_000;
/// The servers' default limit of operations in a transaction.
const MAX_TXN_OPS: usize = 128;

pub(super) struct Copier<'a> {
    pub(super) old: &'a Options,
    pub(super) new: &'a Options,
    /// The connection to the new cluster.
    pub(super) connection: Lasting<'a>,
    pub(super) leases: &'a Leases<'a>,
}

/// A write that reproduces the creation or the last change of a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Step {
    /// The revision in the old cluster.
    revision: i64,
    key: Bytes,
    /// It was changed later, so its value then is no longer known.
    is_creation: bool,
}

/// Locks and elections depend on the order of create revisions, other clients on that of mod revisions. To preserve
/// both, a key that was modified is written twice.
fn steps(pair: KeyValue) -> impl Iterator<Item = Step> {
    let KeyValue { key, create_revision, mod_revision, .. } = pair;
    let creation = Step { revision: create_revision, key: key.clone(), is_creation: true };
    let last = Step { revision: mod_revision, key, is_creation: false };
    (create_revision < mod_revision).then_some(creation).into_iter().chain([last])
}

impl Copier<'_> {
    /// Copies all keys as of one revision. Returns that revision, and the number of keys.
    pub(super) async fn copy_all(&mut self) -> Result<(i64, usize), Failure> {
        let request = RangeRequest { limit: PAGE_KEYS, keys_only: true, ..everything() };
        let (mut steps_to_do, mut count) = (Vec::new(), 0);
        let revision = read_pages(self.old, request, async |pairs| {
            count += pairs.len();
            steps_to_do.extend(pairs.into_iter().flat_map(steps));
            Ok(())
        })
        .await?;
        let mut old = Lasting::begin(self.old).await?;
        steps_to_do.sort_unstable();
        for some in steps_to_do.chunks(MAX_TXN_OPS) {
            let mut pairs = self.pairs(&mut old, some, revision).await?.into_iter();
            for of_revision in some.chunk_by(|one, next| one.revision == next.revision) {
                self.write(pairs.by_ref().take(of_revision.len()).map(Change::Put).collect()).await?;
            }
        }
        Ok((revision, count))
    }

    /// The key-values that the steps write.
    async fn pairs(
        &self,
        old: &mut Lasting<'_>,
        steps: &[Step],
        revision: i64,
    ) -> Result<Vec<KeyValue>, Failure> {
        let last = steps.iter().filter(|step| !step.is_creation);
        let get = |step: &Step| {
            let range = RangeRequest { key: step.key.clone(), revision, ..RangeRequest::default() };
            RequestOp { request: Some(Request::RequestRange(range)) }
        };
        let txn = TxnRequest { success: last.map(get).collect(), ..TxnRequest::default() };
        let read = async |connection| client(self.old, connection).txn(txn.clone()).await;
        let mut found =
            old.request(read).await?.into_inner().responses.into_iter().filter_map(|response| match response
                .response
            {
                Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
                _ => None,
            });
        let pair = |step: &Step| {
            if step.is_creation {
                return Ok(KeyValue { key: step.key.clone(), ..KeyValue::default() });
            }
            let pair = found.next().filter(|pair| pair.key == step.key);
            pair.ok_or_else(|| Failure::new(exit::ERROR, "the old cluster has lost a key"))
        };
        steps.iter().map(pair).collect()
    }

    /// Replays changes, those of one revision in one transaction.
    pub(super) async fn repeat(&mut self, events: &[Event]) -> Result<(), Failure> {
        for events in transactions(events, MAX_TXN_OPS) {
            self.write(events.iter().map(Change::from).collect()).await?;
        }
        Ok(())
    }

    /// Writes in one transaction. If its response is lost, it is retried, which is idempotent.
    async fn write(&mut self, changes: Vec<Change>) -> Result<(), Failure> {
        loop {
            let mut success = Vec::new();
            for change in &changes {
                // The old cluster has deleted the keys of leases that have expired or were revoked.
                let is_gone = match change.lease() {
                    0 => false,
                    lease => !self.leases.provide(lease).await?,
                };
                success.push(RequestOp { request: Some(change.request(is_gone)) });
            }
            let txn = TxnRequest { success, ..TxnRequest::default() };
            let write = async |connection| client(self.new, connection).txn(txn.clone()).await;
            match self.connection.respond(write).await? {
                Ok(_) => return Ok(()),
                Err(status) if status.message() == ApiError::LeaseNotFound.message() => {
                    self.leases.forget(changes.iter().map(Change::lease)).await;
                }
                Err(status) => return Err(Failure::new(exit::ERROR, describe(&status))),
            }
        }
    }
}

enum Change {
    Put(KeyValue),
    Delete(Bytes),
}

impl From<&Event> for Change {
    fn from(event: &Event) -> Change {
        let pair = event.kv.clone().unwrap_or_default();
        match event.r#type() {
            EventType::Put => Change::Put(pair),
            EventType::Delete => Change::Delete(pair.key),
        }
    }
}

impl Change {
    /// The lease to which the key is attached, or 0.
    fn lease(&self) -> i64 {
        match self {
            Change::Put(pair) => pair.lease,
            Change::Delete(_) => 0,
        }
    }

    fn request(&self, is_gone: bool) -> Request {
        match self {
            Change::Put(KeyValue { key, value, lease, .. }) if !is_gone => Request::RequestPut(PutRequest {
                key: key.clone(),
                value: value.clone(),
                lease: *lease,
                ..PutRequest::default()
            }),
            Change::Put(KeyValue { key, .. }) | Change::Delete(key) => {
                Request::RequestDeleteRange(DeleteRangeRequest {
                    key: key.clone(),
                    ..DeleteRangeRequest::default()
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_orders_of_the_keys_are_kept() {
        let pair = |key: &'static str, create_revision, mod_revision| KeyValue {
            key: key.into(),
            create_revision,
            mod_revision,
            ..KeyValue::default()
        };
        let mut all: Vec<Step> =
            [pair("changed", 2, 9), pair("once", 5, 5)].into_iter().flat_map(steps).collect();
        all.sort_unstable();
        let order: Vec<_> = all.iter().map(|step| (step.revision, &step.key[..], step.is_creation)).collect();
        assert_eq!(order, [(2, &b"changed"[..], true), (5, b"once", false), (9, b"changed", false)]);
    }
}
