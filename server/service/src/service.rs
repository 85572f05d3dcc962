//! How a front end calls the member, in the name of a client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tenure_kv::{Kv, KvReplica, Proposal, ReadPoint, Replica, Status, Written};
use tenure_replica::{Failure, Identity, MemberChange};
use tenure_runtime::{Host, Leadership, Member};
use tenure_store::znodes::TreeCommand;
use tenure_store::{
    Access, Caller, CallerCommand, Command, HashKv, Limits, LostValue, Operation, Rejection,
    SessionCommand, Snapshot, Users,
};
use tokio::sync::{mpsc, watch};

use crate::admission::blocking_pool::BlockingPool;
use crate::admission::connections::Connections;
use crate::admission::fair_queue::FairQueue;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::write_admission::{self, WriteAdmission};
use crate::auth::jwt::Jwt;
use crate::auth::passwords::Passwords;
use crate::auth::tokens::AcceptedTokens;
use crate::error::{Error, Limit};
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::lease_ids::LeaseIds;
use crate::member::no_space_alarm::NoSpaceAlarm;
use crate::member::published_state::PublishedState;
use crate::member::read_batches::ReadBatches;
use crate::member::renewals::Renewal;
use crate::member::value_reader::ValueReader;
use crate::metrics::Metrics;
use crate::predecessor::Predecessor;
use crate::watch::Hub;

/// A request's own task looks at this many keys to find that a command needs no values from files.
const MAX_CHECKED_KEYS: usize = 1024;

/// The service, as one caller uses it. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    pub(crate) shared: Arc<Shared>,
    /// In whose name requests are made, if the client has authenticated.
    caller: Option<Arc<Caller>>,
}

/// Immutable values, and state that every task may read.
pub(crate) struct Shared {
    pub(crate) member: Member<Kv>,
    pub(crate) limits: Limits,
    pub(crate) max_request_bytes: usize,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) state: PublishedState,
    pub(crate) reads: ReadBatches,
    pub(crate) renewals: mpsc::Sender<Renewal>,
    /// For all renewals but the first of each stream.
    pub(crate) renewal_permits: FairQueue,
    pub(crate) metrics: Metrics,
    pub(crate) pool: Arc<BlockingPool>,
    pub(crate) values: ValueReader,
    pub(crate) lost_values: watch::Receiver<Arc<[LostValue]>>,
    pub(crate) writes: WriteAdmission,
    pub(crate) refused_proposals: AtomicU64,
    pub(crate) no_space: NoSpaceAlarm,
    pub(crate) connections: Connections,
    pub(crate) memory: Arc<MemoryBudget>,
    pub(crate) compaction_hashes: Arc<CompactionHashes>,
    pub(crate) watches: Hub,
    pub(crate) users: watch::Receiver<Users>,
    pub(crate) auth_readiness: watch::Receiver<AuthReadiness>,
    pub(crate) tokens: AcceptedTokens,
    /// Signs and checks tokens instead of the secret in the state, if there are keys for it.
    pub(crate) jwt: Option<Jwt>,
    pub(crate) uses_tokens: bool,
    pub(crate) predecessor: Option<Arc<dyn Predecessor>>,
    pub(crate) passwords: Passwords,
    pub(crate) lease_ids: LeaseIds,
    /// The shortest lease that is granted.
    pub(crate) min_lease_ttl_s: i64,
    pub(crate) stopping: watch::Receiver<bool>,
}

/// Whether a member knows the users well enough to authorize its callers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuthReadiness {
    /// It has just started, and calls wait.
    NotYet,
    /// It has no leader, and calls are refused.
    NotWhileAlone,
    /// It has no leader, and knows all users that its own log has. The cluster may have enabled
    /// authentication since.
    OfOwnLog,
    /// It knows all users that its own log has, and may never catch up, because it has lost values.
    Blocked,
    /// It has caught up.
    Yes,
}

/// Names a write of a session, so that it is executed exactly once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Serial {
    /// The lease of the session.
    pub session: i64,
    /// The number of the write, from 1.
    pub serial: u64,
}

/// The result of a request that was executed.
#[derive(Debug)]
pub struct Executed<T> {
    /// The store's response.
    pub response: T,
    /// The store's revision after it.
    pub revision: i64,
}

impl Service {
    pub(crate) fn new(shared: Shared) -> Service {
        Service { shared: Arc::new(shared), caller: None }
    }

    // ---- Callers --------------------------------------------------------------------------------

    /// The same service, in the name of another caller.
    #[must_use]
    pub fn with_caller(&self, caller: Option<Arc<Caller>>) -> Service {
        Service { shared: self.shared.clone(), caller }
    }

    /// This service with the member itself as the caller, which may do everything.
    pub(crate) fn as_member(&self) -> Service {
        self.with_caller(self.is_auth_enabled().then(|| Arc::new(Caller::Member)))
    }

    /// The caller on whose behalf requests are made.
    pub fn caller(&self) -> Option<&Caller> {
        self.caller.as_deref()
    }

