//! The checks of a healed cluster: which probes completed, whether all members are equal, and
//! whether anything is still pending.

use tenure_kv::KvReplica;
use tenure_raft::{Learner, NodeId, Status};
use tenure_replica::{MemberChange, MemberInfo, ReplicaStatus};

use crate::observation::{Goal, Observation};
use crate::workload::{Purpose, Waiting};
use crate::world::member::{Member, peer_urls};
use crate::world::{World, views};

/// The port of the new peer URL that one follower is given at the end of a run, to test a
/// membership change during a transfer of leadership.
const LAST_ADDRESS: u64 = 9;

impl World {
    /// The machines of the members in the committed configuration, except for those that are
    /// permanently lost.
    pub(crate) fn committed_members(&self) -> Vec<usize> {
        let configuration = self.observers.history.configuration();
        let is_member = |member: &usize| {
            let it = &self.members[*member];
            !it.is_lost && configuration.is_member(it.id)
        };
        (0..self.members.len()).filter(is_member).collect()
    }

    /// Whether all members use the committed configuration, which is not joint and has no learner
    /// that awaits automatic promotion.
    pub(crate) fn is_settled(&self) -> bool {
        let configuration = self.observers.history.configuration();
        let is_lost =
            |id: NodeId| self.members.iter().any(|member| member.is_lost && member.id == id);
        // If a member is lost, there may be too few to promote a learner.
        let awaits_nobody = configuration.members().any(is_lost)
            || configuration.learners.values().all(|learner| *learner == Learner::Waits);
        !configuration.is_joint()
            && awaits_nobody
            && self
                .committed_members()
                .iter()
                .all(|&member| self.members[member].in_force() == configuration)
    }

    /// A measure of the progress of `machines`, which grows as long as entries are appended or
    /// committed, or snapshot chunks are stored.
    pub(crate) fn reached(&self, machines: &[usize]) -> u64 {
        let running = machines.iter().filter_map(|&member| self.members[member].process.as_ref());
        let logs: u64 = running.map(|process| process.replica.node().log().last_index().0).sum();
        self.observers.history.committed.last_index().0 + logs + self.chunks_stored
    }

    /// The time to encode and write the largest checkpoint of any running member, in microseconds.
    pub(crate) fn checkpoint_us(&self) -> u64 {
        let running = self.members.iter().filter_map(|member| member.process.as_ref());
        let sizes = running.map(|process| process.replica.store().checkpoint_bytes());
        self.plan.disks.checkpoint_us(sizes.max().unwrap_or(0))
    }

    /// The time for which an append of the maximum size occupies a link, in microseconds.
    pub(crate) fn long_message_us(&self) -> u64 {
        self.plan.replica.raft.max_append_bytes as u64 * 1_000_000
            / self.plan.network.bandwidth_bytes_per_s
    }

    /// Whether any of the clients numbered `probes`, each of which tests one member, has completed
    /// its write and its read.
    pub(crate) fn has_responded_to_any(&self, probes: &[usize]) -> bool {
        probes.iter().any(|&probe| self.clients.each[probe].purpose == Purpose::Answered)
    }

    /// Whether all clients numbered `probes`, each of which tests one member, have completed their
    /// write and their read. Clients of removed members are ignored, since a late request may still
    /// remove a member.
    pub(crate) fn has_responded_to_all(&self, probes: &[usize]) -> bool {
        let members = self.committed_members();
        probes
            .iter()
            .map(|&probe| &self.clients.each[probe])
            .all(|probe| probe.purpose == Purpose::Answered || !members.contains(&probe.member))
    }

    /// Whether no message between members is in flight.
    pub(crate) fn is_network_idle(&self) -> bool {
        self.network.is_idle(self.now_us)
    }

