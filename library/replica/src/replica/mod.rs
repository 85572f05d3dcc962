//! The replica, which connects Raft, the state machine and clients' requests for one member.
//!
//! All decisions are made here or in the submodules. Work that takes time is returned as a
//! [`Job`](crate::Job).
//!
//! - A write: `propose (batched) → Log ∥ Send → quorum → apply → Reply`.
//! - A linearizable read: `read → read index (one round per batch) → applied ≥ index → Reply`.
//!
//! A follower does the same, but forwards writes to the leader, and requests the read index from
//! it.
//!
//! # Components
//!
//! A [`Replica`] consists of eleven components, each in its own module and with private state:
//!
//! | component | owns |
//! |---|---|
//! | [`Requests`] | pending writes and reads, forwarded writes, the state machine's timers |
//! | [`Applier`] | committed entries until they are applied, pauses of apply, catching up |
//! | [`Storage`] | log writes and compaction, checkpoints, snapshots, disk space |
//! | [`Integrity`] | the scrub, repairs, the comparisons of the members' states and logs |
//! | [`Membership`] | pending membership changes, this member's published attributes |
//! | [`Peers`] | the member's record, handshakes, the bootstrap, the failure detector |
//! | [`Health`] | the measurements of this member, and the reports of its peers |
//! | [`Placement`] | all leadership transfers |
//! | [`Levels`] | this release's feature level and schema, raising the cluster's level |
//! | [`UpgradeTrial`] | the trial of a migration before the level rises |
//! | [`Takeover`] | the status of an inherited state, the members' reports of theirs |
//!
//! No component imports or calls another. A method borrows [`Shared`] (the Raft node, the options,
//! the identity, the time and the outbox of jobs) or a part of it, and the replicated state if it
//! needs that. Facts from other components are passed as arguments. If another component must
//! react, the method returns a value, and `Replica` passes it on.
//!
//! `Replica` itself only connects the components:
//!
//! - This file has the requests of clients and operators.
//! - [`inputs`] routes the time, the peers' messages and the workers' results.
//! - [`work`] has the loop that routes Raft's effects, and the steps that span components.
//! - [`status`] has the getters, and [`halt`] the reasons to stop.
//! - [`invariants`] has the checks that the simulators run after each step.
//! - [`takeover_hooks`] has the inputs and getters that only the Tenure server uses.

mod applier;
mod halt;
mod health;
mod inputs;
mod integrity;
pub mod invariants;
mod levels;
mod membership;
mod peers;
mod placement;
mod probes;
mod proposal_rules;
mod requests;
mod shared;
mod status;
mod storage;
mod takeover;
pub(crate) mod takeover_hooks;
mod upgrade_trial;
mod work;

use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::takeover::inherit_log;
use tenure_raft::{
    ChangeError, Configuration, Entry, EntryId, Index, Node, NodeId, Restored, Time, TransferError,
};

use self::applier::Applier;
pub use self::halt::Halt;
use self::health::Health;
use self::integrity::Integrity;
use self::levels::Levels;
use self::membership::Membership;
use self::peers::Peers;
use self::placement::Placement;
use self::requests::Requests;
use self::shared::Shared;
pub use self::status::{Lag, ReplicaStatus};
use self::storage::Storage;
use self::takeover::Takeover;
pub use self::takeover::{Rejection, Settlement};
use self::upgrade_trial::UpgradeTrial;
use crate::identity::InitialState;
use crate::log::size::LogSize;
use crate::machine::{AnyCommand, FileId, StateMachine};
use crate::membership::changes::MemberChange;
use crate::membership::requests::ChangeTask;
use crate::message::BackupProgress;
use crate::proposal::command::Conditions;
use crate::proposal::encoded::EncodedWrite;
use crate::request::{Failure, Reply, RequestId};
use crate::skip::{self, Witness};
use crate::state::{Slot, State};
use crate::{Impediment, Incident, MemberInfo, MemberRecord, Options};

/// One member of a cluster, without I/O. The caller passes in requests, messages and the time, and
/// runs the jobs that [`Replica::poll_job`] returns.
///
/// The type of the state machine is erased, so that a program compiles the replica only once.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The Raft node, the options, the identity, the time and the outbox of jobs.
    shared: Shared,
    /// The replicated state, unless it is lent to a worker.
    slot: Slot,
    requests: Requests,
    applier: Applier,
    storage: Storage,
    integrity: Integrity,
    membership: Membership,
    peers: Peers,
    placement: Placement,
    health: Health,
    levels: Levels,
    upgrade_trial: UpgradeTrial,
    takeover: Takeover,
    /// The reason why this member must stop, once there is one.
    halt: Option<Halt>,
}

