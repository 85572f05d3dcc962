//! Acquires locks and wins elections on behalf of a client, by executing the steps of
//! [`tenure_kv::lock`].

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use tenure_kv::Owner;
use tenure_kv::lock::{self, Claim, Step};
use tenure_replica::Failure;
use tenure_store::watch::{WatchBody, WatchFilter, WatchRequest};
use tenure_store::{
    KeyValue, LeaseCommand, Operation, RangeRequest, Rejection, RequestOp, Snapshot, TxnRequest,
    TxnResponse,
};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio::time::sleep;

use crate::activity::{Class, Recording, SharedRecording};
use crate::error::Error;
use crate::service::{Executed, Service};

/// The TTL of the lease that is granted for a lock request without a lease, as in etcd.
const OWN_LEASE_TTL_S: i64 = 60;
/// Interval at which a lease that was granted for a lock request is renewed while the request
/// waits.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(OWN_LEASE_TTL_S as u64 / 3);
/// Estimated memory of a waiting lock request apart from its name and value: its task and its
/// watches. This is reserved separately from the request's memory, because the task may outlive the
/// request.
const CLAIM_BYTES: usize = 8 << 10;

/// One client's attempt to acquire a lock or win an election.
struct LockWaiter {
    service: Service,
    name: Bytes,
    lease: i64,
    /// Whether the member grants a lease just for this lock request, because the client gave none.
    /// That lease is revoked if the request is abandoned.
    has_own_lease: bool,
    /// The value to store under the waiter's key in the lock's queue.
    value: Bytes,
}

/// A lock that a client has acquired.
pub struct HeldLock {
    /// The client's entry in the lock's queue: its key, lease and fencing token.
    pub claim: Claim,
    /// The revision at which the client became the lock's holder.
    pub revision: i64,
}

impl Service {
    /// Executes a transaction that [`tenure_kv::lock`] has built. The size of its keys and values
    /// counts against the limit on request size.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::execute`].
    pub async fn execute_for_lock(
        &self,
        request: TxnRequest,
    ) -> Result<Executed<TxnResponse>, Error> {
        let size_bytes = size_bytes(&request);
        self.execute(request, size_bytes).await
    }

    /// Acquires the lock `name`: adds a key with `value` to the lock's queue, and waits until that
    /// key is the oldest. The key is withdrawn if the future is dropped earlier.
    ///
    /// If `lease` is 0, a new lease is granted for the key.
    ///
    /// # Errors
    ///
    /// [`Error::LockExpired`] if the lease ends during the wait, or the error of a write or read
    /// that has failed.
    pub async fn lock(&self, name: Bytes, lease: i64, value: Bytes) -> Result<HeldLock, Error> {
        self.note(|record| record.key = name.clone());
        self.require_leader().await?;
        let has_own_lease = lease == 0;
        let (response, outcome) = oneshot::channel();
        let reserved = self.context().reservation();
        if let Some(reserved) = &reserved {
            reserved.take(CLAIM_BYTES + name.len() + value.len())?;
        }
        // A call that failed once its key is written would leave that key in the lock's queue.
        let mut service = self.clone();
        service.context_mut().patience = None;
        let unreported = Recording::unreported(self.context().origin());
        service.context_mut().recording = Some(SharedRecording::new(unreported));
        let mut waiter = LockWaiter { service, name, lease, has_own_lease, value };
        // Use a separate task, so that the claim is removed even if the caller cancels while the
        // claim is being written.
        let wait = async move {
            let _taken = reserved;
            let mut response = response;
            let outcome = waiter.hold(&mut response).await;
            if let Err(Ok(unheard)) = response.send(outcome) {
                waiter.withdraw(&unheard.claim).await;
            }
        };
        self.context().spawn(wait);
        let held = outcome.await??;
        self.note(|record| {
            record.owner = Some(Owner::Lease(held.claim.lease));
            record.revision = held.revision;
        });
        Ok(held)
    }
}

impl LockWaiter {
    async fn hold(
        &mut self,
        response: &mut oneshot::Sender<Result<HeldLock, Error>>,
    ) -> Result<HeldLock, Error> {
        if self.has_own_lease {
            // A lease that is granted after the caller has left has no key, and expires.
            (self.lease, _) = tokio::select! {
                biased;
                granted = self.service.grant(0, OWN_LEASE_TTL_S, None) => granted?.response,
                () = response.closed() => return Err(Error::Canceled),
            };
        }
        let mut claim = match self.claim_surely(response.closed()).await {
            Ok(claim) => claim,
            Err(error) => {
                // The claim may have been written in spite of the error.
                self.end_own_lease().await;
                return Err(error);
            }
        };
        loop {
            let turn = tokio::select! {
                turn = self.turn(&mut claim) => turn,
                () = response.closed() => Err(Error::Canceled),
                never = self.renew() => match never {},
            };
            match turn {
                Ok(true) => return Ok(claim),
                // The claim is gone: its lease has ended, or an earlier, cancelled call with the
                // same lease has withdrawn it.
                Ok(false) => claim = self.claim(pending()).await.map_err(as_expired)?,
                Err(error) => {
                    self.withdraw(&claim.claim).await;
                    return Err(error);
                }
            }
        }
    }

