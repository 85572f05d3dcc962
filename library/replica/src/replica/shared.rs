//! The few things that every component of a replica may borrow: the Raft node, the options, the
//! member's identity, the time, and the outbox of jobs.
//!
//! The state of a component does not belong here. Nor does the replicated state, which is passed
//! separately, so that a method's signature shows whether it reads or changes that state.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Configuration, EntryId, Node, NodeId, ProposeError, Term, Time};

use crate::incident::Incident;
use crate::job::Job;
use crate::machine::{AnyOutput, MachineType, Shape, WallTime};
use crate::membership::cluster_state::{ClusterCommand, ClusterState};
use crate::message::PeerMessage;
use crate::proposal::command::{self, ProposalId};
use crate::request::{Reply, RequestId};
use crate::{Identity, Options};

/// The context that a replica lends to its components for the duration of a call.
#[derive(Clone, Debug)]
pub(super) struct Shared {
    pub(super) identity: Identity,
    pub(super) options: Options,
    pub(super) machine_type: &'static MachineType,
    /// The structure of this release's command type, which is slow to trace again.
    pub(super) command_shape: Arc<Shape>,
    pub(super) node: Node,
    /// The latest time that any input has reported.
    pub(super) now: Time,
    /// The latest reading of the wall clock, with the time at which it was read.
    pub(super) wall_clock: (WallTime, Time),
    /// Whether this leader appends no commands, because it is trying a migration.
    pub(super) holds_commands: bool,
    /// The latest incident that the caller has not taken yet.
    pub(super) incident: Option<Incident>,
    /// The outbox: the jobs that the caller has not polled yet, oldest first.
    jobs: VecDeque<Job>,
}

impl Shared {
    pub(super) fn new(
        identity: Identity,
        options: Options,
        machine_type: &'static MachineType,
        command_shape: Arc<Shape>,
        node: Node,
        now: Time,
    ) -> Self {
        Shared {
            wall_clock: (WallTime(0).after(options.unix_time), now),
            identity,
            options,
            machine_type,
            command_shape,
            node,
            now,
            holds_commands: false,
            incident: None,
            jobs: VecDeque::new(),
        }
    }

    /// Advances the time to `now`, unless it is later already.
    pub(super) fn observe(&mut self, now: Time) {
        self.now = self.now.max(now);
    }

    // ---- The outbox -----------------------------------------------------------------------------

    pub(super) fn push(&mut self, job: Job) {
        self.jobs.push_back(job);
    }

    pub(super) fn push_all(&mut self, jobs: impl IntoIterator<Item = Job>) {
        self.jobs.extend(jobs);
    }

    pub(super) fn send(&mut self, to: NodeId, message: PeerMessage) {
        self.push(Job::Send { to, message });
    }

    /// Sends a message to all other members.
    pub(super) fn broadcast(&mut self, message: &PeerMessage) {
        let own_id = self.node.id();
        for to in self.node.configuration().members().filter(|&id| id != own_id) {
            self.jobs.push_back(Job::Send { to, message: message.clone() });
        }
    }

    /// Responds to a request with a reply that does not come from applying an entry.
    pub(super) fn reply(&mut self, request: RequestId, reply: Reply<AnyOutput>) {
        self.push(Job::Reply { request, reply, index: self.node.log().last_applied() });
    }

    pub(super) fn has_jobs(&self) -> bool {
        !self.jobs.is_empty()
    }

    pub(super) fn pop_job(&mut self) -> Option<Job> {
        self.jobs.pop_front()
    }

    // ---- Raft -----------------------------------------------------------------------------------

    /// The proposal id for commands that no client waits for. Its attempt number is 0, which no
    /// client's write ever has.
    pub(super) fn own_proposal(&self) -> ProposalId {
        ProposalId {
            member: self.identity.member_id,
            incarnation: self.identity.incarnation,
            attempt: 0,
        }
    }

    /// As the leader, appends an encoded command, with the wall-clock time if it has room for that.
    pub(super) fn propose(&mut self, mut command: Bytes) -> Result<EntryId, ProposeError> {
        if self.holds_commands {
            // Proposers treat this like any short pause of the leader: they try again.
            return Err(ProposeError::TransferInProgress { target: self.node.id() });
        }
        if self.machine_type.has_wall_clock {
            command = command::with_wall_time(command, self.wall_time());
        }
        self.node.propose(self.now, command)
    }

    /// As the leader, proposes a change to the cluster's metadata. Returns the id of its entry, or
    /// `None` if it was not appended.
    pub(super) fn propose_for_cluster(&mut self, command: ClusterCommand) -> Option<EntryId> {
        self.node.propose(self.now, command::encode_for_cluster(self.own_proposal(), command)).ok()
    }

    pub(super) fn cluster_time(&self) -> ClusterTime {
        self.node.cluster_time_at(self.now)
    }

    /// The time by this member's own wall clock.
    pub(super) fn wall_time(&self) -> WallTime {
        let (reading, read_at) = self.wall_clock;
        WallTime(reading.0.saturating_add(self.now.since_us(read_at)))
    }

    /// The member's current term, and the index up to which its log is durable.
    pub(super) fn durable(&self) -> EntryId {
        let status = self.node.status();
        EntryId { term: status.hard_state.current_term, index: status.persisted_index }
    }

    /// Whether this member is in `term`, and knows `member` as the leader of that term.
    pub(super) fn is_leader(&self, member: NodeId, term: Term) -> bool {
        self.node.leader_id() == Some(member) && self.node.current_term() == term
    }

    /// Returns the voters of the latest configuration, except this member.
    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        let own_id = self.node.id();
        let configuration = self.node.configuration();
        configuration.members().filter(|&id| id != own_id && configuration.is_voter(id)).collect()
    }

    /// The configuration as of the last entry that this member has applied.
    pub(super) fn applied_configuration(&self) -> &Configuration {
        let log = self.node.log();
        log.configuration_at(log.last_applied())
    }

    /// Whether this member has applied its own removal, and has not been added again since.
    pub(super) fn is_removed(&self, cluster: &ClusterState) -> bool {
        let id = self.identity.member_id;
        cluster.is_removed(id) && !self.applied_configuration().is_member(id)
    }
}
