//! The handle of a running member.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use tenure_net::Url;
use tenure_raft::{ClusterTime, Index, Learner, NodeId};
use tenure_replica::{
    AnyCommand, AnyOutput, ChangeFailure, Conditions, EncodedWrite, Failure, FileId, Identity,
    MemberChange, Replica, ReplicaStatus, StateMachine,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::{ProposeError, StopError, TransferFailure};
use crate::event_loop::requests::{OnOutcome, Proposer, Request};
use crate::host::Host;
use crate::input::{Input, Stop};
use crate::metrics::Metrics;
use crate::shared::Shared;
use crate::view::{Changes, ClusterMember, Leadership};

/// A handle to a running member of a cluster that replicates the state machine `M`.
///
/// Proposals, reads and membership changes work on every member: they are forwarded to the leader,
/// and wait while an election is in progress. Clones are cheap and refer to the same member, which
/// stops when the last clone is dropped.
pub struct Member<M: StateMachine> {
    pub(crate) shared: Arc<Shared>,
    machine: PhantomData<fn() -> M>,
}

impl<M: StateMachine> Clone for Member<M> {
    fn clone(&self) -> Self {
        Member::new(self.shared.clone())
    }
}

impl<M: StateMachine> std::fmt::Debug for Member<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Member({:x})", self.id().as_u64())
    }
}