    /// Writes the waiter's key to the lock's queue, and retries if the outcome is unknown, so that
    /// the client does not leave behind a key that it does not know about.
    async fn claim_surely(&self, canceled: impl Future<Output = ()>) -> Result<HeldLock, Error> {
        match self.claim(canceled).await {
            Err(error) if is_unknown(&error) => self.with_retries(|| self.claim(pending())).await,
            outcome => outcome,
        }
    }

    /// Writes the waiter's key to the lock's queue, without retrying. If the key already exists, it
    /// keeps its position.
    async fn claim(&self, canceled: impl Future<Output = ()>) -> Result<HeldLock, Error> {
        let request = lock::enqueue(&self.name, self.lease, self.value.clone());
        let written = self.recorded("LockEnqueue", size_bytes(&request), request, canceled).await?;
        let revision = written.revision;
        Ok(HeldLock { claim: Claim::from_response(written.response, revision), revision })
    }

    /// Waits until the waiter's key is the oldest in the lock's queue, and ensures that no other
    /// call with the same lease can delete it. Returns false if the key itself is gone.
    async fn turn(&self, HeldLock { claim, revision }: &mut HeldLock) -> Result<bool, Error> {
        // A serializable read suffices at first, because this member has applied the claim. If
        // there was no older claim then, this claim has been the holder from the start.
        let (mut state, _) = self.service.state().await?;
        loop {
            let own = RangeRequest { key: claim.key.clone(), ..RangeRequest::default() };
            let own = self.service.first(&state, own).await?;
            let predecessor = self.predecessor(claim, &state).await?;
            let after = state.revision();
            // Do not keep an old state alive during the wait.
            drop(state);
            match claim.next_step(own, predecessor) {
                Step::Enqueue => return Ok(false),
                Step::Grant => return Ok(true),
                Step::Rewrite(request) => {
                    let written = self
                        .with_retries(|| self.service.execute_for_lock(request.clone()))
                        .await?;
                    claim.on_rewritten(written.revision);
                    return Ok(written.response.succeeded);
                }
                Step::WaitFor(key) => {
                    *revision = self.deletion([&claim.key, &key], after).await?.unwrap_or(after);
                }
            }
            // Read linearizably: the claim may have ended since the last entry that this member has
            // applied.
            state = self.with_retries(|| self.read()).await?;
        }
    }

    async fn predecessor(
        &self,
        claim: &Claim,
        state: &Snapshot,
    ) -> Result<Option<KeyValue>, Error> {
        self.service.first(state, lock::predecessor(&self.name, claim.fencing_token)).await
    }

    /// Waits until one of `keys` is deleted after revision `after`. Returns the revision of the
    /// deletion, or `None` if the watch was ended by a compaction.
    async fn deletion(&self, keys: [&Bytes; 2], after: i64) -> Result<Option<i64>, Error> {
        let deletes = keys.map(|key| WatchRequest {
            key: key.clone(),
            start_revision: after + 1,
            filter: WatchFilter { no_put: true, no_delete: false },
            ..WatchRequest::default()
        });
        let mut responses =
            self.service.shared.watches.watch(self.service.context(), deletes.into());
        loop {
            match responses.next().await?.body {
                WatchBody::Events { events, .. } => {
                    return Ok(events.iter().next().map(|event| event.kv.mod_revision));
                }
                WatchBody::Compacted { .. } => return Ok(None),
                WatchBody::Created | WatchBody::Progress => {}
                WatchBody::Canceled | WatchBody::Refused(_) => {
                    panic!("nobody cancels it, and keys are ranges")
                }
            }
        }
    }

    /// Returns the state from a linearizable read.
    async fn read(&self) -> Result<Snapshot, Error> {
        Ok(self.service.read().await?.state)
    }

