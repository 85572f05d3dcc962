//! Waits for locks and elections: executes the steps of [`tenure_kv::lock`] for a client.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use tenure_kv::lock::{self, Claim, Step};
use tenure_replica::Failure;
use tenure_store::watch::{WatchBody, WatchFilter, WatchRequest};
use tenure_store::{
    KeyValue, LeaseCommand, RangeRequest, Rejection, RequestOp, Snapshot, TxnRequest, TxnResponse,
};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::admission::memory_budget::{self, Reservation};
use crate::error::Error;
use crate::service::{Executed, Service};

/// The TTL of the lease that is granted to a client without one, as in etcd.
const OWN_LEASE_TTL_S: i64 = 60;
/// How often such a lease is renewed while its claim waits.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(OWN_LEASE_TTL_S as u64 / 3);
/// The cost of a claim in addition to its name and value: its task, what it watches. It may outlast
/// its request.
const CLAIM_BYTES: usize = 8 << 10;

/// What is claimed, and for which client.
struct LockWaiter {
    service: Service,
    name: Bytes,
    lease: i64,
    /// The lease was granted for this claim, and is revoked with it.
    has_own_lease: bool,
    /// The value of the claim.
    value: Bytes,
}

/// A claim that holds its lock.
pub struct Held {
    /// Its key, lease and fencing token.
    pub claim: Claim,
    /// The revision at which it became the holder.
    pub revision: i64,
}

impl Service {
    /// Executes a transaction of [`tenure_kv::lock`], unless it is larger than a request may be.
    pub async fn execute_for_lock(
        &self,
        request: TxnRequest,
    ) -> Result<Executed<TxnResponse>, Error> {
        let size_bytes = size_bytes(&request);
        self.execute(request, size_bytes).await
    }

    /// Creates a claim and waits until it is the holder. The claim is withdrawn if the caller gives
    /// up before. Without a lease (0) the claim gets one of its own.
    pub async fn lock(&self, name: Bytes, lease: i64, value: Bytes) -> Result<Held, Error> {
        let has_own_lease = lease == 0;
        let (response, outcome) = oneshot::channel();
        let reserved = Reservation::for_current_client();
        if let Some(reserved) = &reserved {
            reserved.take(CLAIM_BYTES + name.len() + value.len())?;
        }
        let mut waiter = LockWaiter { service: self.clone(), name, lease, has_own_lease, value };
        // In a task: if the caller gives up while the claim is being written, the claim must still
        // be removed.
        memory_budget::spawn(async move {
            let _taken = reserved;
            let mut response = response;
            let outcome = waiter.hold(&mut response).await;
            if let Err(Ok(unheard)) = response.send(outcome) {
                waiter.withdraw(&unheard.claim).await;
            }
        });
        outcome.await?
    }
}

impl LockWaiter {
    async fn hold(
        &mut self,
        response: &mut oneshot::Sender<Result<Held, Error>>,
    ) -> Result<Held, Error> {
        if self.has_own_lease {
            (self.lease, _) = self.service.grant(0, OWN_LEASE_TTL_S, None).await?.response;
        }
        let mut claim = match self.claim_surely().await {
            Ok(claim) => claim,
            Err(error) => {
                // It may have been written all the same.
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
                // Its lease has ended; or an earlier call for it was given up, and has withdrawn
                // it.
                Ok(false) => claim = self.claim().await.map_err(as_expired)?,
                Err(error) => {
                    self.withdraw(&claim.claim).await;
                    return Err(error);
                }
            }
        }
    }

    /// Writes the claim. If it is unknown whether that was done, it is written again: the client
    /// must not leave behind a claim of which it knows nothing.
    async fn claim_surely(&self) -> Result<Held, Error> {
        match self.claim().await {
            Err(error) if is_unknown(&error) => self.with_retries(|| self.claim()).await,
            outcome => outcome,
        }
    }

    /// Writes the claim. If it exists, it keeps its place.
    async fn claim(&self) -> Result<Held, Error> {
        let written = self
            .service
            .execute_for_lock(lock::enqueue(&self.name, self.lease, self.value.clone()))
            .await?;
        let revision = written.revision;
        Ok(Held { claim: Claim::of(written.response, revision), revision })
    }

    /// Waits until no older claim is left, and makes sure that no other call can withdraw this one.
    /// Returns false if the claim itself is gone.
    async fn turn(&self, Held { claim, revision }: &mut Held) -> Result<bool, Error> {
        // This member has applied the claim: if there was no older one then, it has been the holder
        // from the beginning.
        let (mut state, _) = self.service.state().await?;
        loop {
            let own = RangeRequest { key: claim.key.clone(), ..RangeRequest::default() };
            let own = self.service.first(&state, own).await?;
            let predecessor = self.predecessor(claim, &state).await?;
            let after = state.revision();
            // No old state is kept in memory while it waits.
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
            // Whatever this member has seen, the claim may have ended since.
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

    /// Waits until one of the keys is deleted after a revision. Returns the revision of the delete,
    /// if it is known.
    async fn deletion(&self, keys: [&Bytes; 2], after: i64) -> Result<Option<i64>, Error> {
        let deletes = keys.map(|key| WatchRequest {
            key: key.clone(),
            start_revision: after + 1,
            filter: WatchFilter { no_put: true, no_delete: false },
            ..WatchRequest::default()
        });
        let mut responses = self.service.shared.watches.watch(deletes.into());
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

    /// A state that contains everything that was done before this call.
    async fn read(&self) -> Result<Snapshot, Error> {
        Ok(self.service.read().await?.state)
    }

    /// Repeats a request that may be executed twice until a leader has answered it. While there is
    /// none, the claim keeps its place.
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

    /// Renews the lease while the claim waits, if the lease was granted for this claim.
    async fn renew(&self) -> Infallible {
        if !self.has_own_lease {
            return pending().await;
        }
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if let Ok(renewed) = self.service.keep_alive(self.lease, false).await {
                // Failed renewals are tried again.
                let _ = renewed.await;
            }
        }
    }

    /// Withdraws a claim that no client waits for any more. On a member that stops the claim stays:
    /// the client may continue on another member, with its place kept.
    async fn withdraw(&self, claim: &Claim) {
        if *self.service.shared.stopping.borrow() {
            return;
        }
        // If it fails, the claim ends with its lease.
        if self.has_own_lease {
            self.end_own_lease().await;
        } else if claim.is_unheld() || self.waits(claim).await {
            let _ = self.service.execute_for_lock(claim.withdrawal()).await;
        }
    }

    /// Whether an older claim is left, so that nobody can have been told that this one is the
    /// holder.
    async fn waits(&self, claim: &Claim) -> bool {
        let Ok(state) = self.read().await else { return false };
        matches!(self.predecessor(claim, &state).await, Ok(Some(_)))
    }

    async fn end_own_lease(&self) {
        if self.has_own_lease && self.lease != 0 {
            let _ = self.service.execute(LeaseCommand::Revoke { id: self.lease }, 0).await;
        }
    }
}

/// Whether it is unknown if the request was executed.
fn is_unknown(error: &Error) -> bool {
    matches!(error, Error::Failed(Failure::TimedOut | Failure::TimedOutLeaderFailed))
}

/// Whether the request was not executed, since there was no leader.
fn is_undone(error: &Error) -> bool {
    matches!(error, Error::Failed(Failure::NoLeader | Failure::LeaderChanged))
}

/// The error of a claim that cannot be written again.
fn as_expired(error: Error) -> Error {
    if error == Error::Rejected(Rejection::LeaseNotFound) { Error::LockExpired } else { error }
}

/// The keys and values of a transaction without nested ones: the rest is small.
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
