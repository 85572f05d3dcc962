//! [`Service`], through which a front end makes requests to the member on behalf of a client.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tenure_kv::{Kv, KvReplica, ReadPoint, Replica, Status};
use tenure_replica::{Failure, Identity, MemberChange};
use tenure_runtime::{Host, Leadership, Member};
use tenure_store::{
    Access, Caller, HasValues, HashKv, Limits, LostValue, QuotaLimits, Snapshot, Users,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{Duration, Instant, timeout};

use crate::activity::{LoadTable, Origin, Record, Recorder, describe_change};
use crate::admission::blocking_pool::BlockingPool;
use crate::admission::client_id::ClientId;
use crate::admission::connections::Connections;
use crate::admission::fair_queue::FairQueue;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::writes::WriteAdmission;
use crate::auth::jwt::Jwt;
use crate::auth::passwords::Passwords;
use crate::auth::tokens::AcceptedTokens;
use crate::context::RequestContext;
use crate::error::{Error, Limit};
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::fitness::Fitness;
use crate::member::key_space::KeySpace;
use crate::member::lease_ids::LeaseIds;
use crate::member::no_space_alarm::NoSpaceAlarm;
use crate::member::published_state::PublishedState;
use crate::member::read_batches::ReadBatches;
use crate::member::renewals::Renewal;
use crate::member::value_reader::ValueReader;
use crate::metrics::Metrics;
use crate::predecessor::Predecessor;
use crate::watch::Hub;

/// A function that adds the watches of a front end to a table.
pub type CountWatches = Box<dyn Fn(&mut LoadTable) + Send + Sync>;

/// A handle to the service that makes requests in one [context](RequestContext). Cheap to clone.
#[derive(Clone)]
pub struct Service {
    pub(crate) shared: Arc<Shared>,
    context: RequestContext,
}

/// The settings and components that all clones of a [`Service`] share.
pub(crate) struct Shared {
    pub(crate) member: Member<Kv>,
    pub(crate) limits: Limits,
    pub(crate) max_request_bytes: usize,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) fitness: Fitness,
    pub(crate) state: PublishedState,
    pub(crate) reads: ReadBatches,
    pub(crate) renewals: mpsc::Sender<Renewal>,
    /// The permits for pipelined lease renewals. The first renewal in flight on a stream needs no
    /// permit.
    pub(crate) renewal_permits: FairQueue,
    pub(crate) metrics: Metrics,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) pool: Arc<BlockingPool>,
    pub(crate) values: ValueReader,
    pub(crate) lost_values: watch::Receiver<Arc<[LostValue]>>,
    pub(crate) writes: Arc<WriteAdmission>,
    /// Whether checking the ACL of some znode may take much longer than changing the znode.
    pub(crate) has_long_acls: Arc<AtomicBool>,
    pub(crate) key_space: Arc<KeySpace>,
    /// The size of the store's index.
    pub(crate) index_bytes: Arc<AtomicU64>,
    /// The size of the index for which this member has memory, if it is a read replica; otherwise
    /// `u64::MAX`.
    pub(crate) replica_index_limit_bytes: AtomicU64,
    pub(crate) refused_proposals: AtomicU64,
    pub(crate) no_space: NoSpaceAlarm,
    pub(crate) connections: Connections,
    pub(crate) memory: Arc<MemoryBudget>,
    pub(crate) compaction_hashes: Arc<CompactionHashes>,
    pub(crate) watches: Hub,
    pub(crate) other_watches: OnceLock<CountWatches>,
    pub(crate) users: watch::Receiver<Users>,
    pub(crate) auth_readiness: watch::Receiver<AuthReadiness>,
    pub(crate) tokens: AcceptedTokens,
    /// The tokens that this member has issued without a quorum.
    pub(crate) local_tokens: AcceptedTokens,
    /// Signs and verifies JWTs, if they are configured instead of tokens that are signed with the
    /// cluster's secret.
    pub(crate) jwt: Option<Jwt>,
    pub(crate) accept_tokens: bool,
    pub(crate) requires_auth: bool,
    pub(crate) znode_protection: ZnodeProtection,
    pub(crate) predecessor: Option<Arc<dyn Predecessor>>,
    pub(crate) passwords: Passwords,
    pub(crate) lease_ids: LeaseIds,
    /// Minimum TTL of a lease. A shorter requested TTL is raised to this value.
    pub(crate) min_lease_ttl_s: i64,
    pub(crate) stopping: watch::Receiver<bool>,
}