    /// Whether authentication is enabled, as far as this member knows.
    pub fn is_auth_enabled(&self) -> bool {
        self.shared.users.borrow().is_enabled()
    }

    /// Checks that the caller is authorized, by a state.
    pub fn permit(&self, state: &Snapshot, access: Access<'_>) -> Result<(), Error> {
        Ok(state.permit(self.caller(), access)?)
    }

    /// Checks that the caller is authorized, by this member's current state.
    pub async fn permit_here(&self, access: Access<'_>) -> Result<(), Error> {
        if self.is_auth_enabled() { self.permit(&self.state().await?.0, access) } else { Ok(()) }
    }

    /// Whether this member has caught up since its start, so that it can authorize any caller.
    pub fn knows_users(&self) -> bool {
        *self.shared.auth_readiness.borrow() == AuthReadiness::Yes
    }

    // ---- Requests -------------------------------------------------------------------------------

    /// Checks a request that took `size_bytes` on the wire, and has the cluster execute it.
    pub fn execute<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
    ) -> impl Future<Output = Result<Executed<R::Output>, Error>> {
        self.execute_once(request, size_bytes, None)
    }

    /// Like [`Self::execute`]. A request with a serial number is executed once, however often it is
    /// repeated.
    pub fn execute_once<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
        serial: Option<Serial>,
    ) -> impl Future<Output = Result<Executed<R::Output>, Error>> {
        // Outside the future, which would otherwise keep space for each form of the request.
        self.propose(
            self.check(request.into(), size_bytes, serial),
            |Written { result, revision }| {
                // A session that gives two requests one serial number gets the response to the
                // first of them.
                Ok(Executed {
                    response: R::output(result?).ok_or(Rejection::InvalidSerial)?,
                    revision,
                })
            },
        )
    }

    /// Has the cluster execute a command on znodes, of about `size_bytes`. Its results are in the
    /// [tree updates](crate::Running::take_tree_updates).
    pub async fn execute_on_tree(
        &self,
        command: TreeCommand,
        size_bytes: usize,
    ) -> Result<(), Error> {
        let command = Command::Znodes(command);
        let needs_space = command.needs_space();
        let cost = write_admission::cost(&command, size_bytes);
        self.propose(Ok((Proposal(command), cost)), |_| Ok(())).await?;
        if needs_space {
            self.shared.no_space.lower();
        }
        Ok(())
    }

    /// The one way from a client of any protocol to the log: admission control, the proposal, and
    /// the NOSPACE alarm.
    #[expect(
        clippy::manual_async_fn,
        reason = "the future of an `async fn` has each argument twice"
    )]
    fn propose<T>(
        &self,
        checked: Result<(Proposal, usize), Error>,
        respond: fn(Written) -> Result<T, Error>,
    ) -> impl Future<Output = Result<T, Error>> {
        async move {
            let permit =
                self.shared.writes.admit(checked.as_ref().map_err(Error::clone)?.1).await?;
            let mut proposal = checked?.0;
            if proposal.0.may_read_files() {
                // Boxed, to keep the future of every other write small.
                proposal = Box::pin(self.check_values(proposal)).await?;
            }
            let written =
                self.shared.member.propose_guarded(proposal, Some(Box::new(permit))).await;
            if matches!(
                written,
                Err(Failure::NoSpace) | Ok(Written { result: Err(Rejection::NoSpace), .. })
            ) {
                // Boxed, to keep the future of every other write small.
                self.shared.no_space.raise(&Box::pin(self.status()).await?);
            }
            respond(written.map_err(|failure| self.failed(failure))?)
        }
    }

    /// The proposal for a command, and its cost.
    fn check(
        &self,
        mut command: Command,
        size_bytes: usize,
        serial: Option<Serial>,
    ) -> Result<(Proposal, usize), Error> {
        let cost = write_admission::cost(&command, size_bytes);
        if let Some(Serial { session, serial }) = serial {
            command =
                Command::Sessions(SessionCommand { session, serial, command: Box::new(command) });
        }
        tenure_store::check(&command, &self.shared.limits)?;
        if size_bytes > self.shared.max_request_bytes {
            return Err(Failure::TooLarge.into());
        }
        if let Some(caller) = self.caller().cloned() {
            command = Command::AsUser(CallerCommand { caller, command: Box::new(command) });
        }
        Ok((Proposal(command), cost))
    }

    /// Refuses a proposal that needs a value which this member can neither read nor repair. If no
    /// member has that value, none could apply the entry, or any later one.
    async fn check_values(&self, proposal: Proposal) -> Result<Proposal, Error> {
        // A state that is behind will do: the values that it lacks come with the log.
        let state = match self.state().await {
            Ok((state, _)) => state,
            Err(_) => self.shared.member.inspect(|replica| replica.store().snapshot()).await?,
        };
        if !state.is_heavy(&proposal.0, MAX_CHECKED_KEYS) {
            return Ok(proposal);
        }
        let verify = move |values: &ValueReader| {
            // Not from the cache, which apply does not use.
            state
                .needed_values(&proposal.0)
                .iter()
                .try_for_each(|value| values.read(value).map(drop))?;
            state.unreadable_value(&proposal.0).map(|value| values.read(&value)).transpose()?;
            Ok(proposal)
        };
        self.shared.values.clone().block(verify).await
    }

    /// A linearizable read: a state that contains everything that was done before this call.
    pub async fn read(&self) -> Result<ReadPoint, Error> {
        self.shared.reads.read(&self.shared.member).await.map_err(|failure| self.failed(failure))
    }

    /// A serializable read: this member's state and term. It may be stale, but is never older than
    /// one that it has shown.
    pub async fn state(&self) -> Result<(Snapshot, u64), Error> {
        if let Some(state) = self.shared.state.get() {
            return Ok(state);
        }
        let published = self.shared.state.clone();
        let publish = move |replica: &Replica| {
            let state = replica
                .has_caught_up()
                .then(|| (replica.store().snapshot(), replica.node().current_term().0));
            published.set(state.clone());
            state
        };
        Ok(self.shared.member.inspect(publish).await?.ok_or(Failure::NotCaughtUp)?)
    }

    /// This member's status. It also shows that the event loop runs.
    pub async fn status(&self) -> Result<Status, Error> {
        Ok(self.shared.member.inspect(Replica::kv_status).await?)
    }

    /// Has the cluster change its members.
    pub async fn change_members(&self, change: MemberChange, force: bool) -> Result<(), Error> {
        Ok(self
            .shared
            .member
            .change_members(change, force, self.caller().map(Caller::to_bytes))
            .await?)
    }

    /// The hash that the compaction at `revision` has computed, if it was one of the last ten.
    pub async fn compaction_hash(&self, revision: i64) -> Option<HashKv> {
        self.shared.compaction_hashes.at(revision).await
    }

    fn failed(&self, failure: Failure) -> Error {
        if failure != Failure::TooManyRequests {
            return failure.into();
        }
        self.shared.refused_proposals.fetch_add(1, Ordering::Relaxed);
        Error::Overloaded(Limit::Proposals)
    }

    // ---- Parts ----------------------------------------------------------------------------------

    /// How many requests each limit has refused.
    pub fn refusals(&self) -> Vec<(Limit, u64)> {
        let Shared { pool, writes, renewal_permits, memory, refused_proposals, .. } = &*self.shared;
        let queues =
            pool.queues().into_iter().chain([&writes.0, renewal_permits]).map(FairQueue::refusals);
        let proposals = (Limit::Proposals, refused_proposals.load(Ordering::Relaxed));
        queues.chain(memory.refusals()).chain([proposals]).collect()
    }

    /// The ids of the member and its cluster.
    pub fn identity(&self) -> Identity {
        self.shared.member.identity()
    }

    /// The size of the largest request, in bytes.
    pub fn max_request_bytes(&self) -> usize {
        self.shared.max_request_bytes
    }

    /// The cluster that the member follows, until it switches to its own protocol.
    pub fn predecessor(&self) -> Option<&dyn Predecessor> {
        self.shared.predecessor.as_deref().filter(|predecessor| predecessor.is_followed())
    }

    /// The Raft member.
    pub fn member(&self) -> &Member<Kv> {
        &self.shared.member
    }

    /// Where the member runs. Front ends take random numbers and the time of day from it, so that
    /// they can be simulated.
    pub fn host(&self) -> &Host {
        self.member().host()
    }

    /// The limits on transactions.
    pub fn limits(&self) -> &Limits {
        &self.shared.limits
    }

    /// A watch channel with the current leader.
    pub fn leadership(&self) -> &watch::Receiver<Leadership> {
        &self.shared.leadership
    }

    /// The users as of the last entry that this member has applied.
    pub fn users(&self) -> &watch::Receiver<Users> {
        &self.shared.users
    }

    /// Whether this member's users are recent enough to authorize requests.
    pub fn auth_readiness(&self) -> &watch::Receiver<AuthReadiness> {
        &self.shared.auth_readiness
    }

    /// Becomes true when clients are no longer served.
    pub fn stopping(&self) -> &watch::Receiver<bool> {
        &self.shared.stopping
    }

    /// The watches.
    pub fn watches(&self) -> &Hub {
        &self.shared.watches
    }

    /// The threads for large reads.
    pub fn pool(&self) -> &Arc<BlockingPool> {
        &self.shared.pool
    }

    /// Loads the values of responses.
    pub fn values(&self) -> &ValueReader {
        &self.shared.values
    }

    /// The writes in flight.
    pub fn writes(&self) -> &WriteAdmission {
        &self.shared.writes
    }

    /// The limits on client connections.
    pub fn connections(&self) -> &Connections {
        &self.shared.connections
    }

    /// The memory for clients.
    pub fn memory(&self) -> &Arc<MemoryBudget> {
        &self.shared.memory
    }

    /// The NOSPACE alarm.
    pub fn no_space(&self) -> &NoSpaceAlarm {
        &self.shared.no_space
    }

    /// The metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }
}
