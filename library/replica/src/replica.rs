//! The replica, which connects Raft, the state machine and clients' requests for one member.
//!
//! All decisions are made here or in the submodules. Work that takes time is returned as a [`Job`].
//!
//! - A write: `propose (batched) → Log ∥ Send → quorum → apply → Reply`.
//! - A linearizable read: `read → read index (one round per batch) → applied ≥ index → Reply`.
//!
//! A follower does the same, but forwards writes to the leader, and requests the read index from
//! it.

mod applier;
mod extension;
mod halt;
mod inputs;
mod integrity;
mod levels;
mod membership;
mod peers;
mod proposals;
mod reads;
mod shared;
mod status;
mod storage;
mod takeover;
mod timers;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::marker::PhantomData;

use bytes::Bytes;
use tenure_raft::{
    ChangeError, Configuration, EntryId, Index, Node, NodeId, Restored, Term, Time, TransferError,
};

use self::applier::Applier;
use self::extension::Extensions;
pub use self::halt::Halt;
use self::integrity::Integrity;
use self::levels::Levels;
use self::membership::Membership;
use self::peers::Peers;
use self::shared::Shared;
pub use self::status::{Lag, ReplicaStatus};
use self::storage::Storage;
use self::takeover::Takeover;
pub use self::takeover::{Rejection, Settlement};
use self::timers::Timers;
use crate::log::size::LogSize;
use crate::machine::{FileId, StateMachine};
use crate::membership::changes::MemberChange;
use crate::membership::requests::ChangeTask;
use crate::message::BackupProgress;
use crate::pending_reads::PendingReads;
use crate::proposal::command::{self, Conditions};
use crate::proposal::forward_dedup::ForwardDedup;
use crate::proposal::pending::PendingProposals;
use crate::request::{Failure, Reply, RequestId};
use crate::state::{Slot, State};
use crate::{MemberInfo, MemberRecord, Options};

/// One member of a cluster, without I/O. The caller passes in requests, messages and the time, and
/// runs the jobs that [`Replica::poll_job`] returns.
#[derive(Clone, Debug)]
pub struct Replica<M: StateMachine> {
    shared: Shared<M>,
    slot: Slot<M>,
    writes: PendingProposals,
    reads: PendingReads,
    forwards: ForwardDedup,
    timers: Timers,
    extensions: Extensions,
    /// The writes that wait until the cluster's feature level is known.
    early_writes: VecDeque<RequestId>,
    /// The details of rejected writes, kept for [`Replica::take_failure_reason`].
    failure_reasons: BTreeMap<RequestId, String>,
    /// The last term in which this member proposed the state machine's `leader_command`.
    leader_command_in: Term,
    next_request: u64,
    halt: Option<Halt>,
    levels: Levels,
    takeover: Takeover,
    membership: Membership,
    peers: Peers,
    integrity: Integrity,
    storage: Storage<M>,
    applier: Applier,
    /// Makes the derived `Clone` and `Debug` require the same of the outputs in the queued jobs.
    outputs: PhantomData<M::Output>,
}

/// The data that recovery has read from a member's disks, from which a replica is created.
pub(crate) struct RecoveredState<M> {
    /// The hard state, snapshot metadata and entries that Raft restarts from.
    pub(crate) restored: Restored,
    /// The size of the part of the log that the checkpoint covers.
    pub(crate) log_size: LogSize,
    /// The state in the newest checkpoint.
    pub(crate) state: State<M>,
}