/// Whether a member's users and roles are recent enough to authorize requests after its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuthReadiness {
    /// The member has not caught up since its start. Requests wait.
    NotYet,
    /// Requests are rejected. The member cannot catch up now, because it has no leader or cannot
    /// read some values, and its own log may have changes to users that it has not applied.
    NotWhileAlone,
    /// The member has no leader, but has applied all changes to users that are in its own log. The
    /// rest of the cluster may have enabled authentication without this member's knowledge.
    OfOwnLog,
    /// The member has applied all changes to users that are in its own log, but may never catch up,
    /// because it has values that it can neither read nor repair.
    Blocked,
    /// The member has caught up, and can authorize any request.
    Yes,
}

/// The znodes that are protected from anonymous callers while authentication is disabled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ZnodeProtection {
    /// No znode is protected.
    Nothing,
    /// The znodes with an ACL other than the open one are protected.
    Acls,
    /// All znodes are protected, because ZooKeeper's clients have to authenticate.
    All,
}

/// The result of a request that was executed.
#[derive(Debug)]
pub struct Executed<T> {
    /// The store's response.
    pub response: T,
    /// The store's revision after the request.
    pub revision: i64,
    /// The way in which an exactly-once write has got its result; `None` for any other request.
    pub execution: Option<tenure_store::Execution>,
}

impl<T> Executed<T> {
    pub(crate) fn new(response: T, revision: i64) -> Executed<T> {
        Executed { response, revision, execution: None }
    }
}

impl Service {
    pub(crate) fn new(shared: Shared) -> Service {
        Service { shared: Arc::new(shared), context: RequestContext::default() }
    }

    // ---- Callers --------------------------------------------------------------------------------

    /// Returns a handle to the same service that makes requests in `context`.
    #[must_use]
    pub fn with_context(&self, context: RequestContext) -> Service {
        Service { shared: self.shared.clone(), context }
    }

    /// Returns a handle like this one that makes requests on behalf of `caller`.
    #[must_use]
    pub fn with_caller(&self, caller: Option<Caller>) -> Service {
        let mut service = self.clone();
        service.context.set_caller(caller);
        service
    }

    /// The context in which requests are made.
    pub fn context(&self) -> &RequestContext {
        &self.context
    }

    /// The same as [`Self::context`], for changes.
    pub fn context_mut(&mut self) -> &mut RequestContext {
        &mut self.context
    }

    /// See [`RequestContext::client_id`].
    pub fn client_id(&self) -> ClientId {
        self.context.client_id()
    }

    /// See [`RequestContext::note`].
    pub fn note(&self, change: impl FnOnce(&mut Record)) {
        self.context.note(change);
    }

    /// Returns a handle whose caller is the member itself, which has all permissions.
    pub(crate) fn as_member(&self) -> Service {
        self.with_caller(self.is_auth_enabled().then_some(Caller::Member))
    }

    /// The caller on whose behalf requests are made.
    pub fn caller(&self) -> Option<&Caller> {
        self.context.caller()
    }

    /// Whether authentication is enabled, as far as this member knows.
    pub fn is_auth_enabled(&self) -> bool {
        self.shared.users.borrow().is_enabled()
    }

    /// Whether this member keeps authentication enabled, because it has a
    /// [password for root](crate::Options::root_password).
    pub fn requires_auth(&self) -> bool {
        self.shared.requires_auth
    }

    /// Whether authentication is [required](Self::requires_auth), but not enabled yet. Meanwhile a
    /// front end must serve no request to which users and roles apply.
    pub fn awaits_auth(&self) -> bool {
        self.requires_auth() && !self.is_auth_enabled()
    }

