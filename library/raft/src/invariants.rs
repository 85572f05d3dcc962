//! Invariants that must hold after every input, and across consecutive inputs. The tests and the
//! simulator check them.
//!
//! The log's indexes are ordered as follows: `first ≤ snapshot + 1`,
//! `snapshot ≤ applied ≤ applying ≤ commit ≤ last`, `applying ≤ persisted ≤ last`.
//! `commit ≤ persisted` is *not* required: a quorum can commit an entry before this server's disk
//! has finished writing it.

use crate::early_commit::follower::MAX_EARLY_READS;
use crate::persistence::outbox::MAX_AFTER_DISK;
use crate::replication::progress::{Progress, ProgressState};
use crate::role::Role;
use crate::{ClusterTime, EntryId, HardState, Index, Node, NodeId};

/// A copy of a node's term, vote, log indexes and similar state, taken before an input so that
/// [`check_step`] can verify how the input changed them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    hard_state: HardState,
    commit: EntryId,
    last_applied: Index,
    leads: bool,
    last: EntryId,
    uncommitted_bytes: usize,
    cluster_time: ClusterTime,
}

/// Captures the node's term, vote, log indexes and similar state before an input, for
/// [`check_step`] to compare afterwards.
pub fn summary(node: &Node) -> Summary {
    Summary {
        hard_state: node.outbox.hard_state(),
        commit: node.log.id_at(node.log.commit_index),
        last_applied: node.log.last_applied,
        leads: matches!(node.role, Role::Leader(_)),
        last: node.log.last(),
        uncommitted_bytes: uncommitted_bytes(node),
        cluster_time: node.cluster_time(),
    }
}

fn uncommitted_bytes(node: &Node) -> usize {
    match &node.role {
        Role::Leader(leader) => leader.uncommitted_bytes,
        Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => 0,
    }
}

/// The followers for which a [`crate::Effect::LoadEntries`] or [`crate::Effect::LoadSnapshotChunk`]
/// is outstanding. Empty unless the node is the leader.
pub fn loading_for(node: &Node) -> impl Iterator<Item = NodeId> + '_ {
    let progress = match &node.role {
        Role::Leader(leader) => Some(&leader.progress),
        Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
    };
    let all = progress.into_iter().flatten();
    all.filter(|(_, progress)| progress.loading.is_some()).map(|(&id, _)| id)
}

/// Panics if the node's state violates an invariant.
pub fn check(node: &Node) {
    let log = &node.log;
    let snapshot = log.snapshot().last_included.index;
    assert!(log.first_index() <= snapshot.next(), "the log reaches back to the snapshot");
    assert!(snapshot <= log.last_applied, "a snapshot holds applied entries only");
    assert!(log.last_applied <= log.applying_index, "applied entries were given out");
    assert!(log.applying_index <= log.commit_index, "only committed entries are applied");
    assert!(log.applying_index <= log.persisted_index, "only durable entries are applied");
    assert!(log.commit_index <= log.last_index(), "only existing entries are committed");
    assert!(log.persisted_index <= log.last_index(), "only existing entries are durable");
    assert!(log.last().term <= node.current_term(), "no entry is of a later term than the server");
    assert!(
        node.outbox.durable_term() <= node.current_term(),
        "what is durable is not ahead of what is in force"
    );
    check_bounds(node);
    if let Role::Leader(leader) = &node.role {
        assert!(
            node.cluster_time() >= log.last_time(),
            "the cluster's clock is not behind the log"
        );
        for id in node.configuration().members().filter(|&id| id != node.id) {
            assert!(leader.progress.contains_key(&id), "a leader replicates to every member");
        }
        assert_eq!(node.outbox.hard_state().voted_for, Some(node.id), "a leader voted for itself");
        let expected = log.bytes_between(log.commit_index.next(), log.last_index());
        assert_eq!(leader.uncommitted_bytes, expected, "uncommitted bytes are counted exactly");
        for progress in leader.progress.values() {
            assert!(progress.match_index < progress.next_index, "match is behind next");
            assert!(
                progress.match_index <= log.last_index(),
                "nobody agrees with more than there is"
            );
            if let ProgressState::Snapshot(stream) = &progress.state {
                assert!(
                    stream.snapshot.last_included.index <= snapshot,
                    "only a snapshot that exists is sent"
                );
            }
        }
    }
}

