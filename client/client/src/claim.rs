//! Claims: positions in a wait queue, on which both locks and elections are built.
//!
//! Each contending session puts its own key under a common prefix. The session with the oldest key
//! is the holder. Every other session watches the key just before its own, so that a release wakes
//! only one process and causes no thundering herd.
//!
//! A session that retries an acquisition keeps its position, but rewrites its key. Only the attempt
//! that wrote the key last may delete it on cancellation, and a successful attempt makes sure that
//! it is the last writer. A cancelled attempt therefore cannot release a claim that another attempt
//! has acquired.

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;
use tenure_api::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnResponse, response_op,
};
use tokio::sync::oneshot;

use crate::session::{changed_at, created_at, revision};
use crate::{Change, ClientError, Session};

/// A held lock, or the leadership of an election.
#[derive(Clone, Debug)]
pub struct Claim {
    session: Session,
    key: Bytes,
    token: i64,
}

/// Returns the prefix of the keys that sessions create to queue for the lock or election `name`.
pub(crate) fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

impl Claim {
    /// Waits until `session` holds the lock or leadership `name`. A session that is already the
    /// holder remains the holder.
    pub(crate) async fn acquire(
        session: &Session,
        name: &[u8],
        value: impl Into<Bytes>,
    ) -> Result<Claim, ClientError> {
        let prefix = prefix(name);
        let value = value.into();
        let key: Bytes = [&prefix[..], format!("{:x}", session.lease()).as_bytes()].concat().into();
        loop {
            let mut attempt =
                Attempt::begin(session.clone(), prefix.clone(), key.clone(), value.clone()).await?;
            let has_turn = tokio::select! {
                turn = attempt.turn() => turn?,
                () = session.ended() => return Err(ClientError::SessionEnded),
            };
            if has_turn {
                return Ok(attempt.succeed());
            }
        }
    }

    /// The fencing token, which is larger than the token of every earlier holder. Pass it to every
    /// resource that the lock protects, and have the resource reject smaller tokens.
    pub fn token(&self) -> i64 {
        self.token
    }

    /// The session that holds this lock or leadership, and loses it when the session ends.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Returns a comparison for a transaction, which succeeds as long as this lock or leadership is
    /// held.
    pub fn is_held(&self) -> Compare {
        created_at(self.key.clone(), self.token)
    }

    /// Puts a key-value if this lock or leadership is still held, and returns the revision of the
    /// write.
    ///
    /// # Errors
    ///
    /// As for [`Claim::write`].
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<i64, ClientError> {
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        Ok(revision(&self.write(vec![Operation::RequestPut(put)]).await?))
    }

    /// Executes `operations` in one transaction if this lock or leadership is still held.
    ///
    /// # Errors
    ///
    /// [`ClientError::Fenced`] if the claim is lost, in which case nothing is written, or any error
    /// of [`Session::txn`].
    pub async fn write(&self, operations: Vec<Operation>) -> Result<TxnResponse, ClientError> {
        let response = self.session.txn(vec![self.is_held()], operations, Vec::new()).await?;
        if response.succeeded { Ok(response) } else { Err(ClientError::Fenced) }
    }

    /// Releases the lock or leadership, so that the next waiting session acquires it.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::txn`].
    pub async fn release(self) -> Result<(), ClientError> {
        // The comparison protects a later claim of the same session, which has the same key.
        let is_held = self.is_held();
        self.delete_if(is_held).await
    }

    /// Whether this session is still queued for the lock or leadership, behind an older key under
    /// `prefix`. Returns `false` if the read fails.
    async fn waits(&self, prefix: Bytes) -> bool {
        let claims = self.session.client().get_all(prefix).await;
        claims
            .is_ok_and(|(claims, _)| claims.iter().any(|other| other.create_revision < self.token))
    }

    async fn delete_if(self, compare: Compare) -> Result<(), ClientError> {
        let delete = DeleteRangeRequest { key: self.key, ..DeleteRangeRequest::default() };
        let delete = vec![Operation::RequestDeleteRange(delete)];
        self.session.txn(vec![compare], delete, Vec::new()).await.map(drop)
    }
}

/// One call's attempt to acquire a lock or leadership, by queuing with the session's key. If the
/// attempt is dropped before it succeeds, the key is deleted, unless another attempt of the same
/// session has rewritten the key or may have succeeded with it.
struct Attempt {
    claim: Option<Claim>,
    /// The prefix of the keys of all sessions that queue for the same lock or election.
    prefix: Bytes,
    /// The revision at which this attempt last wrote the session's key in the wait queue of the
    /// lock or election.
    written_at: i64,
    /// Whether it is safe to delete the session's key from the wait queue on cancellation, because
    /// no other call can have acquired the lock or leadership with it. True if this attempt created
    /// the key, or found an older key ahead of it.
    is_unheld: bool,
}

