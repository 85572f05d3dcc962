//! Sessions: a lease that is renewed in the background, and exactly-once writes that are tied to
//! the lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;
use tenure_api::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    PutRequest, RequestOp, TxnRequest, TxnResponse,
};
use tenure_api::session::{REVISION, SessionError};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::{Client, ClientError, once};

/// The number of times that a session renews its lease within one TTL.
const RENEWALS_PER_TTL: u32 = 3;
/// The number of members that can be tried within the interval between two lease renewals: the
/// timeout of each attempt is that interval divided by this number.
const ATTEMPTS_PER_RENEWAL: u32 = 2;

/// A session: a lease that this process keeps alive, and exactly-once writes.
///
/// A session executes one write at a time. When it expires (for example because this process has
/// died) or is revoked, the cluster deletes all keys attached to its lease. Dropping the last clone
/// of a session only stops the renewal; [`Session::end`] revokes the lease immediately.
///
/// A write is resent only to servers that execute it once: Tenure from version 0.3. With etcd, or
/// through its proxy, a write whose response is lost fails with [`ClientError::NoResponse`].
#[derive(Clone, Debug)]
pub struct Session {
    client: Client,
    lease: i64,
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The serial number of the last write. Locked during a write, so that the session makes one
    /// write at a time.
    serial: Mutex<u64>,
    /// A counter for the names of keys that the session creates.
    names: AtomicU64,
    is_over: watch::Sender<bool>,
    renewal: JoinHandle<()>,
}

impl Inner {
    /// Ends the session locally: no more writes or renewals are sent.
    fn stop(&self) {
        // An aborted task is dropped only later, possibly after the next write has begun.
        self.is_over.send_replace(true);
        self.renewal.abort();
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

/// A guard that marks the session as over when the renewal task exits, for whatever reason.
struct EndOnDrop(watch::Sender<bool>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl Session {
    /// Begins a session. If this process dies, the session expires about `ttl` later.
    ///
    /// `ttl` is rounded down to whole seconds, with a minimum of one second. The server may enforce
    /// a higher minimum.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn begin(client: &Client, ttl: Duration) -> Result<Session, ClientError> {
        let asked = Instant::now();
        let ttl_s = ttl.as_secs().max(1);
        // The server chooses the id. With a client-chosen id, a delayed duplicate of the request
        // could recreate the session after it has ended, with no record of its writes. If a
        // response is lost, a lease is left that is never renewed.
        let request = LeaseGrantRequest { ttl: ttl_s as i64, id: 0 };
        let granted = client
            .call(|channel| async move { LeaseClient::new(channel).lease_grant(request).await });
        Ok(Session::from_lease(client, granted.await?.id, Duration::from_secs(ttl_s), asked))
    }

    /// Creates the session of a lease that was requested at `asked`, and starts to renew the lease.
    fn from_lease(client: &Client, lease: i64, ttl: Duration, asked: Instant) -> Session {
        let is_over = watch::Sender::new(false);
        let guard = EndOnDrop(is_over.clone());
        let renewal = tokio::spawn(renew(client.clone(), lease, ttl, asked, guard));
        let inner =
            Arc::new(Inner { serial: Mutex::new(0), names: AtomicU64::new(0), is_over, renewal });
        Session { client: client.clone(), lease, inner }
    }

    /// The client through which the session sends its requests.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The id of the session's lease. Keys attached to the lease are deleted when the session ends.
    pub fn lease(&self) -> i64 {
        self.lease
    }

    /// Returns a number that is unique within this session, for use in the name of a key.
    pub(crate) fn next_name(&self) -> u64 {
        self.inner.names.fetch_add(1, Ordering::Relaxed)
    }

    /// Waits until the session has ended, or may have expired. From then on other sessions may
    /// acquire its locks.
    pub async fn ended(&self) {
        let _ = self.inner.is_over.subscribe().wait_for(|is_over| *is_over).await;
    }

    /// Ends the session by revoking its lease, which deletes all attached keys. Succeeds if the
    /// lease has already expired.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn end(self) -> Result<(), ClientError> {
        self.inner.stop();
        let request = LeaseRevokeRequest { id: self.lease };
        let revoke = self
            .client
            .call(|channel| async move { LeaseClient::new(channel).lease_revoke(request).await });
        match revoke.await {
            Err(ClientError::Refused(status)) if is(&status, ApiError::LeaseNotFound) => Ok(()),
            other => other.map(drop),
        }
    }

    // ---- Writes that are executed once ----------------------------------------------------------

    /// Puts a key-value that is not attached to the lease, and so outlives the session. Returns the
    /// revision of the write.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::txn`].
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<i64, ClientError> {
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        Ok(revision(&self.txn(Vec::new(), vec![Operation::RequestPut(put)], Vec::new()).await?))
    }

    /// Creates a key that is attached to the session's lease. Returns the revision of the write, or
    /// `None` if the key already exists, in which case nothing is written.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::txn`].
    pub async fn create(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Option<i64>, ClientError> {
        let key = key.into();
        let value = value.into();
        let put =
            PutRequest { key: key.clone(), value, lease: self.lease, ..PutRequest::default() };
        let created = self
            .txn(vec![created_at(key, 0)], vec![Operation::RequestPut(put)], Vec::new())
            .await?;
        Ok(created.succeeded.then(|| revision(&created)))
    }

    /// Deletes a key. Returns the store's revision after the deletion.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::txn`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<i64, ClientError> {
        let delete = DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() };
        Ok(revision(
            &self.txn(Vec::new(), vec![Operation::RequestDeleteRange(delete)], Vec::new()).await?,
        ))
    }