impl<M: StateMachine> Member<M> {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Member { shared, machine: PhantomData }
    }

    // ---- Commands and reads ---------------------------------------------------------------------

    /// Replicates a command, and returns its output once it is durable on a quorum and applied on
    /// this member.
    ///
    /// The command is applied at most once, even if the leader changes. Dropping the future does
    /// not cancel the proposal. Concurrent proposals are batched, and may be applied in any order.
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
    /// The [`ProposeError`] says whether the command may have been applied. Without a quorum, the
    /// proposal fails after the [request timeout](crate::Options::request_timeout()).
    pub async fn propose(&self, command: M::Command) -> Result<M::Output, ProposeError> {
        self.propose_if(command, Conditions::default()).await
    }

    /// Like [`Self::propose`], for a command that has passed admission control. `on_outcome` is
    /// called when the proposal completes, even if the future was dropped earlier.
    #[doc(hidden)]
    pub async fn propose_admitted(
        &self,
        command: M::Command,
        conditions: Option<Box<Conditions>>,
        on_outcome: impl FnOnce(Result<&M::Output, Failure>) + Send + 'static,
    ) -> Result<M::Output, Failure> {
        let on_outcome: Option<OnOutcome> = Some(Box::new(|outcome| {
            let typed = outcome.as_ref().map(AnyOutput::downcast_ref::<M>);
            on_outcome(typed.map_err(ProposeError::failure));
        }));
        let write = Self::encode(command, conditions.map(|it| *it).unwrap_or_default());
        let outcome = self
            .shared
            .request(|reply| Request::Propose(write, Proposer { reply, on_outcome }))
            .await?;
        outcome.map(AnyOutput::downcast::<M>).map_err(|error| error.failure())
    }

    pub(crate) async fn propose_if(
        &self,
        command: M::Command,
        conditions: Conditions,
    ) -> Result<M::Output, ProposeError> {
        self.propose_encoded(Self::encode(command, conditions)).await
    }

    pub(crate) async fn propose_encoded(
        &self,
        write: EncodedWrite,
    ) -> Result<M::Output, ProposeError> {
        let request = |reply| Request::Propose(write, Proposer { reply, on_outcome: None });
        Ok(self.shared.request(request).await??.downcast::<M>())
    }

    /// Encodes a command on the caller's thread, and frees it before the caller waits.
    pub(crate) fn encode(command: M::Command, conditions: Conditions) -> EncodedWrite {
        let write = EncodedWrite::new::<M>(&command, conditions);
        drop(command);
        write
    }

    /// Proposes a command that postpones timers of the state machine, such as lease expiries,
    /// without waiting for a disk write: see [`Replica::extend_timers`]. Returns the leader's
    /// promise, if it has made one.
    #[doc(hidden)]
    pub async fn extend_timers(
        &self,
        command: M::Command,
        timeout_us: u64,
    ) -> Result<Option<Bytes>, Failure> {
        let extension = Box::new((AnyCommand::new::<M>(command), timeout_us));
        self.shared.request(|reply| Request::ExtendTimers(extension, reply)).await?
    }

    /// Performs a linearizable read, and returns the result of the closure `read`. The closure sees
    /// the effect of every command whose proposal completed, on any member, before this call
    /// (ReadIndex, thesis §6.4). The read needs a quorum, but does not write to the log.
    ///
    /// The closure runs in the event loop: it should copy out the data that it needs, and must not
    /// block or panic.
    ///
    /// # Errors
    ///
    /// Without a quorum, the read fails after the [request
    /// timeout](crate::Options::request_timeout()). A failed read is always safe to retry.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.read_replica(|replica| {
            read(replica.machine().expect("a query waits for the state machine"))
        })
        .await
    }

    /// Like [`Self::read`], but the closure also gets this member's estimate of the [cluster
    /// time](crate::Context::time), for example to compute the remaining time of a timer.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::read`].
    pub async fn read_with_time<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M, ClusterTime) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.read_replica(|replica| {
            let machine = replica.machine().expect("a query waits for the state machine");
            read(machine, replica.cluster_time())
        })
        .await
    }

    /// Reads this member's local state, without contacting other members. The state may be stale,
    /// but is never older than a state that this member has served before. So after a restart,
    /// reads fail until the member has replayed its log, which needs a quorum.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::NotCaughtUp`] until the log is replayed. Also fails if the member has
    /// stopped, or [is stalled](Leadership::is_stalled).
    pub async fn read_local<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let read = |replica: &Replica| {
            if replica.has_caught_up() { replica.machine().map(read) } else { None }
        };
        self.shared.query(Request::ReadLocal, read).await?.ok_or(Failure::NotCaughtUp)
    }

    /// Like [`Member::read`], but the closure gets the whole replica. `Replica::machine` always
    /// returns `Some` in the closure.
    #[doc(hidden)]
    pub async fn read_replica<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.shared.query(Request::Read, read).await
    }

    /// Runs a closure on the local replica, without contacting other members. `Replica::machine`
    /// always returns `Some` in the closure.
    #[doc(hidden)]
    pub async fn inspect<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.shared.query(Request::Inspect, inspect).await
    }

    /// Reports that one of the state machine's files could not be read. The member soon takes a
    /// snapshot, during which the state machine sees the file marked as
    /// damaged. Under overload the report may be dropped.
    #[doc(hidden)]
    pub fn report_damage(&self, id: FileId) {
        let _ = self.shared.inputs.try_send(Input::Damaged(id));
    }

    /// Changes [`max_unsaved_bytes`](crate::Options::max_unsaved_bytes()), for example after
    /// the process's memory limit has changed. Does nothing if the member has stopped.
    #[doc(hidden)]
    pub async fn set_max_unsaved_bytes(&self, bytes: u64) {
        let _ = self.shared.inputs.send(Input::MaxUnsavedBytes(bytes)).await;
    }

    // ---- The cluster ----------------------------------------------------------------------------

    /// This member's id.
    pub fn id(&self) -> NodeId {
        self.shared.identity.member_id
    }

    /// The ids of the member, its cluster and its data directory, and the number of times that the
    /// member has started from that directory.
    #[doc(hidden)]
    pub fn identity(&self) -> Identity {
        self.shared.identity
    }

    /// Returns a watch channel with this member's view of the leader. The channel closes when the
    /// member stops.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// The members of the cluster, as of the last entry that this member has applied.
    pub fn members(&self) -> Vec<ClusterMember> {
        self.shared.members.borrow().clone()
    }

    /// Returns a watch channel with the current [members](Self::members).
    pub fn membership(&self) -> watch::Receiver<Vec<ClusterMember>> {
        self.shared.members.clone()
    }

    /// Returns a stream of leadership and membership changes.
    pub fn changes(&self) -> Changes {
        Changes::new(self.leadership(), self.shared.members.clone())
    }

    /// Adds a member with the given peer URL, and returns its id. Start the new member with
    /// [`join_existing`](crate::Options::join_existing()). It is a learner until it has
    /// caught up, and is then promoted to a voter automatically (thesis §4.2.1).
    ///
    /// # Errors
    ///
    /// Returns [`ChangeFailure::Refused`], with the reason, if the change is rejected. After
    /// [`ChangeFailure::Failed`] the change may still have been made: check [`Member::members`].
    pub async fn add_member(&self, peer_url: &str) -> Result<NodeId, ChangeFailure> {
        self.add(peer_url, Learner::Joins { votes: 1 }).await
    }

    /// Like [`Self::add_member`], but the member stays a learner until it is
    /// [promoted](Member::promote).
    ///
    /// # Errors
    ///
    /// Returns [`ChangeFailure::Refused`], with the reason, if the change is rejected. After
    /// [`ChangeFailure::Failed`] the change may still have been made: check [`Member::members`].
    pub async fn add_learner(&self, peer_url: &str) -> Result<NodeId, ChangeFailure> {
        self.add(peer_url, Learner::Waits).await
    }

    /// Like [`Self::add_member`], but the member is a read replica: a learner that is never
    /// promoted. It serves reads and subscriptions, and forwards proposals. No commit waits for it,
    /// and it delays neither the leader's checkpoints nor the compaction of its log.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeFailure::Refused`], with the reason, if the change is rejected. After
    /// [`ChangeFailure::Failed`] the change may still have been made: check [`Member::members`].
    pub async fn add_read_replica(&self, peer_url: &str) -> Result<NodeId, ChangeFailure> {
        self.add(peer_url, Learner::Stays).await
    }

    /// Promotes a learner to a voter. The learner must have caught up with the leader.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeFailure::Refused`], with the reason, if the change is rejected. After
    /// [`ChangeFailure::Failed`] the change may still have been made: check [`Member::members`].
    pub async fn promote(&self, id: NodeId) -> Result<(), ChangeFailure> {
        self.change_members(MemberChange::Promote { id, votes: None, replaces: None }, false, None)
            .await
    }

    /// Permanently removes a member, which then stops with [`StopError::Removed`]. The removal is
    /// rejected if the reachable members would no longer form a quorum.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeFailure::Refused`], with the reason, if the change is rejected. After
    /// [`ChangeFailure::Failed`] the change may still have been made: check [`Member::members`].
    pub async fn remove_member(&self, id: NodeId) -> Result<(), ChangeFailure> {
        self.change_members(MemberChange::Remove { id }, false, None).await
    }

    /// Changes the peer URL of a member that has moved, or is about to. This needs a quorum: if
    /// several members have moved, see
    /// [`members_have_moved`](crate::Options::members_have_moved()).
    ///
    /// # Errors
    ///
    /// Returns [`ChangeFailure::Refused`], with the reason, if the change is rejected. After
    /// [`ChangeFailure::Failed`] the change may still have been made: check [`Member::members`].
    pub async fn update_member(&self, id: NodeId, peer_url: &str) -> Result<(), ChangeFailure> {
        let peer_urls = parse_peer_url(peer_url)?;
        self.change_members(MemberChange::Update { id, peer_urls }, false, None).await
    }

    /// Sets a member's election priority, which is replicated, and 0 by default. Within seconds,
    /// leadership moves to the voter with the highest priority among those that are about as fast
    /// as the fastest. Elections ignore priorities, so any voter can still take over in a failure.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeFailure::Refused`] if there is no such member. After
    /// [`ChangeFailure::Failed`] the change may still have been made: check [`Member::members`].
    pub async fn set_election_priority(
        &self,
        id: NodeId,
        priority: u32,
    ) -> Result<(), ChangeFailure> {
        self.change_members(MemberChange::SetPriority { id, priority }, false, None).await
    }

    /// Makes any kind of membership change. With `force`, the change is made even if the reachable
    /// members would no longer form a quorum. The leader passes `credentials` to the state
    /// machine's `may_change_members`.
    #[doc(hidden)]
    pub async fn change_members(
        &self,
        change: MemberChange,
        force: bool,
        credentials: Option<Bytes>,
    ) -> Result<(), ChangeFailure> {
        self.shared.change_members(change, force, credentials).await
    }

    /// Starts a transfer of leadership to `target`, or to the most up-to-date voter if `target` is
    /// `None` (thesis §3.10). Only the leader can start a transfer. Watch [`Member::leadership`]
    /// for the outcome.
    ///
    /// [Leader placement](crate::Options::leader_placement()) respects an explicit target: it
    /// stays the leader until a priority changes, it becomes clearly slower, or
    /// another member reaches more voters.
    ///
    /// # Errors
    ///
    /// See [`TransferFailure`].
    pub async fn transfer_leadership(&self, target: Option<NodeId>) -> Result<(), TransferFailure> {
        Ok(self.shared.request(|reply| Request::Transfer(target, reply)).await??)
    }

    /// Reports that this leader cannot continue the backup after the entry at `index`. Returns
    /// whether leader placement has begun a transfer.
    #[doc(hidden)]
    pub async fn report_cannot_back_up(&self, index: Index) -> bool {
        let impediment = tenure_replica::Impediment::CannotBackUp(index);
        self.shared.request(|reply| Request::Impeded(impediment, reply)).await == Ok(true)
    }

    /// The cluster's [feature level](StateMachine::FEATURE_LEVEL), as of the last entry that this
    /// member has applied. The level is 0 until the member has applied the entry that sets it, even
    /// after a restart.
    pub fn feature_level(&self) -> u8 {
        self.shared.metrics.feature_level.get() as u8
    }

    /// Returns the replica's status: its log indexes, the progress of its followers, and its
    /// pending requests.
    ///
    /// # Errors
    ///
    /// Fails if the member has stopped.
    pub async fn status(&self) -> Result<ReplicaStatus, Failure> {
        self.shared.query(Request::Status, Replica::status).await
    }

    /// The [`Host`] on which this member runs.
    pub fn host(&self) -> &Host {
        &self.shared.host
    }

    /// This member's Prometheus metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    // ---- Stopping -------------------------------------------------------------------------------

    /// Stops the member gracefully: a leader transfers leadership, and waits up to an election
    /// timeout for its successor, before it calls [`Member::stop`].
    ///
    /// # Errors
    ///
    /// Returns the same error as [`Member::stopped`].
    pub async fn shutdown(&self) -> Result<(), StopError> {
        self.begin_shutdown().await;
        self.stop(None).await
    }

    /// If this member is the leader, transfers leadership to another voter, and waits up to an
    /// election timeout for the new leader. Whatever its role, the member then receives no
    /// automatic transfers until it restarts.
    #[doc(hidden)]
    pub async fn begin_shutdown(&self) {
        let _ = self.shared.inputs.send(Input::BeginShutdown).await;
        let mut leadership = self.leadership();
        let has_successor =
            self.members().iter().any(|member| member.id != self.id() && !member.is_learner);
        if !leadership.borrow().is_leader || !has_successor {
            return;
        }
        let group = self.host().group();
        tracing::info!(group, "transferring leadership before shutdown");
        if self.transfer_leadership(None).await.is_ok() {
            let replaced = leadership.wait_for(|now| !now.is_leader && now.leader_id.is_some());
            if timeout(self.shared.election_timeout, replaced).await.is_err() {
                tracing::warn!(group, "leadership transfer timed out");
            }
        }
    }

    /// Stops the member immediately; requests in flight fail. If the application has detected a
    /// fault, it can pass a message in `error`, which becomes the member's [`StopError::Failed`].
    ///
    /// The method waits for a running call of the state machine, without a timeout. When it returns
    /// `Ok`, the machine has been dropped, and the ports and the data directory are free. After an
    /// error, the directory stays locked until the last call has returned.
    ///
    /// # Errors
    ///
    /// Returns the same error as [`Member::stopped`].
    pub async fn stop(&self, error: Option<String>) -> Result<(), StopError> {
        // If the queue is closed, the member has stopped already.
        let _ = self
            .shared
            .inputs
            .send(error.map_or(Input::Stop, |why| Input::Fatal(Stop::Failed(why))))
            .await;
        self.stopped().await
    }

    /// Waits until the member has stopped.
    ///
    /// # Errors
    ///
    /// Returns the reason if the member was forced to stop. A program should report the error, and
    /// exit.
    pub async fn stopped(&self) -> Result<(), StopError> {
        let mut end = self.shared.end.clone();
        let end = end.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
        end.unwrap_or_else(|| {
            Err(StopError::Failed("the runtime that started the member has shut down".to_owned()))
        })
    }

    // ---- Internal -------------------------------------------------------------------------------

    async fn add(&self, peer_url: &str, learner: Learner) -> Result<NodeId, ChangeFailure> {
        let peer_urls = parse_peer_url(peer_url)?;
        let id = NodeId::new(self.host().random().max(1)).expect("not zero");
        self.change_members(MemberChange::Add { id, peer_urls, learner }, false, None).await?;
        Ok(id)
    }
}

/// Validates a peer URL, and returns it in the form of the member list.
fn parse_peer_url(text: &str) -> Result<Vec<String>, ChangeFailure> {
    match text.parse::<Url>() {
        Ok(url) => Ok(vec![url.to_string()]),
        Err(error) => Err(ChangeFailure::InvalidUrl(error.to_string())),
    }
}
