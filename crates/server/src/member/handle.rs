//! How the services call the member, in the name of a client.

use std::sync::Arc;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::session::SessionError;
use tenure_kv::{KeptAlive, Kv, KvReplica, Proposal, ReadPoint, Replica, Written};
use tenure_raft::{NodeId, TransferError};
use tenure_replica::{ChangeFailure, Failure, Identity, MemberChange};
use tenure_runtime::{Leadership, Member};
use tenure_store::{Access, Caller, CallerCommand, Command, Limits, Operation, Rejection, Snapshot, Users};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tonic::{Request, Status};

use crate::admission::blocking_pool::BlockingPool;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::write_admission::{self, Writes};
use crate::auth::{AcceptedTokens, AuthReadiness, Credentials, Jwt, Passwords};
use crate::convert::{Responder, failed, refused_change, rejected};
use crate::grpc::session::Serial;
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::lease_ids::LeaseIds;
use crate::member::no_space_alarm::NoSpaceAlarm;
use crate::member::published_state::PublishedState;
use crate::member::renewals::Renewal;
use crate::metrics::Metrics;
use crate::watch::Hub;

/// What every service needs. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    /// In whose name requests are made, if the client has shown a token.
    caller: Option<Arc<Caller>>,
}

/// Immutable values, and state that every task may read.
pub(crate) struct Shared {
    pub(crate) member: Member<Kv>,
    pub(crate) identity: Identity,
    pub(crate) limits: Limits,
    pub(crate) max_request_bytes: usize,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) state: PublishedState,
    pub(crate) renewals: mpsc::Sender<Renewal>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) pool: Arc<BlockingPool>,
    pub(crate) writes: Writes,
    pub(crate) no_space: NoSpaceAlarm,
    pub(crate) clients: Arc<MemoryBudget>,
    pub(crate) compaction_hashes: Arc<CompactionHashes>,
    pub(crate) watches: Hub,
    /// The users as of the last entry that this member has applied.
    pub(crate) users: watch::Receiver<Users>,
    /// Whether these are recent enough to judge callers.
    pub(crate) auth_readiness: watch::Receiver<AuthReadiness>,
    pub(crate) tokens: AcceptedTokens,
    /// Signs and checks tokens instead of the secret in the state, if there are keys for it.
    pub(crate) jwt: Option<Jwt>,
    pub(crate) passwords: Passwords,
    pub(crate) lease_ids: LeaseIds,
    /// The shortest lease that is granted.
    pub(crate) min_lease_ttl_s: i64,
    /// Becomes true when no client is served any more.
    pub(crate) stopping: watch::Receiver<bool>,
}

/// The result of a request that was executed.
pub(crate) struct Executed<T> {
    pub(crate) answer: T,
    /// The store's revision after it.
    pub(crate) revision: i64,
    pub(crate) responder: Responder,
}

impl<T> Executed<T> {
    /// The header of the answer.
    pub(crate) fn header(&self) -> pb::ResponseHeader {
        self.responder.header(self.revision)
    }
}

impl Handle {
    pub(crate) fn new(shared: Arc<Shared>) -> Handle {
        Handle { shared, caller: None }
    }

    /// The same, in the name of the caller of a request.
    pub(crate) fn of<T>(&self, request: &Request<T>) -> Handle {
        Handle { caller: request.extensions().get::<Arc<Caller>>().cloned(), ..self.clone() }
    }

    /// The same, in the name of the caller that a stream's credentials identify now.
    pub(crate) async fn with(&self, credentials: &Credentials) -> Result<Handle, ApiError> {
        Ok(Handle { caller: credentials.caller(self).await?.map(Arc::new), ..self.clone() })
    }

    /// The same, in the name of the member itself, which may do everything.
    pub(crate) fn as_member(&self) -> Handle {
        let is_needed = self.shared.users.borrow().is_enabled();
        Handle { caller: is_needed.then(|| Arc::new(Caller::Member)), ..self.clone() }
    }