/// Panics if the node could still produce effects after [`Node::poll_effect`] has returned `None`.
/// Such effects would be delayed until the next input. This check is slow, because it clones the
/// node.
pub fn check_drained(node: &Node) {
    assert!(node.is_drained(), "one drain yields all effects of the inputs before it");
}

/// Panics if a queue exceeds its limit. The limits must hold for any messages, however slow disks
/// and followers are.
fn check_bounds(node: &Node) {
    let options = &node.options;
    assert!(
        node.outbox.waiting_messages() <= MAX_AFTER_DISK,
        "messages that wait for the disk are bounded"
    );
    match &node.role {
        Role::Follower(follower) => {
            let kept = &follower.out_of_order;
            assert!(
                kept.bytes() <= options.max_out_of_order_bytes,
                "out-of-order appends are bounded"
            );
            assert_eq!(kept.bytes(), kept.sum_bytes(), "out-of-order appends are counted exactly");
            assert!(
                follower.reads.len() <= options.max_waiting_reads
                    && follower.early_commit.reads.len() <= MAX_EARLY_READS,
                "a follower's reads are bounded"
            );
        }
        Role::Leader(leader) => {
            assert!(
                leader.reads.len() <= options.max_waiting_reads,
                "a leader's reads are bounded"
            );
            let window = (options.max_inflight_messages, options.max_inflight_bytes);
            let is_within_limits =
                |progress: &Progress| progress.is_within_limits(window.0, window.1);
            assert!(leader.progress.values().all(is_within_limits), "appends keep to their window");
        }
        Role::PreCandidate(_) | Role::Candidate(_) => {}
    }
}

/// Panics if the node's change since `before` is illegal: for example, the term or the commit index
/// decreased, the vote changed within a term, or a committed entry was lost.
pub fn check_step(before: &Summary, node: &Node) {
    let old = before.hard_state;
    let new = node.outbox.hard_state();
    assert!(new.current_term >= old.current_term, "terms only grow (paper §5.1)");
    if new.current_term == old.current_term && old.voted_for.is_some() {
        assert_eq!(new.voted_for, old.voted_for, "one vote a term (paper §5.2)");
    }
    assert!(node.log.commit_index >= before.commit.index, "the commit index never decreases");
    assert!(node.log.last_applied >= before.last_applied, "the state machine never goes back");
    if before.commit.index >= node.log.start().index {
        assert!(node.log.matches(before.commit), "a committed entry stays (paper §5.4.3)");
    }
    let still_leads = before.leads && matches!(node.role, Role::Leader(_)) && old == new;
    if still_leads && before.last.index >= node.log.start().index {
        assert!(node.log.matches(before.last), "a leader never deletes its entries (paper §5.3)");
    }
    if still_leads {
        assert!(node.cluster_time() >= before.cluster_time, "a leader's clock never goes back");
        check_uncommitted_bytes(before, node);
    }
}

/// Panics if a leader's uncommitted entries exceed `Options::max_uncommitted_bytes`. They may
/// exceed it only by one command, and by the entries that the leader creates itself.
fn check_uncommitted_bytes(before: &Summary, node: &Node) {
    const OWN_BYTES: usize = 4 << 10;
    let limit = node.options.max_uncommitted_bytes.max(before.uncommitted_bytes);
    let now = uncommitted_bytes(node);
    if now > limit + OWN_BYTES {
        let first = node.log.commit_index.next();
        let last = node.log.last_index();
        let sizes =
            (first.0..=last.0).map(|index| node.log.bytes_between(Index(index), Index(index)));
        let largest = sizes.max().unwrap_or(0);
        assert!(
            now <= limit + OWN_BYTES + largest,
            "what waits to be committed is bounded: {now} of {limit}"
        );
    }
}
