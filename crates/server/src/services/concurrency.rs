//! Waits for locks and elections: executes the steps of [`tenure_kv::lock`] for a client.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_kv::lock::{self, Claim, Step};
use tenure_store::watch::{WatchBody, WatchFilter, WatchRequest};
use tenure_store::{
    Access, KeyValue, LeaseCommand, RangeRequest, RequestOp, Snapshot, TxnRequest, TxnResponse,
};
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::admission::memory_budget::{self, Reservation};
use crate::convert::rejected;
use crate::member::handle::{Executed, Handle};
use crate::services::kv::AT_ONCE;
use crate::services::lease::grant;

/// The TTL of the lease that is granted to a client without one, as in etcd.
const OWN_LEASE_TTL_S: i64 = 60;
/// How often such a lease is renewed while its claim waits.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(OWN_LEASE_TTL_S as u64 / 3);
/// etcd's text for a claim whose lease ended while it waited.
const SESSION_EXPIRED: &str = "mutex: session is expired";

/// The cost of a claim in addition to its name and value: its task, what it watches. It may outlast its request.
const CLAIM_BYTES: usize = 8 << 10;

/// What is claimed, and for which client.
struct LockWaiter {
    handle: Handle,
    name: Bytes,
    lease: i64,
    /// The lease was granted for this claim, and is revoked with it.
    has_own_lease: bool,
    /// The value of the claim.
    value: Bytes,
}

/// A claim that holds its lock.
pub(crate) struct Held {
    pub(crate) claim: Claim,
    /// The revision at which it became the holder.
    pub(crate) revision: i64,
}

/// Creates a claim and waits until it is the holder. The claim is withdrawn if the caller gives up before. Without a lease
/// (0) the claim gets one of its own.
pub(crate) async fn hold(handle: &Handle, name: Bytes, lease: i64, value: Bytes) -> Result<Held, Status> {
    let has_own_lease = lease == 0;
    let (answer, outcome) = oneshot::channel();
    let reserved = Reservation::for_current_client();
    if let Some(reserved) = &reserved {
        reserved.take(CLAIM_BYTES + name.len() + value.len())?;
    }
    let mut waiter = LockWaiter { handle: handle.clone(), name, lease, has_own_lease, value };
    // In a task: if the caller gives up while the claim is being written, the claim must still be removed.
    memory_budget::spawn(async move {
        let _taken = reserved;
        let mut answer = answer;
        let outcome = waiter.hold(&mut answer).await;
        if let Err(Ok(unheard)) = answer.send(outcome) {
            waiter.withdraw(&unheard.claim).await;
        }
    });
    outcome.await.map_err(|_| ApiError::Stopped)?
}

impl LockWaiter {
    async fn hold(&mut self, answer: &mut oneshot::Sender<Result<Held, Status>>) -> Result<Held, Status> {
        if self.has_own_lease {
            (self.lease, _) = grant(&self.handle, 0, OWN_LEASE_TTL_S, None).await.map_err(as_etcd)?.answer;
        }
        let mut claim = match self.claim_surely().await {
            Ok(claim) => claim,
            Err(status) => {
                // It may have been written all the same.
                self.end_own_lease().await;
                return Err(as_etcd(status));
            }
        };
        loop {
            let turn = tokio::select! {
                turn = self.turn(&mut claim) => turn,
                () = answer.closed() => Err(ApiError::Canceled.into()),
                never = self.renew() => match never {},
            };
            match turn {
                Ok(true) => return Ok(claim),
                // Its lease has ended; or an earlier call for it was given up, and has withdrawn it.
                Ok(false) => claim = self.claim().await.map_err(|status| as_etcd(as_expired(status)))?,
                Err(status) => {
                    self.withdraw(&claim.claim).await;
                    return Err(status);
                }
            }
        }
    }

    /// Writes the claim. If it is unknown whether that was done, it is written again: the client must not leave behind a claim
    /// of which it knows nothing.
    async fn claim_surely(&self) -> Result<Held, Status> {
        match self.claim().await {
            Err(status) if is_unknown(&status) => self.patiently(|| self.claim()).await,
            outcome => outcome,
        }
    }

    /// Writes the claim. If it exists, it keeps its place.
    async fn claim(&self) -> Result<Held, Status> {
        let written =
            execute(&self.handle, lock::enqueue(&self.name, self.lease, self.value.clone())).await?;
        let revision = written.revision;
        Ok(Held { claim: Claim::of(written.answer, revision), revision })
    }

    /// Waits until no older claim is left, and makes sure that no other call can withdraw this one. Returns false if the claim
    /// itself is gone.
    async fn turn(&self, Held { claim, revision }: &mut Held) -> Result<bool, Status> {
        // This member has applied the claim: if there was no older one then, it has been the holder from the beginning.
        let (mut state, _) = self.handle.state().await?;
        loop {
            let own = RangeRequest { key: claim.key.clone(), ..RangeRequest::default() };
            let own = first(&self.handle, &state, own).await?;
            let predecessor = self.predecessor(claim, &state).await?;
            let after = state.revision();
            // No old state is kept in memory while it waits.
            drop(state);
            match claim.next_step(own, predecessor) {
                Step::Enqueue => return Ok(false),
                Step::Grant => return Ok(true),
                Step::Rewrite(request) => {
                    let written = self.patiently(|| execute(&self.handle, request.clone())).await?;
                    claim.on_rewritten(written.revision);
                    return Ok(written.answer.succeeded);
                }
                Step::WaitFor(key) => {
                    *revision = self.deletion([&claim.key, &key], after).await?.unwrap_or(after);
                }
            }
            // Whatever this member has seen, the claim may have ended since.
            state = self.patiently(|| self.read()).await?;
        }
    }