    /// Checks the caller's permission for `access` against the users and roles in `state`. Fails
    /// with [`Error::Rejected`] if permission is denied.
    pub fn permit(&self, state: &Snapshot, access: Access<'_>) -> Result<(), Error> {
        self.note(|record| record.revision = state.revision());
        Ok(state.permit(self.caller(), access)?)
    }

    /// Checks the caller's permission like [`Self::permit`], against this member's current state,
    /// which may be stale.
    ///
    /// # Errors
    ///
    /// Fails if permission is denied, or if [`Self::state`] fails.
    pub async fn permit_here(&self, access: Access<'_>) -> Result<(), Error> {
        if self.is_auth_enabled() { self.permit(&self.state().await?.0, access) } else { Ok(()) }
    }

    /// Whether this member has caught up since its start, so that it can authorize any caller.
    pub fn knows_users(&self) -> bool {
        *self.shared.auth_readiness.borrow() == AuthReadiness::Yes
    }

    // ---- Requests -------------------------------------------------------------------------------

    /// Performs a linearizable read: returns a snapshot that includes every write that completed
    /// before this call.
    ///
    /// # Errors
    ///
    /// [`Error::Failed`] if the read cannot be confirmed, for example without a leader, and
    /// [`Error::Overloaded`] if too many requests are pending.
    pub async fn read(&self) -> Result<ReadPoint, Error> {
        self.note(|record| {
            record.admitted = Some(*record.received.get_or_insert_with(Instant::now));
        });
        self.require_leader().await?;
        let read = self.shared.reads.read(&self.shared.member).await;
        self.note(|record| record.executed = Some(Instant::now()));
        read.map_err(|failure| self.failed(failure))
    }

    /// Performs a serializable read: returns this member's current state and term. The state may be
    /// stale, but is never older than a state that this member has returned before.
    ///
    /// # Errors
    ///
    /// [`Failure::NotCaughtUp`] until the member has caught up after its start, and
    /// [`Error::STOPPED`] after it has stopped.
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

    /// Waits until this member, if it leads, has applied the writes that its followers may already
    /// have acknowledged by early commit. The wait is bounded, because the quorum may be lost.
    pub async fn await_announced(&self) {
        const MAX_WAIT: Duration = Duration::from_secs(2);
        let member = self.member();
        if let Ok(index) = member.inspect(|replica| replica.node().announced_index()).await {
            let _ = timeout(MAX_WAIT, member.wait_applied(index)).await;
        }
    }

    /// Returns this member's status. The status comes from the event loop, so a response also shows
    /// that the event loop is running.
    ///
    /// # Errors
    ///
    /// Fails if the member has stopped.
    pub async fn status(&self) -> Result<Status, Error> {
        let mut status = self.shared.member.inspect(Replica::kv_status).await?;
        // A read replica reports its own limit, so that the alerts warn before it must stop.
        let own_bytes = self.shared.replica_index_limit_bytes.load(Ordering::Relaxed);
        if own_bytes < status.index_limit_bytes.unwrap_or(u64::MAX) {
            status.index_limit_bytes = Some(own_bytes);
        }
        Ok(status)
    }

    /// Requests a membership change on behalf of the caller, and waits for its result. With
    /// `force`, the leader skips its check that a quorum stays reachable.
    ///
    /// # Errors
    ///
    /// [`Error::ChangeRefused`] if the leader rejects the change, and [`Error::Failed`] if the
    /// request fails.
    pub async fn change_members(&self, change: MemberChange, force: bool) -> Result<(), Error> {
        self.note(|record| record.detail = describe_change(&change));
        self.require_leader().await?;
        Ok(self
            .shared
            .member
            .change_members(change, force, self.caller().map(Caller::to_bytes))
            .await?)
    }