    /// Executes a transaction exactly once: `success` if all comparisons hold, and `failure` if
    /// not.
    ///
    /// # Errors
    ///
    /// - [`ClientError::Refused`] if the cluster rejects the transaction.
    /// - [`ClientError::SessionEnded`] if the session has ended, or ends during the call.
    /// - [`ClientError::NoResponse`] if the outcome is unknown. This ends the session.
    /// - [`ClientError::ResponseLost`] if the transaction was executed, but its response was lost.
    pub async fn txn(
        &self,
        compare: Vec<Compare>,
        success: Vec<Operation>,
        failure: Vec<Operation>,
    ) -> Result<TxnResponse, ClientError> {
        let operations = |operations: Vec<Operation>| {
            operations.into_iter().map(|operation| RequestOp { request: Some(operation) }).collect()
        };
        let txn =
            TxnRequest { compare, success: operations(success), failure: operations(failure) };
        let session = self.clone();
        // The write runs in its own task: if the caller cancels, it must still complete before the
        // next write begins, or the two could be executed out of order.
        let response = tokio::spawn(async move { session.execute(txn).await }).await;
        response.unwrap_or_else(|_| {
            Err(ClientError::NoResponse(Status::cancelled("the runtime has ended")))
        })
    }

    async fn execute(&self, txn: TxnRequest) -> Result<TxnResponse, ClientError> {
        let mut last = self.inner.serial.lock().await;
        if *self.inner.is_over.borrow() {
            return Err(ClientError::SessionEnded);
        }
        *last += 1;
        let response = tokio::select! {
            // The end is checked first, so that no attempt begins after it.
            biased;
            () = self.ended() => return Err(ClientError::SessionEnded),
            response = once::txn(&self.client, self.lease, *last, &txn) => response,
        };
        let error = match response {
            Ok(response) => return Ok(response),
            Err(error) => as_session_error(error),
        };
        if let ClientError::NoResponse(_) = error {
            // The write may still be in flight, and must not be executed after a later write, so
            // the session ends here.
            self.inner.stop();
        }
        Err(error)
    }
}