    async fn predecessor(&self, claim: &Claim, state: &Snapshot) -> Result<Option<KeyValue>, Status> {
        first(&self.handle, state, lock::predecessor(&self.name, claim.fencing_token)).await
    }

    /// Waits until one of the keys is deleted after a revision. Returns the revision of the delete, if it is known.
    async fn deletion(&self, keys: [&Bytes; 2], after: i64) -> Result<Option<i64>, Status> {
        let deletes = keys.map(|key| WatchRequest {
            key: key.clone(),
            start_revision: after + 1,
            filter: WatchFilter { no_put: true, no_delete: false },
            ..WatchRequest::default()
        });
        let mut responses = self.handle.shared.watches.watch(deletes.into());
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
    async fn read(&self) -> Result<Snapshot, Status> {
        Ok(self.handle.read().await?.state)
    }

    /// Repeats a request that may be executed twice until a leader has answered it. While there is none, the claim keeps its
    /// place.
    async fn patiently<T, F>(&self, request: impl Fn() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut leadership = self.handle.shared.leadership.clone();
        loop {
            match request().await {
                Err(status) if is_unknown(&status) || is_undone(&status) => {
                    let led = leadership.wait_for(|leadership| leadership.leader_id.is_some()).await;
                    led.map_err(|_| ApiError::Stopped)?;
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
            if let Ok(renewed) = self.handle.ask_to_keep_alive(self.lease, None).await {
                // Failed renewals are tried again.
                let _ = renewed.await;
            }
        }
    }

    /// Withdraws a claim that no client waits for any more. On a member that stops the claim stays: the client may continue
    /// on another member, with its place kept.
    async fn withdraw(&self, claim: &Claim) {
        if *self.handle.shared.stopping.borrow() {
            return;
        }
        // If it fails, the claim ends with its lease.
        if self.has_own_lease {
            self.end_own_lease().await;
        } else if claim.is_unheld() || self.waits(claim).await {
            let _ = execute(&self.handle, claim.withdrawal()).await;
        }
    }

    /// Whether an older claim is left, so that nobody can have been told that this one is the holder.
    async fn waits(&self, claim: &Claim) -> bool {
        let Ok(state) = self.read().await else { return false };
        matches!(self.predecessor(claim, &state).await, Ok(Some(_)))
    }

    async fn end_own_lease(&self) {
        if self.has_own_lease && self.lease != 0 {
            let _ = self.handle.execute(LeaseCommand::Revoke { id: self.lease }, 0).await;
        }
    }
}

/// Whether it is unknown if the request was executed.
fn is_unknown(status: &Status) -> bool {
    matches!(
        ApiError::from_message(status.message()),
        Some(ApiError::Timeout | ApiError::TimeoutDueToLeaderFail)
    )
}

/// Whether the request was not executed, since there was no leader.
fn is_undone(status: &Status) -> bool {
    matches!(ApiError::from_message(status.message()), Some(ApiError::NoLeader | ApiError::LeaderChanged))
}

/// etcd's text, if a claim cannot be written again because its lease has ended.
fn as_expired(status: Status) -> Status {
    let is_gone = ApiError::from_message(status.message()) == Some(ApiError::LeaseNotFound);
    if is_gone { Status::unknown(SESSION_EXPIRED) } else { status }
}

/// Has the cluster execute a transaction, unless it is larger than a request may be.
pub(crate) async fn execute(handle: &Handle, request: TxnRequest) -> Result<Executed<TxnResponse>, Status> {
    let size_bytes = size_bytes(&request);
    handle.execute(request, size_bytes).await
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

/// The claim of the current holder.
pub(crate) async fn holder(
    handle: &Handle,
    state: &Snapshot,
    name: &Bytes,
) -> Result<Option<KeyValue>, Status> {
    first(handle, state, lock::holder(name)).await
}

/// The first pair of a range. Where there is much to look at, that is done on a thread for it.
async fn first(handle: &Handle, state: &Snapshot, request: RangeRequest) -> Result<Option<KeyValue>, Status> {
    let access = Access::Range { key: &request.key, range_end: &request.range_end };
    handle.permit(state, access).map_err(as_etcd)?;
    if let Some(mut selection) = state.select_within(&request, AT_ONCE).map_err(rejected)? {
        return Ok(selection.pairs.next());
    }
    let pool = &handle.shared.pool;
    let (turn, state) = (pool.read_permit().await?, state.clone());
    let selection = pool.run(move || {
        let (_permit, state) = (turn, state);
        state.select(&request)
    });
    Ok(selection.await.map_err(|_| ApiError::Stopped)?.map_err(rejected)?.pairs.next())
}

/// etcd's Lock and Election services are clients of their own member, and errors of that member lose their code on the way.
/// Errors after which the client should retry keep it here.
pub(crate) fn as_etcd(status: Status) -> Status {
    match status.code() {
        Code::Unavailable | Code::ResourceExhausted => status,
        _ => Status::unknown(status.message()),
    }
}