    /// Whether all members have applied all committed entries and have no pending work, and no
    /// client waits for a response.
    pub(crate) fn is_at_rest(&self) -> bool {
        let last = self.observers.history.committed.last_index().0;
        let quota_bytes = self.plan.replica.quota_bytes;
        self.clients.are_idle(&self.committed_members())
            && self.is_settled()
            && self.committed_members().iter().all(|&member| {
                self.members[member].process.as_ref().is_some_and(|process| {
                    let status = process.replica.status();
                    let is_within_quota =
                        quota_bytes.is_some_and(|quota| status.state_bytes <= quota);
                    process.replica.store().applied_index() == last
                        && status.raft.last.index.0 == last
                        && process.is_known()
                        && status.pending_writes == 0
                        && status.pending_reads == 0
                        && !process.workers.are_busy()
                        && !process.replica.needs_upkeep()
                        && process.replica.value_status().damaged == 0
                        // The member may not have noticed yet that its disk has free space again.
                        && !process.replica.is_low_on_space()
                        // Nor may it have noticed that its state is within the quota again.
                        && !(status.refuses_puts && is_within_quota)
                })
            })
    }

    /// The machine of the leader, if all members agree on it.
    pub(crate) fn agreed_leader(&self) -> Option<usize> {
        let leader = self.leader()?;
        let follows = |&member: &usize| {
            let process = self.members[member].process.as_ref();
            process.is_some_and(|it| it.replica.node().leader_id() == Some(self.members[leader].id))
        };
        self.committed_members().iter().all(follows).then_some(leader)
    }

    /// Starts a transfer of leadership, and at the same moment requests that a follower change its
    /// own peer URL. Returns the follower's id, or `None` if there is no agreed leader or no
    /// follower.
    pub(crate) fn move_follower(&mut self) -> Option<NodeId> {
        let leader = self.agreed_leader()?;
        let may_move = |&member: &usize| {
            let process = self.members[member].process.as_ref();
            member != leader && process.is_some_and(|process| !process.replica.is_removed())
        };
        let follower = self.committed_members().into_iter().find(may_move)?;
        let id = self.members[follower].id;
        self.hand_over(leader, None);
        let change = MemberChange::Update { id, peer_urls: peer_urls(id, LAST_ADDRESS) };
        self.ask(follower, &change, false);
        Some(id)
    }

    /// Whether the member `id` has, in the committed configuration, the new peer URL that
    /// [`World::move_follower`] requested.
    pub(crate) fn has_moved(&self, id: NodeId) -> bool {
        MemberInfo::from_configuration(self.observers.history.configuration(), id).peer_urls
            == peer_urls(id, LAST_ADDRESS)
    }

    /// The number of membership changes that were reported to operators as done.
    pub(crate) fn changes_made(&self) -> u64 {
        self.operators.changes_made
    }

    /// Emits the observation that `goal` was not reached in time.
    pub(crate) fn show_stuck(&mut self, goal: Goal, idle_us: u64) {
        let state = self.describe();
        self.observers.observe(self.now_us, &Observation::Stuck { goal, idle_us, state: &state });
    }

    /// Emits the final observation of a run: all members have applied all committed entries, and
    /// nothing is pending.
    pub(crate) fn show_at_rest(&mut self) {
        let committed = self.committed_members();
        let members = views(&self.members, self.now_us, &committed);
        self.observers.observe(self.now_us, &Observation::AtRest { members: &members });
    }

    /// Describes the state of all members, for diagnosing a lack of progress.
    fn describe(&self) -> String {
        let mut parts =
            vec![format!("{} is committed", self.observers.history.committed.last_index())];
        parts.extend(self.members.iter().map(describe_member));
        let waiting =
            self.clients.each.iter().filter(|client| client.waiting != Waiting::Idle).count();
        parts.push(format!("{waiting} clients wait"));
        parts.join("; ")
    }
}

fn describe_member(member: &Member) -> String {
    let id = member.id;
    let Some(process) = &member.process else { return format!("{id} is down") };
    if member.held.is_some() {
        return format!("{id} is paused");
    }
    let ReplicaStatus { raft, pending_writes, pending_reads, .. } = process.replica.status();
    let Status { role, hard_state, last, commit_index, last_applied, .. } = raft;
    format!(
        "{id} is {role} in {hard_state}, last {last}, commit {commit_index}, \
         applied {last_applied}, {pending_writes} writes and {pending_reads} reads wait, \
         {} values are damaged",
        process.replica.value_status().damaged
    )
}