    /// Returns the `HashKV` result for the store as it was before the compaction at `revision`, if
    /// that is one of the last ten compactions since the member started.
    pub async fn compaction_hash(&self, revision: i64) -> Option<HashKv> {
        self.shared.compaction_hashes.at(revision).await
    }

    pub(crate) fn failed(&self, failure: Failure) -> Error {
        if failure != Failure::TooManyRequests {
            return failure.into();
        }
        self.shared.refused_proposals.fetch_add(1, Ordering::Relaxed);
        Error::Overloaded(Limit::Proposals)
    }

    // ---- Parts ----------------------------------------------------------------------------------

    /// Returns the number of requests that were rejected at each limit since the member started.
    pub fn refusals(&self) -> Vec<(Limit, u64)> {
        let Shared { writes, memory, refused_proposals, .. } = &*self.shared;
        let proposals = (Limit::Proposals, refused_proposals.load(Ordering::Relaxed));
        writes.refusals().into_iter().chain(memory.refusals()).chain([proposals]).collect()
    }

    /// The ids of the member and its cluster.
    pub fn identity(&self) -> Identity {
        self.shared.member.identity()
    }

    /// The maximum size of a request, in bytes.
    pub fn max_request_bytes(&self) -> usize {
        self.shared.max_request_bytes
    }

    /// The etcd cluster that the member follows during a migration; `None` once the member has
    /// switched to Tenure's protocol, or if there is no migration.
    pub fn predecessor(&self) -> Option<&dyn Predecessor> {
        self.shared.predecessor.as_deref().filter(|predecessor| predecessor.is_followed())
    }

    /// The handle to the Raft member that the service runs on.
    pub fn member(&self) -> &Member<Kv> {
        &self.shared.member
    }

    /// The real or simulated host that the member runs on. Front ends take random numbers and the
    /// wall-clock time from the host, so that they can be simulated.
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

    /// A watch channel with the users and roles as of the last entry that this member has applied.
    pub fn users(&self) -> &watch::Receiver<Users> {
        &self.shared.users
    }

    /// A watch channel that says whether this member's users are recent enough to authorize
    /// requests.
    pub fn auth_readiness(&self) -> &watch::Receiver<AuthReadiness> {
        &self.shared.auth_readiness
    }

    /// A watch channel that becomes true when the member stops serving clients.
    pub fn stopping(&self) -> &watch::Receiver<bool> {
        &self.shared.stopping
    }

    /// The handle through which watch streams are opened.
    pub fn watches(&self) -> &Hub {
        &self.shared.watches
    }

    /// The thread pool for large reads, hashes and password checks.
    pub fn pool(&self) -> &Arc<BlockingPool> {
        &self.shared.pool
    }

    /// Loads the values that a small response refers to.
    ///
    /// # Errors
    ///
    /// As for [`ValueReader::read`].
    pub fn load_values<T: HasValues + Send + 'static>(
        &self,
        response: T,
    ) -> impl Future<Output = Result<T, Error>> {
        self.shared.values.load(self.client_id(), response)
    }

    /// The reader that loads the values of responses from value files.
    pub fn values(&self) -> &ValueReader {
        &self.shared.values
    }

    /// The admission control for writes.
    pub fn writes(&self) -> &WriteAdmission {
        &self.shared.writes
    }

    /// Returns the first of a client's names for which root has set a write rate, and that rate.
    pub fn write_rate<'a>(&self, origin: &'a Origin) -> Option<(&'a str, QuotaLimits)> {
        self.shared.writes.find_rate(origin.user_names())
    }

    /// The limits on client connections.
    pub fn connections(&self) -> &Connections {
        &self.shared.connections
    }

    /// The memory budget for clients.
    pub fn memory(&self) -> &Arc<MemoryBudget> {
        &self.shared.memory
    }

    /// This member's NOSPACE alarm.
    pub fn no_space(&self) -> &NoSpaceAlarm {
        &self.shared.no_space
    }

    /// The recorder, with which a front end begins the record of each request.
    pub fn recorder(&self) -> &Arc<Recorder> {
        &self.shared.recorder
    }

    /// The service's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }
}
