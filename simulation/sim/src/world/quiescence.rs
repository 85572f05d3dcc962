//! The checks of a cluster after the faults have ended: whether the members serve test writes and
//! reads, whether they have equal states, and whether anything is still pending.

use tenure_kv::{KvReplica, Replica};
use tenure_raft::{NodeId, Status};
use tenure_replica::{MemberChange, MemberInfo, Options, ReplicaStatus};
use tenure_sim_cluster::{Member, peer_urls};

use crate::observation::{Activity, Goal};
use crate::workload::{Purpose, Waiting};
use crate::world::{KvWorkload, World, report};

/// The port of the new peer URL that one follower is given at the end of a run, to test a
/// membership change during a transfer of leadership.
const LAST_ADDRESS: u64 = 9;

/// A measure of the progress of `machines`, which grows as long as entries are appended or
/// committed, or snapshot chunks are stored.
pub(crate) fn reached(world: &World, machines: &[usize]) -> u64 {
    let running = machines.iter().filter_map(|&member| world.members[member].process.as_ref());
    let logs: u64 = running.map(|process| process.replica.node().log().last_index().0).sum();
    world.history.committed.last_index().0 + logs + world.chunks_stored()
}

/// The time to encode and write the largest checkpoint of any running member, in microseconds.
pub(crate) fn checkpoint_us(world: &World) -> u64 {
    let running = world.members.iter().filter_map(|member| member.process.as_ref());
    let sizes = running.map(|process| process.replica.store().checkpoint_bytes());
    world.workload.plan.cluster.disks.checkpoint_us(sizes.max().unwrap_or(0))
}

/// The time for which an append of the maximum size occupies a link, in microseconds.
pub(crate) fn long_message_us(world: &World) -> u64 {
    world.workload.plan.cluster.replica.raft.max_append_bytes as u64 * 1_000_000
        / world.workload.plan.cluster.network.bandwidth_bytes_per_s
}

/// Whether any of the clients numbered `probes`, each of which tests one member, has completed
/// its write and its read.
pub(crate) fn has_responded_to_any(world: &World, probes: &[usize]) -> bool {
    probes.iter().any(|&probe| world.workload.clients.each[probe].purpose == Purpose::Completed)
}

/// Whether all clients numbered `probes`, each of which tests one member, have completed their
/// write and their read. Clients of removed members are ignored, since a late request may still
/// remove a member.
pub(crate) fn has_responded_to_all(world: &World, probes: &[usize]) -> bool {
    let members = world.committed_members();
    probes
        .iter()
        .map(|&probe| &world.workload.clients.each[probe])
        .all(|probe| probe.purpose == Purpose::Completed || !members.contains(&probe.member))
}

/// Whether all members have applied all committed entries and have no pending work, and no
/// client waits for a response.
pub(crate) fn is_at_rest(world: &World) -> bool {
    let last = world.history.committed.last_index().0;
    let options = &world.workload.plan.cluster.replica;
    let quota_bytes = options.quota_bytes;
    world.workload.clients.are_idle(&world.committed_members())
        && world.is_settled()
        && world.committed_members().iter().all(|&member| {
            world.members[member].process.as_ref().is_some_and(|process| {
                let status = process.replica.status();
                let is_within_quota = quota_bytes.is_some_and(|quota| status.state_bytes <= quota);
                process.replica.store().applied_index() == last
                        && status.raft.last.index.0 == last
                        && is_known(&process.replica)
                        && status.pending_writes == 0
                        && status.pending_reads == 0
                        && !process.is_busy()
                        && !process.replica.needs_upkeep()
                        && has_recent_checkpoint(&process.replica, options)
                        && process.replica.value_status().damaged == 0
                        // The member may not have noticed yet that its disk has free space again.
                        && !process.replica.is_low_on_space()
                        // Nor may it have noticed that its state is within the quota again.
                        && !(status.refuses_puts && is_within_quota)
            })
        })
}

/// Whether checkpoints keep up with the member's log. A checkpoint may be postponed while a
/// follower receives the previous one. One that failed for lack of space is retried after a
/// backoff, so the run has to wait for it.
fn has_recent_checkpoint(replica: &Replica, options: &Options) -> bool {
    let max_entries = options.checkpoint_entries.saturating_mul(options.max_checkpoint_delay);
    let log = replica.node().log();
    log.last_applied().0 - log.snapshot().last_included.index.0 <= max_entries
}