    /// In whose name requests are made, if the client has shown a token.
    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.caller.as_deref()
    }

    /// Whether the caller may do something, judged by a state.
    pub(crate) fn permit(&self, state: &Snapshot, access: Access<'_>) -> Result<(), Status> {
        state.permit(self.caller(), access).map_err(rejected)
    }

    /// The same, judged by this member's current state.
    pub(crate) async fn permit_here(&self, access: Access<'_>) -> Result<(), Status> {
        if !self.shared.users.borrow().is_enabled() {
            return Ok(());
        }
        self.permit(&self.state().await?.0, access)
    }

    /// This member's current state, if by that state the caller has the role `root`.
    pub(crate) async fn state_for_root(&self) -> Result<(Snapshot, Responder), Status> {
        let (state, responder) = self.state().await?;
        self.permit(&state, Access::Root)?;
        Ok((state, responder))
    }

    /// Checks a request that took `size_bytes` on the wire, and has the cluster execute it.
    pub(crate) async fn execute<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
    ) -> Result<Executed<R::Answer>, Status> {
        self.execute_once(request, size_bytes, None).await
    }

    /// The same. With a serial number it is executed once, however often it is repeated.
    pub(crate) async fn execute_once<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
        serial: Option<Serial>,
    ) -> Result<Executed<R::Answer>, Status> {
        let mut command = request.into();
        let cost = write_admission::cost(&command, size_bytes);
        if let Some(serial) = serial {
            command = serial.wrap(command);
        }
        tenure_store::check(&command, &self.shared.limits).map_err(rejected)?;
        if size_bytes > self.shared.max_request_bytes {
            return Err(ApiError::RequestTooLarge.into());
        }
        if let Some(caller) = &self.caller {
            let caller = Caller::clone(caller);
            command = Command::AsUser(CallerCommand { caller, command: Box::new(command) });
        }
        let in_flight = self.shared.writes.begin(cost).await?;
        let written = self.shared.member.propose_guarded(Proposal(command), Some(Box::new(in_flight))).await;
        if matches!(written, Err(Failure::NoSpace) | Ok(Written { result: Err(Rejection::NoSpace), .. })) {
            // Boxed, to keep the future of every other write small.
            self.shared.no_space.raise(&Box::pin(self.status()).await?);
        }
        let Written { result, revision } = written.map_err(failed)?;
        // A session that gives two requests one serial number gets the answer to the first of them.
        let answer = R::answer(result.map_err(rejected)?).ok_or(SessionError::Invalid)?;
        Ok(Executed { answer, revision, responder: self.responder_now() })
    }

    /// A state that contains everything that was done before this call.
    pub(crate) async fn read(&self) -> Result<ReadPoint, ApiError> {
        self.shared.member.read_replica(Replica::read_point).await.map_err(failed)
    }

    /// Requests the renewal of a lease. The answer arrives later.
    pub(crate) async fn ask_to_keep_alive(
        &self,
        lease: i64,
        in_flight: Option<OwnedSemaphorePermit>,
    ) -> Result<oneshot::Receiver<Result<KeptAlive, Failure>>, ApiError> {
        let (reply, answer) = oneshot::channel();
        self.shared
            .renewals
            .send(Renewal { lease, reply, _permit: in_flight })
            .await
            .map_err(|_| ApiError::Stopped)?;
        Ok(answer)
    }

    /// Has the cluster change its members.
    pub(crate) async fn change_members(
        &self,
        change: MemberChange,
        force: bool,
    ) -> Result<Responder, Status> {
        match self.shared.member.change_members(change, force, self.caller().map(Caller::to_bytes)).await {
            Ok(()) => Ok(self.responder_now()),
            Err(ChangeFailure::Refused(why)) => Err(refused_change(&why)),
            Err(ChangeFailure::Failed(failure)) => Err(failed(failure).into()),
        }
    }

    /// This member's current state, which may be outdated, but is never older than one that it has shown.
    pub(crate) async fn state(&self) -> Result<(Snapshot, Responder), ApiError> {
        let (state, raft_term) = if let Some(state) = self.shared.state.get() {
            state
        } else {
            let published = self.shared.state.clone();
            let publish = move |replica: &Replica| {
                let state = replica
                    .has_caught_up()
                    .then(|| (replica.store().snapshot(), replica.node().current_term().0));
                published.set(state.clone());
                state
            };
            self.shared.member.inspect(publish).await.map_err(failed)?.ok_or(ApiError::NotCaughtUp)?
        };
        Ok((state, self.responder(raft_term)))
    }

    /// A serializable read that the core itself has to answer: it shows that the core's thread runs.
    pub(crate) async fn probe(&self) -> Result<(), ApiError> {
        self.shared.member.inspect(|_| ()).await.map_err(failed)
    }

    /// This member's status.
    pub(crate) async fn status(&self) -> Result<tenure_kv::Status, ApiError> {
        self.shared.member.inspect(Replica::kv_status).await.map_err(failed)
    }

    /// Begins a transfer of leadership.
    pub(crate) async fn transfer(
        &self,
        target: Option<NodeId>,
    ) -> Result<Result<(), TransferError>, ApiError> {
        self.shared.member.transfer_leadership(target).await.map_err(failed)
    }

    /// Answer headers for a term.
    pub(crate) fn responder(&self, raft_term: u64) -> Responder {
        let Identity { cluster_id, member_id, .. } = self.shared.identity;
        Responder { cluster_id, member_id: member_id.as_u64(), raft_term }
    }

    /// Answer headers for the current term.
    pub(crate) fn responder_now(&self) -> Responder {
        let raft_term = self.shared.leadership.borrow().raft_term;
        self.responder(raft_term)
    }

    /// The checks that etcd makes before every call: that this member is not a learner, that the client's
    /// metadata is valid, and that there is a leader if the client requires one.
    pub(crate) fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if self.shared.leadership.borrow().is_learner {
            return Err(ApiError::NotSupportedForLearner.into());
        }
        self.admit_at_learner(request)
    }

    /// The same for the few calls that a learner answers, too.
    pub(crate) fn admit_at_learner<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let metadata = request.metadata();
        if let Some(version) = metadata.get("client-api-version")
            && std::str::from_utf8(version.as_bytes()).is_err()
        {
            return Err(ApiError::InvalidClientApiVersion.into());
        }
        let wants_leader = metadata.get("hasleader").is_some_and(|value| value.as_bytes() == b"true");
        if wants_leader && self.shared.leadership.borrow().leader_id.is_none() {
            return Err(ApiError::NoLeader.into());
        }
        Ok(())
    }
}
