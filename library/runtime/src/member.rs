//! The handle of a running member.

use std::sync::Arc;

use bytes::Bytes;
use tenure_net::Url;
use tenure_raft::{Index, Learner, NodeId};
use tenure_replica::{
    ChangeFailure, ChangeRefusal, Conditions, Failure, FileId, Identity, MemberChange, Notice,
    Replica, ReplicaStatus, StateMachine,
};
use tokio::sync::{Mutex, broadcast, mpsc, oneshot, watch};
use tokio::time::{Duration, timeout};

use crate::error::{ProposeError, StopError, TransferFailure};
use crate::event_loop::requests::{ChangeRequest, Closure, Proposer, Query, Request};
use crate::host::Host;
use crate::input::{Input, Stop};
use crate::metrics::Metrics;
use crate::view::{Changes, ClusterMember, Leadership};

/// A running member of a cluster that replicates the state machine `M`.
///
/// Every method works on every member: requests are forwarded to the leader, and wait through an
/// election. Clones are cheap and refer to the same member, which stops when the last one is
/// dropped.
pub struct Member<M: StateMachine> {
    pub(crate) shared: Arc<Shared<M>>,
}

pub(crate) struct Shared<M: StateMachine> {
    pub(crate) identity: Identity,
    pub(crate) host: Host,
    pub(crate) election_timeout: Duration,
    pub(crate) requests: mpsc::Sender<Request<M>>,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) members: watch::Receiver<Vec<ClusterMember>>,
    /// The term that this member leads, once it has applied an entry of it.
    pub(crate) led_term: watch::Receiver<Option<u64>>,
    pub(crate) applied: watch::Receiver<Index>,
    pub(crate) notices: broadcast::WeakSender<Notice>,
    pub(crate) metrics: Metrics,
    pub(crate) backup_turn: Mutex<()>,
    /// Set when everything has stopped. The supervisor stops the member when this is dropped.
    pub(crate) end: watch::Receiver<Option<Result<(), StopError>>>,
}

impl<M: StateMachine> Clone for Member<M> {
    fn clone(&self) -> Self {
        Member { shared: self.shared.clone() }
    }
}

impl<M: StateMachine> std::fmt::Debug for Member<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Member({:x})", self.id().as_u64())
    }
}

impl<M: StateMachine> Member<M> {
    // ---- Commands and reads ---------------------------------------------------------------------