/// The machine of the leader, if all members agree on it.
pub(crate) fn agreed_leader(world: &World) -> Option<usize> {
    let leader = world.leader()?;
    let follows = |&member: &usize| {
        let process = world.members[member].process.as_ref();
        process.is_some_and(|it| it.replica.node().leader_id() == Some(world.members[leader].id))
    };
    world.committed_members().iter().all(follows).then_some(leader)
}

/// Starts a transfer of leadership, and at the same moment requests that a follower change its
/// own peer URL. Returns the follower's id, or `None` if there is no agreed leader or no
/// follower.
pub(crate) fn move_follower(world: &mut World) -> Option<NodeId> {
    let leader = agreed_leader(world)?;
    let may_move = |&member: &usize| {
        let process = world.members[member].process.as_ref();
        member != leader && process.is_some_and(|process| !process.replica.is_removed())
    };
    let follower = world.committed_members().into_iter().find(may_move)?;
    let id = world.members[follower].id;
    world.hand_over(leader, None);
    let change = MemberChange::Update { id, peer_urls: peer_urls(id, LAST_ADDRESS) };
    world.ask(follower, &change, false);
    Some(id)
}

/// Whether the member `id` has, in the committed configuration, the new peer URL that
/// [`move_follower`] requested.
pub(crate) fn has_moved(world: &World, id: NodeId) -> bool {
    MemberInfo::from_configuration(world.history.configuration(), id).peer_urls
        == peer_urls(id, LAST_ADDRESS)
}

/// Emits the observation that `goal` was reached in time.
pub(crate) fn show_reached(world: &mut World, goal: Goal) {
    report(world, Activity::Reached { goal });
}

/// Emits the observation that `goal` cannot be tested, for `reason`.
pub(crate) fn show_untested(world: &mut World, goal: Goal, reason: &'static str) {
    report(world, Activity::Untested { goal, reason });
}

/// Emits the observation that `goal` was not reached in time.
pub(crate) fn show_stuck(world: &mut World, goal: Goal, idle_us: u64) {
    let state = describe(world);
    report(world, Activity::Stuck { goal, idle_us, state: &state });
}

/// Emits the final observation of a run: all members have applied all committed entries, and
/// nothing is pending.
pub(crate) fn show_at_rest(world: &mut World) {
    let committed = world.committed_members();
    let members: Vec<_> =
        committed.iter().filter_map(|&at| world.members[at].view(world.now_us)).collect();
    world.workload.observers.report(
        world.now_us,
        &world.history,
        Activity::AtRest { members: &members },
    );
}

/// Describes the state of all members, for diagnosing a lack of progress.
fn describe(world: &World) -> String {
    let mut parts = vec![format!("{} is committed", world.history.committed.last_index())];
    parts.extend(world.members.iter().map(describe_member));
    let waiting =
        world.workload.clients.each.iter().filter(|client| client.waiting != Waiting::Idle).count();
    parts.push(format!("{waiting} clients wait"));
    parts.join("; ")
}

fn describe_member(member: &Member<KvWorkload>) -> String {
    let id = member.id;
    let Some(process) = &member.process else { return format!("{id} is down") };
    if member.is_paused() {
        return format!("{id} is paused");
    }
    let ReplicaStatus { raft, pending_writes, pending_reads, .. } = process.replica.status();
    let Status { role, hard_state, last, commit_index, last_applied, .. } = raft;
    format!(
        "{id} is {role} in {hard_state}, last {last}, commit {commit_index}, \
         applied {last_applied}, checkpoint {}, \
         {pending_writes} writes and {pending_reads} reads wait, {} values are damaged",
        process.replica.node().log().snapshot().last_included,
        process.replica.value_status().damaged
    )
}

/// Whether the member's applied configuration has the member's name, which each member proposes at
/// its start. Always true for a removed member, even if an operator has added it again through the
/// Raft core.
fn is_known(replica: &Replica) -> bool {
    let id = replica.node().id();
    let known = MemberInfo::from_configuration(replica.applied_configuration(), id);
    replica.is_removed() || known.name == id.to_string()
}