impl<M: StateMachine> Replica<M> {
    /// Creates a replica from recovered data. See [`start`](crate::start).
    pub(crate) fn new(
        record: MemberRecord,
        options: Options,
        seed: u64,
        recovered: RecoveredState<M>,
        now: Time,
    ) -> Self {
        let RecoveredState { restored, log_size, state } = recovered;
        assert_eq!(
            state.applied_index, restored.snapshot.last_included.index,
            "the state is the one that the snapshot stands for"
        );
        let levels = Levels::new::<M>(options.feature_level);
        let storage = Storage::new(&state, log_size, levels.schema());
        let identity = record.identity;
        let applier = Applier::new(&restored, Peers::is_new_member(&restored));
        let peers = Peers::new(record, &restored, seed, &options, now);
        let node = Node::new(identity.member_id, options.raft.clone(), seed, restored, now);
        let mut replica = Replica {
            takeover: Takeover::new(state.cluster.inheritance),
            extensions: Extensions::new(node.current_term()),
            writes: PendingProposals::new(identity.member_id, identity.boot),
            early_writes: VecDeque::new(),
            failure_reasons: BTreeMap::new(),
            slot: Slot::Present(state),
            reads: PendingReads::default(),
            forwards: ForwardDedup::default(),
            timers: Timers::default(),
            leader_command_in: Term(0),
            next_request: 1,
            halt: None,

            levels,

            membership: Membership::default(),
            peers,
            integrity: Integrity::new(now, &options),
            storage,
            applier,
            shared: Shared::new(identity, options, node, now),
            outputs: PhantomData,
        };
        replica.check_cluster_state();
        // A forced new cluster has a new history id, which the first hello must already carry.
        replica.maintain_record();
        replica
    }

    // ---- Clients --------------------------------------------------------------------------------

    /// Proposes a command, and forwards it if another member leads. The result always arrives as a
    /// [`Job::Reply`] with the returned id.
    pub fn propose(&mut self, now: Time, command: &M::Command) -> RequestId {
        self.propose_if(now, command, Conditions::default())
    }

    /// Proposes a command like [`Self::propose`], to be executed only if `conditions` hold.
    pub fn propose_if(
        &mut self,
        now: Time,
        command: &M::Command,
        conditions: Conditions,
    ) -> RequestId {
        self.shared.observe(now);
        let request = self.next_request();
        if let Err(failure) = self.take_write(request, command, conditions) {
            self.shared.reply(request, Reply::Write(Err(failure)));
        }
        request
    }

    /// Requests a membership change. The result always arrives as a [`Job::Reply`] with the
    /// returned id.
    ///
    /// With `force`, the change is made even if the reachable members would not form a quorum
    /// afterwards. The leader passes the credentials `caller` to the state machine's
    /// `may_change_members`.
    pub fn change_members(
        &mut self,
        now: Time,
        change: MemberChange,
        force: bool,
        caller: Option<Bytes>,
    ) -> RequestId {
        self.shared.observe(now);
        let request = self.next_request();
        let deadline = self.shared.now.after(self.shared.options.request_timeout_us);
        let task = ChangeTask { change, force, caller };
        if self.reads.len() < self.shared.options.max_requests
            && self.membership.add_change(&self.shared, request, task)
        {
            // The change begins with a linearizable read. Otherwise the request could reach a
            // deposed leader, which would respond based on a stale configuration.
            self.reads.insert(deadline, request);
        } else {
            self.shared.reply(request, Reply::Change(Err(Failure::TooManyRequests.into())));
        }
        request
    }

    // ---- Administration -------------------------------------------------------------------------

    /// Publishes this member's name, client URLs and directory id in the configuration, together
    /// with its feature level and schema hash. The replica retries until the configuration has
    /// them.
    pub fn publish(&mut self, info: MemberInfo) {
        let feature_level = Some(self.shared.options.feature_level);
        let schema_hash = self.levels.schema().hash();
        self.membership.publish(MemberInfo { feature_level, schema_hash, ..info });
    }

    /// Begins a change to the configuration `target`, and returns the id of the appended entry. The
    /// change is complete when the configuration is committed. To serve a client's request on any
    /// member, use [`Replica::change_members`].
    ///
    /// # Errors
    ///
    /// Fails if this member does not lead, or for the other reasons of [`Node::change_membership`].
    pub fn change_membership(
        &mut self,
        now: Time,
        target: &Configuration,
        force: bool,
    ) -> Result<EntryId, ChangeError> {
        self.shared.observe(now);
        self.shared.node.change_membership(self.shared.now, target, force)
    }