/// The data that recovery has read from a member's disks, from which a replica is created.
pub(crate) struct RecoveredState {
    /// The hard state, snapshot metadata and entries that Raft restarts from.
    pub(crate) restored: Restored,
    /// The size of the part of the log that the checkpoint covers.
    pub(crate) log_size: LogSize,
    /// The state in the newest checkpoint.
    pub(crate) state: State,
}

impl Replica {
    /// Creates a replica from recovered data. See [`start`](crate::start).
    pub(crate) fn new(
        record: MemberRecord,
        options: Options,
        seed: u64,
        recovered: RecoveredState,
        now: Time,
    ) -> Self {
        let RecoveredState { restored, log_size, state } = recovered;
        assert_eq!(
            state.applied_index, restored.snapshot.last_included.index,
            "the state is the one that the snapshot stands for"
        );
        let identity = record.identity;
        let machine_type = state.machine_type();
        let is_inherited = record.history.initial_state == InitialState::Inherited;
        let levels = Levels::new(machine_type, options.feature_level, options.library_level);
        let storage = Storage::new(&state, log_size, restored.commit_index, levels.schema());
        let applier = Applier::new(&restored, Peers::is_new_member(&restored), &state, &options);
        let peers = Peers::new(record, &restored, &options, now);
        let mut node = Node::new(identity.member_id, options.raft.clone(), seed, restored, now);
        if is_inherited {
            inherit_log(&mut node);
        }
        let requests = Requests::new(&identity, node.current_term());
        let health = Health::new(&options, seed, now);
        let placement = Placement::new(&node, &options);
        let integrity = Integrity::new(now, &options);
        let takeover = Takeover::new(state.cluster.inheritance);
        let command_shape = levels.schema().command.clone();
        let mut replica = Replica {
            shared: Shared::new(identity, options, machine_type, command_shape, node, now),
            slot: Slot::Present(state),
            requests,
            applier,
            storage,
            integrity,
            membership: Membership::default(),
            peers,
            placement,
            health,
            levels,
            upgrade_trial: UpgradeTrial::default(),
            takeover,
            halt: None,
        };
        replica.check_cluster_state();
        // The first hello must already carry the history id of the checkpoint.
        replica.maintain_record();
        replica
    }

    // ---- Clients --------------------------------------------------------------------------------

    /// Proposes a command, and forwards it if another member leads. The result always arrives as a
    /// [`Job::Reply`](crate::Job::Reply) with the returned id. Panics if the state machine is not
    /// an `M`.
    pub fn propose<M: StateMachine>(&mut self, now: Time, command: &M::Command) -> RequestId {
        self.propose_if::<M>(now, command, Conditions::default())
    }

    /// Proposes a command like [`Self::propose`], to be executed only if `conditions` hold.
    pub fn propose_if<M: StateMachine>(
        &mut self,
        now: Time,
        command: &M::Command,
        conditions: Conditions,
    ) -> RequestId {
        assert!(self.machine_type().is::<M>(), "the command is of this replica's machine");
        self.propose_encoded(now, EncodedWrite::new::<M>(command, conditions))
    }

    /// Proposes a command like [`Self::propose_if`]. `write` must have been encoded for this
    /// replica's state machine.
    pub fn propose_encoded(&mut self, now: Time, write: EncodedWrite) -> RequestId {
        self.shared.observe(now);
        let rules = self.proposal_rules();
        self.requests.propose(&mut self.shared, self.slot.cluster(), rules, write)
    }

    /// Removes and returns the details of why this member rejected a write with
    /// [`Failure::Unsupported`] or [`Failure::Undecodable`], such as the path of a field. Call it
    /// after polling the reply.
    pub fn take_failure_reason(&mut self, request: RequestId) -> Option<String> {
        self.requests.take_failure_reason(request)
    }

    /// Starts a linearizable read. The result always arrives as a [`Job::Reply`](crate::Job::Reply)
    /// with the returned id.
    pub fn read(&mut self, now: Time) -> RequestId {
        self.shared.observe(now);
        let request = self.requests.next_request();
        if self.requests.accepts_reads(&self.shared.options) {
            self.requests.add_read(&self.shared, request);
        } else {
            self.shared.reply(request, Reply::Read(Err(Failure::TooManyRequests)));
        }
        request
    }