    /// Retries an idempotent request as long as it times out or fails for lack of a leader. The
    /// waiter thus keeps its position in the lock's queue during an election.
    async fn with_retries<T, F>(&self, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut leadership = self.service.shared.leadership.clone();
        loop {
            match request().await {
                Err(error) if is_unknown(&error) || is_undone(&error) => {
                    let led =
                        leadership.wait_for(|leadership| leadership.leader_id.is_some()).await;
                    led.map_err(|_| Error::STOPPED)?;
                }
                outcome => return outcome,
            }
        }
    }

    /// Keeps renewing the lease if the member granted it just for this lock request. Never returns.
    async fn renew(&self) -> Infallible {
        if !self.has_own_lease {
            return pending().await;
        }
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if let Ok(renewed) = self.service.keep_alive(self.lease, false).await {
                // Ignore a failure: the next interval tries again.
                let _ = renewed.await;
            }
        }
    }

    /// Removes the waiter's key from the lock's queue, because no client is waiting for the lock
    /// any more.
    ///
    /// If the member is stopping, the key is left in place, so that the client can continue on
    /// another member and keep its position.
    async fn withdraw(&self, claim: &Claim) {
        if *self.service.shared.stopping.borrow() {
            return;
        }
        // Ignore failures: the claim then ends with its lease.
        if self.has_own_lease {
            self.end_own_lease().await;
        } else if claim.is_unheld() || self.waits(claim).await {
            let withdrawal = claim.withdrawal();
            let _ =
                self.recorded("LockWithdraw", size_bytes(&withdrawal), withdrawal, pending()).await;
        }
    }

    /// Whether a linearizable read finds an older key than `claim`'s in the lock's queue, which
    /// proves that the lock has not been granted for `claim`.
    async fn waits(&self, claim: &Claim) -> bool {
        let Ok(state) = self.read().await else { return false };
        matches!(self.predecessor(claim, &state).await, Ok(Some(_)))
    }

    async fn end_own_lease(&self) {
        if self.has_own_lease && self.lease != 0 {
            let revoke = LeaseCommand::Revoke { id: self.lease };
            let _ = self.recorded("LeaseRevoke", 0, revoke, pending()).await;
        }
    }

    /// Gives a write a record of its own, because the call may wait for long, or have ended.
    /// If `canceled` completes while the write still waits for its admission, it is not executed.
    async fn recorded<R: Operation>(
        &self,
        call: &'static str,
        size_bytes: usize,
        request: R,
        canceled: impl Future<Output = ()>,
    ) -> Result<Executed<R::Output>, Error> {
        let origin = self.service.context().origin();
        let mut recording =
            self.service.recorder().begin(origin, call, Class::Write, Instant::now());
        recording.owner = Some(Owner::Lease(self.lease));
        let shared = SharedRecording::new(recording);
        let mut service = self.service.clone();
        service.context_mut().recording = Some(shared.clone());
        let mut write = Box::pin(service.execute(request, size_bytes));
        let result = tokio::select! {
            biased;
            result = &mut write => result,
            () = canceled => {
                let is_admitted = shared.lock().admitted.is_some();
                if is_admitted { write.await } else { Err(Error::Canceled) }
            }
        };
        let mut recording = shared.lock();
        match &result {
            Ok(_) => recording.succeed(),
            Err(Error::Failed(_)) => recording.result = "Unavailable",
            Err(_) => recording.result = "Aborted",
        }
        result
    }
}

/// Whether `error` leaves it unknown if the request was executed.
fn is_unknown(error: &Error) -> bool {
    matches!(error, Error::Failed(Failure::TimedOut | Failure::TimedOutLeaderFailed))
}

/// Whether `error` means that the request was not executed, because there was no leader or the
/// leader changed.
fn is_undone(error: &Error) -> bool {
    matches!(error, Error::Failed(Failure::NoLeader | Failure::LeaderChanged))
}

/// Converts `LeaseNotFound`, which a waiter gets if it rejoins a lock's queue after its lease has
/// ended, to `LockExpired`. Other errors are returned unchanged.
fn as_expired(error: Error) -> Error {
    if error == Error::Rejected(Rejection::LeaseNotFound) { Error::LockExpired } else { error }
}

/// Estimates the size of a transaction from its keys and values. Nested transactions are ignored,
/// because locks do not use them.
fn size_bytes(request: &TxnRequest) -> usize {
    let of_operation = |operation: &RequestOp| match operation {
        RequestOp::Put(put) => put.key.len() + put.value.len(),
        RequestOp::Range(range) => range.key.len(),
        RequestOp::DeleteRange(delete) => delete.key.len(),
        RequestOp::Txn(_) | RequestOp::Unset => 0,
    };
    let compared: usize = request.compare.iter().map(|compare| compare.key.len()).sum();
    compared + request.success.iter().chain(&request.failure).map(of_operation).sum::<usize>()
}