    /// Transfers leadership to `target`, or with `None` to the voter that can take over soonest.
    /// Does nothing if there is no target and no other voter.
    ///
    /// # Errors
    ///
    /// Fails if this member does not lead, or [`Node::transfer_leadership`] rejects the target.
    pub fn transfer_leadership(
        &mut self,
        now: Time,
        target: Option<NodeId>,
    ) -> Result<(), TransferError> {
        self.shared.observe(now);
        self.shared.transfer_leadership(target)
    }

    /// Sets whether this member may campaign, and grant pre-votes, for the switch from the
    /// predecessor's protocol. See [`Node::allow_switch`].
    pub fn allow_switch(&mut self, now: Time, is_allowed: bool) {
        self.shared.observe(now);
        self.shared.node.allow_switch(self.shared.now, is_allowed);
    }

    /// Reports that this member's state differs from the predecessor's.
    ///
    /// If the settlement is still pending, the member stops applying entries. It then needs a
    /// snapshot, from the predecessor or after the switch. Otherwise the call has no effect.
    pub fn reject_state(&mut self) {
        self.takeover.reject_state();
    }

    /// Reseeds Raft's random number generator: see [`Node::reseed`].
    pub fn reseed(&mut self, seed: u64) {
        self.shared.node.reseed(seed);
    }

    // ---- Storage --------------------------------------------------------------------------------

    /// Requests a checkpoint, which is taken as soon as it would cover a new entry.
    pub fn request_checkpoint(&mut self) {
        self.storage.request_checkpoint();
    }

    /// Protects the newest checkpoint from deletion until
    /// [`release_checkpoint`](Self::release_checkpoint), and returns its last entry. The checkpoint
    /// can be read with [`CheckpointJob::Load`].
    ///
    /// Returns `None` if the newest checkpoint does not cover `index`. A new checkpoint is then
    /// taken soon.
    pub fn hold_checkpoint(&mut self, index: Index) -> Option<EntryId> {
        self.storage.hold_checkpoint(&self.shared.node, index)
    }

    /// Allows the checkpoint that [`hold_checkpoint`](Self::hold_checkpoint) has protected to be
    /// deleted again.
    pub fn release_checkpoint(&mut self) {
        self.storage.release_checkpoint();
    }

    /// Records the progress of the continuous backup, and compacts the entries that it no longer
    /// needs.
    ///
    /// A leader passes the progress on to its followers, because any of them may become the next
    /// leader. It uses a message, because a log entry would have to be backed up in turn.
    pub fn on_archived(&mut self, archived: BackupProgress) {
        self.storage.on_archived(&mut self.shared, &self.slot, archived);
    }

    /// Reports that the application could not read a data file of the state machine. A checkpoint
    /// is taken soon, and lists the file as [damaged](crate::FileInfo::is_damaged).
    pub fn report_damage(&mut self, id: FileId) {
        self.storage.report_damage(id);
    }

    /// Updates the pins of the peers, and queues a job that saves the record if it has changed.
    /// Call it when the member is about to stop.
    pub fn save_record(&mut self) {
        self.peers.save_record(&mut self.shared);
    }

    // ---- Internal -------------------------------------------------------------------------------

    /// As the leader, proposes a state machine command that no client waits for. Returns the id of
    /// its entry, or `None` if it was not appended.
    fn propose_own(&mut self, command: &M::Command) -> Option<EntryId> {
        let is_allowed = self.knows_level() && !self.is_settling();
        let command = is_allowed.then(|| {
            command::encode::<M>(self.shared.own_proposal(), command, Conditions::default())
        })??;
        let command = self.fit_to_level(command).ok()?;
        self.shared.node.propose(self.shared.now, command).ok()
    }

    fn next_request(&mut self) -> RequestId {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        request
    }
}