/// Converts a rejection that concerns the session into `SessionEnded` or `ResponseLost`. Returns
/// other errors unchanged.
fn as_session_error(error: ClientError) -> ClientError {
    let ClientError::Refused(status) = &error else { return error };
    match SessionError::from_status(status) {
        Some(SessionError::NotFound) => ClientError::SessionEnded,
        Some(SessionError::ResponseNotKept) => {
            let revision =
                status.metadata().get(REVISION).and_then(|value| value.to_str().ok()?.parse().ok());
            ClientError::ResponseLost { revision: revision.unwrap_or(0) }
        }
        _ => error,
    }
}

fn is(status: &Status, error: ApiError) -> bool {
    ApiError::from_message(status.message()) == Some(error)
}

/// Returns the revision in the header of a response.
pub(crate) fn revision(response: &TxnResponse) -> i64 {
    response.header.map_or(0, |header| header.revision)
}

/// Returns a comparison that holds if `key` was created at `revision`. With 0, it holds if the key
/// does not exist.
pub(crate) fn created_at(key: Bytes, revision: i64) -> Compare {
    compare(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
}

/// Returns a comparison that holds if `key` was last modified at `revision`. With 0, it holds if
/// the key does not exist.
pub(crate) fn changed_at(key: Bytes, revision: i64) -> Compare {
    compare(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
}

/// Returns a comparison that holds if `key` has the value `value`.
pub(crate) fn has_value(key: Bytes, value: Bytes) -> Compare {
    compare(key, CompareTarget::Value, TargetUnion::Value(value))
}

fn compare(key: Bytes, target: CompareTarget, given: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key,
        target_union: Some(given),
        ..Compare::default()
    }
}

/// Renews a lease periodically until it has expired or may have expired, which ends the session.
///
/// To be safe, the TTL is counted from when the last acknowledged renewal was sent, not from when
/// its response arrived.
async fn renew(client: Client, lease: i64, ttl: Duration, granted: Instant, _guard: EndOnDrop) {
    let mut ends = granted + ttl;
    let mut interval = ttl / RENEWALS_PER_TTL;
    loop {
        tokio::time::sleep_until((Instant::now() + interval).min(ends)).await;
        let asked = Instant::now();
        let renewal = client.call_each(interval / ATTEMPTS_PER_RENEWAL, |channel| async move {
            let request = tonic::codegen::tokio_stream::once(LeaseKeepAliveRequest { id: lease });
            let mut responses =
                LeaseClient::new(channel).lease_keep_alive(request).await?.into_inner();
            let response = responses.message().await?;
            response
                .map(tonic::Response::new)
                .ok_or_else(|| Status::new(Code::Unavailable, "the stream has ended"))
        });
        match tokio::time::timeout_at(ends, renewal).await {
            Ok(Ok(renewed)) if renewed.ttl > 0 => {
                // A renewal that is not committed yet promises less than the whole TTL.
                let promised = ttl.min(Duration::from_secs(renewed.ttl.unsigned_abs()));
                (ends, interval) = (ends.max(asked + promised), promised / RENEWALS_PER_TTL);
            }
            Ok(Err(_)) if Instant::now() < ends => {}
            // The lease is gone, or no member has responded for a whole TTL.
            _ => break,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_write_begins_after_a_write_whose_outcome_is_unknown() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let client = Client::new([silent.local_addr().expect("an address").to_string()])
            .expect("an endpoint")
            .with_call_timeout(Duration::from_millis(10));
        let session = Session::from_lease(&client, 1, Duration::from_hours(1), Instant::now());
        let first = session.execute(TxnRequest::default()).await;
        assert!(matches!(first, Err(ClientError::NoResponse(_))), "{first:?}");
        let second = session.execute(TxnRequest::default()).await;
        assert!(matches!(second, Err(ClientError::SessionEnded)), "{second:?}");
        assert_eq!(*session.inner.serial.lock().await, 1, "the second write has begun");
    }
}