    /// Proposes a command that postpones timers of the state machine, such as a lease renewal, and
    /// responds without waiting for any disk.
    ///
    /// This is useful only for a state machine that postpones those timers in each new term. The
    /// command must be harmless if it is applied late or twice.
    ///
    /// The result arrives as a [`Reply::Read`], at the latest after `timeout_us`. Success means
    /// that the command will be applied or a new term begins after this call. It also means that
    /// the leader has made [a promise](Self::take_promise), or that this member's state is at most
    /// a few seconds behind.
    pub fn extend_timers(&mut self, now: Time, command: &AnyCommand, timeout_us: u64) -> RequestId {
        self.shared.observe(now);
        let level = self.levels.allowed_level(self.slot.cluster());
        let deadline = self.shared.now.after(timeout_us);
        self.requests.extend_timers(&mut self.shared, &self.slot, level, command.erased(), deadline)
    }

    /// Removes and returns what the leader's state machine has promised for a successful call of
    /// [`Self::extend_timers`]. The promise is kept until the call's timeout.
    #[doc(hidden)]
    pub fn take_promise(&mut self, request: RequestId) -> Option<Bytes> {
        self.requests.take_promise(request)
    }

    /// Requests a membership change. The result always arrives as a
    /// [`Job::Reply`](crate::Job::Reply) with the returned id.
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
        let request = self.requests.next_request();
        let task = ChangeTask { change, force, caller };
        if self.requests.accepts_reads(&self.shared.options)
            && self.membership.add_change(&self.shared, request, task)
        {
            // The change begins with a linearizable read. Otherwise the request could reach a
            // deposed leader, which would respond based on a stale configuration.
            self.requests.add_read(&self.shared, request);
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
        let schema_hash = self.levels.published_hash();
        self.membership.publish(MemberInfo { feature_level, schema_hash, ..info });
    }

    /// Whether the configuration has the attributes that were passed to [`Self::publish`].
    pub fn has_published(&self) -> bool {
        self.membership.has_published(&self.shared)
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
    /// [Leader placement](Options::leader_placement) respects an explicit target, which may be this
    /// member: it stays the leader until a priority changes, it becomes clearly slower, or
    /// another member reaches more voters.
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
        if self.placement.on_transfer_request(&mut self.shared, target)? {
            self.health.speed_up(self.shared.now);
            self.probe();
        }
        Ok(())
    }

    /// Reports a reason why this member should not lead, and returns whether a transfer has begun.
    /// The report may be repeated for as long as the reason lasts.
    pub fn report_impediment(&mut self, now: Time, impediment: Impediment) -> bool {
        self.shared.observe(now);
        self.give_way_for(impediment)
    }

    /// Marks this member as about to stop, so that leader placement no longer chooses it.
    pub fn begin_shutdown(&mut self) {
        self.placement.begin_shutdown();
    }

    /// Reseeds Raft's random number generator: see [`Node::reseed`].
    pub fn reseed(&mut self, seed: u64) {
        self.shared.node.reseed(seed);
    }

    /// Returns how overdue the state machine's timer was when this leader last called `on_timer`,
    /// in microseconds, or `None` if that has not happened since the last call of this method. The
    /// delay keeps growing if the timer's command is rejected, or does not move the timer.
    pub fn take_timer_delay_us(&mut self) -> Option<u64> {
        self.requests.take_timer_delay_us()
    }

    /// Removes and returns the latest incident, for the member's log.
    pub fn take_incident(&mut self) -> Option<Incident> {
        self.shared.incident.take()
    }

    /// Sets the observer that learns which entry the state machine is applying: see [`skip`].
    pub fn set_witness(&mut self, witness: Arc<dyn Witness>) {
        self.applier.set_witness(witness);
    }

    /// Marks those of the applied `entries` that were [skipped](skip). Call it for entries from the
    /// log that go to a backup, so that a restore skips them too.
    pub fn mark_skipped(&self, entries: &mut [Entry]) {
        skip::mark_all(entries, self.slot.cluster().skipped());
    }

    // ---- Storage --------------------------------------------------------------------------------

    /// Requests a checkpoint, which is taken as soon as it would cover a new entry.
    pub fn request_checkpoint(&mut self) {
        self.storage.request_checkpoint();
    }

    /// Protects the newest checkpoint from deletion until
    /// [`release_checkpoint`](Self::release_checkpoint), and returns its last entry. The checkpoint
    /// can be read with [`CheckpointJob::Load`](crate::CheckpointJob::Load).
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

    /// Changes [`max_unsaved_bytes`](crate::Options::max_unsaved_bytes). Zero counts as one byte.
    pub fn set_max_unsaved_bytes(&mut self, bytes: u64) {
        self.shared.options.max_unsaved_bytes = bytes.max(1);
    }

    /// Queues the jobs that store the commit index, and the latest log index that each peer is
    /// known to have acknowledged. Call it when the member is about to stop.
    pub fn save_progress(&mut self) {
        self.storage.store_commit_index(&mut self.shared);
        self.peers.save_record(&mut self.shared);
    }
}