    /// Replicates a command, and returns its output once it is durable on a quorum and applied on
    /// this member.
    ///
    /// The command is applied at most once, also if the leader changes. Dropping the future does
    /// not withdraw it. Concurrent proposals are batched, and may be applied in any order.
    ///
    /// ```
    /// # use tenure_runtime::{Member, ProposeError, StateMachine};
    /// # async fn add(member: Member<impl StateMachine<Command = u64, Output = u64>>) {
    /// match member.propose(5).await {
    ///     Ok(sum) => println!("the sum is {sum}"),
    ///     Err(ProposeError::NotExecuted(why)) => println!("it is safe to try again: {why}"),
    ///     Err(ProposeError::Rejected { reason, .. }) => println!("a bad command: {reason}"),
    ///     Err(ProposeError::Unknown(why)) => println!("5 may have been added: {why}"),
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ProposeError`] says whether the command may have been applied. Without a quorum it fails
    /// after the [request timeout](field@crate::Options::request_timeout).
    pub async fn propose(&self, command: M::Command) -> Result<M::Output, ProposeError> {
        self.request(|reply| Request::Propose(command, Proposer { reply, guard: None })).await?
    }

    /// Like [`Self::propose`], for admission control: `guard`, such as a semaphore's permit, is
    /// dropped when the proposal has ended, whether or not the future is still polled.
    #[doc(hidden)]
    pub async fn propose_guarded(
        &self,
        command: M::Command,
        guard: Option<Box<dyn Send>>,
    ) -> Result<M::Output, Failure> {
        let outcome =
            self.request(|reply| Request::Propose(command, Proposer { reply, guard })).await?;
        outcome.map_err(|error| error.failure())
    }

    pub(crate) async fn propose_if(
        &self,
        command: M::Command,
        conditions: Conditions,
    ) -> Result<M::Output, ProposeError> {
        self.request(|reply| Request::ProposeIf(command, Box::new(conditions), reply)).await?
    }

    /// Proposes a command that extends timers, without waiting for a disk write: see
    /// [`Replica::extend_timers`].
    #[doc(hidden)]
    pub async fn extend_timers(&self, command: M::Command) -> Result<(), Failure> {
        self.query(|query| Request::ExtendTimers(command, query), |_| ()).await
    }

    /// A linearizable read: `read` sees every command whose proposal completed, on any member,
    /// before this call (ReadIndex, thesis §6.4). It needs a quorum, and no write to the log.
    ///
    /// `read` runs in the event loop: it should copy out what it needs, and must not block or
    /// panic.
    ///
    /// # Errors
    ///
    /// Without a quorum it fails after the [request
    /// timeout](field@crate::Options::request_timeout). It is always safe to repeat.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.read_replica(|replica| {
            read(replica.machine().expect("a query waits for the state machine"))
        })
        .await
    }

    /// A read of this member's state, which may be stale, but is never older than one that this
    /// member has shown before. So after a restart it fails with [`Failure::NotCaughtUp`] until the
    /// member has replayed its log, for which it needs a quorum.
    ///
    /// # Errors
    ///
    /// [`Failure::NotCaughtUp`], or that the member has stopped.
    pub async fn read_local<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let read =
            |replica: &Replica<M>| replica.machine().filter(|_| replica.has_caught_up()).map(read);
        self.inspect(read).await?.ok_or(Failure::NotCaughtUp)
    }

    /// Like [`Member::read`], with access to the whole replica. Its state machine is present.
    #[doc(hidden)]
    pub async fn read_replica<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica<M>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.query(Request::Read, read).await
    }

    /// Inspects the local replica without contacting other members. Its state machine is present.
    #[doc(hidden)]
    pub async fn inspect<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&Replica<M>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.query(Request::Inspect, inspect).await
    }

    /// Reports that a file of the state machine could not be read. A snapshot is taken soon, in
    /// which the machine finds it marked as [damaged](crate::FileInfo::is_damaged). Under overload
    /// the report may be dropped.
    pub fn report_damage(&self, id: FileId) {
        let _ = self.shared.inputs.try_send(Input::Damaged(id));
    }

    // ---- The cluster ----------------------------------------------------------------------------

    /// This member's id.
    pub fn id(&self) -> NodeId {
        self.shared.identity.member_id
    }

    /// The ids of the member, its cluster and its data directory, and the number of this start.
    #[doc(hidden)]
    pub fn identity(&self) -> Identity {
        self.shared.identity
    }

    /// Returns a channel with the current leader. It closes when the member stops.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// The members, as of the last entry that this member has applied.
    pub fn members(&self) -> Vec<ClusterMember> {
        self.shared.members.borrow().clone()
    }

    /// Returns a channel with the current [members](Self::members).
    pub fn membership(&self) -> watch::Receiver<Vec<ClusterMember>> {
        self.shared.members.clone()
    }

    /// Returns a stream of leadership and membership changes.
    pub fn changes(&self) -> Changes {
        Changes::new(self.leadership(), self.shared.members.clone())
    }

    /// Adds a member with this peer URL, and returns its id. Start it with
    /// [`joins_existing`](field@crate::Options::joins_existing). It is a learner until it has
    /// caught up, and then becomes a voter by itself (thesis §4.2.1).
    ///
    /// # Errors
    ///
    /// [`ChangeFailure::Refused`] with the reason. After [`ChangeFailure::Failed`] the change may
    /// have been made: see [`Member::members`].
    pub async fn add_member(&self, peer_url: &str) -> Result<NodeId, ChangeFailure> {
        self.add(peer_url, Learner::Joins { votes: 1 }).await
    }

    /// Like [`Self::add_member`], but the member stays a learner until it is
    /// [promoted](Member::promote).
    ///
    /// # Errors
    ///
    /// [`ChangeFailure::Refused`] with the reason. After [`ChangeFailure::Failed`] the change may
    /// have been made: see [`Member::members`].
    pub async fn add_learner(&self, peer_url: &str) -> Result<NodeId, ChangeFailure> {
        self.add(peer_url, Learner::Waits).await
    }

    /// Promotes a learner that has caught up to a voter.
    ///
    /// # Errors
    ///
    /// [`ChangeFailure::Refused`] with the reason. After [`ChangeFailure::Failed`] the change may
    /// have been made: see [`Member::members`].
    pub async fn promote(&self, id: NodeId) -> Result<(), ChangeFailure> {
        self.change_members(MemberChange::Promote { id, votes: None, replaces: None }, false, None)
            .await
    }

    /// Removes a member for good, unless the reachable ones would not be a quorum. It stops with
    /// [`StopError::Removed`].
    ///
    /// # Errors
    ///
    /// [`ChangeFailure::Refused`] with the reason. After [`ChangeFailure::Failed`] the change may
    /// have been made: see [`Member::members`].
    pub async fn remove_member(&self, id: NodeId) -> Result<(), ChangeFailure> {
        self.change_members(MemberChange::Remove { id }, false, None).await
    }

    /// Applies any membership change. With `force` it is made even if the reachable members would
    /// not be a quorum afterwards. The leader passes `credentials` to the state machine's
    /// `may_change_members`.
    #[doc(hidden)]
    pub async fn change_members(
        &self,
        change: MemberChange,
        force: bool,
        credentials: Option<Bytes>,
    ) -> Result<(), ChangeFailure> {
        let request = |reply| {
            Request::ChangeMembers(Box::new(ChangeRequest { change, force, credentials, reply }))
        };
        self.request(request).await?.map(drop)
    }

    /// Begins to transfer leadership to `target`, or to the most up-to-date voter (thesis §3.10).
    /// Only the leader can. [`Member::leadership`] shows the outcome.
    ///
    /// # Errors
    ///
    /// See [`TransferFailure`].
    pub async fn transfer_leadership(&self, target: Option<NodeId>) -> Result<(), TransferFailure> {
        Ok(self.request(|reply| Request::Transfer(target, reply)).await??)
    }

    /// The cluster's [feature level](StateMachine::FEATURE_LEVEL), as of the last entry that this
    /// member has applied. It is 0 until the member has applied the entry that sets it, also after
    /// a restart.
    pub fn feature_level(&self) -> u8 {
        self.shared.metrics.feature_level.get() as u8
    }

    /// Indexes, the progress of followers, and pending requests.
    ///
    /// # Errors
    ///
    /// If the member has stopped.
    pub async fn status(&self) -> Result<ReplicaStatus, Failure> {
        self.inspect(Replica::status).await
    }

    /// The [`Host`] on which this member runs.
    pub fn host(&self) -> &Host {
        &self.shared.host
    }

    /// The metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    // ---- Stopping -------------------------------------------------------------------------------

    /// Stops gracefully: [`Member::resign`], then [`Member::stop`].
    ///
    /// # Errors
    ///
    /// Those of [`Member::stopped`].
    pub async fn shutdown(&self) -> Result<(), StopError> {
        self.resign().await;
        self.stop(None).await
    }

    /// If this member leads, transfers leadership, and waits up to an election timeout for the new
    /// leader.
    pub async fn resign(&self) {
        let mut leadership = self.leadership();
        let has_successor =
            self.members().iter().any(|member| member.id != self.id() && !member.is_learner);
        if !leadership.borrow().is_leader || !has_successor {
            return;
        }
        tracing::info!("transferring leadership before shutdown");
        if self.transfer_leadership(None).await.is_ok() {
            let replaced = leadership.wait_for(|now| !now.is_leader && now.leader_id.is_some());
            if timeout(self.shared.election_timeout, replaced).await.is_err() {
                tracing::warn!("leadership transfer timed out");
            }
        }
    }

    /// Stops at once, with `error` as the result if the application has found a fault. Requests in
    /// flight fail. When it returns, the ports and the data directory are free.
    ///
    /// # Errors
    ///
    /// Those of [`Member::stopped`].
    pub async fn stop(&self, error: Option<String>) -> Result<(), StopError> {
        // If the queue is closed, the member has stopped already.
        let _ = self
            .shared
            .inputs
            .send(error.map_or(Input::Stop, |why| Input::Fatal(Stop::Failed(why))))
            .await;
        self.stopped().await
    }

    /// Waits until the member has stopped. An error is the reason why it had to: a program should
    /// report it, and exit.
    pub async fn stopped(&self) -> Result<(), StopError> {
        let mut end = self.shared.end.clone();
        let end = end.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
        end.unwrap_or_else(|| {
            Err(StopError::Failed("the runtime that started the member has shut down".to_owned()))
        })
    }

    // ---- Internal -------------------------------------------------------------------------------

    async fn add(&self, peer_url: &str, learner: Learner) -> Result<NodeId, ChangeFailure> {
        let refused = |why: String| ChangeFailure::Refused(ChangeRefusal::Unsafe { why });
        let url = peer_url.parse::<Url>().map_err(|error| refused(error.to_string()))?;
        let id = NodeId::new(self.host().random().max(1)).expect("not zero");
        self.change_members(
            MemberChange::Add { id, peer_urls: vec![url.to_string()], learner },
            false,
            None,
        )
        .await?;
        Ok(id)
    }

    async fn query<T: Send + 'static>(
        &self,
        kind: impl FnOnce(Box<dyn Query<M>>) -> Request<M>,
        function: impl FnOnce(&Replica<M>) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.request(|reply| kind(Box::new(Closure::new(function, reply)))).await?
    }

    /// Queues a request at once if there is space, so that the future of the usual request does not
    /// hold it.
    pub(crate) fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request<M>,
    ) -> impl Future<Output = Result<T, Failure>> {
        let (reply, response) = oneshot::channel();
        let requests = &self.shared.requests;
        let unsent = requests.try_send(request(reply)).err();
        let sending = unsent.map(|error| Box::pin(requests.send(error.into_inner())));
        async move {
            if let Some(sending) = sending {
                sending.await.map_err(|_| Failure::Stopped)?;
            }
            response.await.map_err(|_| Failure::Interrupted)
        }
    }
}