impl Attempt {
    /// Starts an attempt by writing the key with which the session queues for a lock or leadership.
    /// If the key already exists, the session keeps its position in the queue.
    async fn begin(
        session: Session,
        prefix: Bytes,
        key: Bytes,
        value: Bytes,
    ) -> Result<Attempt, ClientError> {
        let (response, attempt) = oneshot::channel();
        // The write runs in its own task: if the caller cancels meanwhile, the attempt must still
        // be created, so that dropping it deletes the key.
        tokio::spawn(async move {
            let _ = response.send(Attempt::write(session, prefix, key, value).await);
        });
        attempt.await.unwrap_or(Err(ClientError::SessionEnded))
    }

    async fn write(
        session: Session,
        prefix: Bytes,
        key: Bytes,
        value: Bytes,
    ) -> Result<Attempt, ClientError> {
        let put =
            PutRequest { key: key.clone(), value, lease: session.lease(), ..PutRequest::default() };
        // The value is not read back, because it may be too large for a cached response.
        let look = RangeRequest { key: key.clone(), keys_only: true, ..RangeRequest::default() };
        let claim = vec![Operation::RequestPut(put), Operation::RequestRange(look)];
        let mut written = session.txn(Vec::new(), claim, Vec::new()).await?;
        let written_at = revision(&written);
        let token = match written.responses.pop().and_then(|last| last.response) {
            Some(response_op::Response::ResponseRange(found)) => {
                found.kvs.first().map(|pair| pair.create_revision)
            }
            _ => None,
        };
        let token =
            token.ok_or_else(|| ClientError::Value(String::from_utf8_lossy(&key).into_owned()))?;
        let claim = Some(Claim { session, key, token });
        Ok(Attempt { claim, prefix, written_at, is_unheld: token == written_at })
    }

    /// Waits until the session's key is the oldest in the queue for the lock or leadership. Returns
    /// `false` if the key has been deleted.
    async fn turn(&mut self) -> Result<bool, ClientError> {
        let Some(Claim { session, key, token }) = self.claim.clone() else { return Ok(false) };
        loop {
            let (claims, now) = session.client().get_all(self.prefix.clone()).await?;
            let own =
                claims.iter().position(|claim| claim.key == key && claim.create_revision == token);
            let Some(place) = own else { return Ok(false) };
            let Some(before) = place.checked_sub(1) else {
                return Ok(claims[place].mod_revision == self.written_at || self.take_over().await?);
            };
            self.is_unheld = true;
            let mut changes = session.client().watch(claims[before].key.clone(), now + 1);
            loop {
                match changes.next().await {
                    Ok(Change::Delete { .. }) => break,
                    Ok(Change::Put(_)) => {}
                    // The events have been compacted: read the current state again.
                    Err(error) if error.is_compacted() => break,
                    Err(error) => return Err(error),
                }
            }
        }
    }

    /// Rewrites the session's key in the wait queue, so that this attempt is its last writer. Only
    /// the last writer may delete the key on cancellation, so a concurrent attempt of the same
    /// session can then no longer release the lock. Returns `false` if the key has been deleted.
    async fn take_over(&mut self) -> Result<bool, ClientError> {
        // The other attempt may have succeeded.
        self.is_unheld = false;
        let Some(Claim { session, key, token }) = self.claim.clone() else { return Ok(false) };
        let put = PutRequest {
            key: key.clone(),
            ignore_value: true,
            ignore_lease: true,
            ..PutRequest::default()
        };
        let put = vec![Operation::RequestPut(put)];
        let written = session.txn(vec![created_at(key, token)], put, Vec::new()).await?;
        self.written_at = revision(&written);
        Ok(written.succeeded)
    }

    fn succeed(mut self) -> Claim {
        self.claim.take().expect("it is there until the attempt ends")
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Some(claim) = self.claim.take() else { return };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let prefix = self.prefix.clone();
            let written_at = self.written_at;
            let is_unheld = self.is_unheld;
            runtime.spawn(async move {
                if is_unheld || claim.waits(prefix).await {
                    let is_unchanged = changed_at(claim.key.clone(), written_at);
                    // If this fails, the session is about to expire, and the claim with it.
                    let _ = claim.delete_if(is_unchanged).await;
                }
            });
        }
    }
}
