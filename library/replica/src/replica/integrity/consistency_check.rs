//! Checks that all members have the same state. Members that apply the same entries diverge only
//! through a bug, faulty memory or a wrong restore, but their clients would then read different
//! data.
//!
//! At certain indexes each member records the hash of its state, and reports it to the leader. Once
//! a quorum agrees on a hash, the leader appends an entry that names any member with another hash,
//! and that member stops. Lost reports do no harm: a state that has diverged still differs at the
//! next comparison.
//!
//! The states are also compared at the first entry of each interval of cluster time. In a quiet
//! cluster the leader appends such entries, until all voters have agreed after the last command.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, NodeId, Quorum, RoleKind, Time};

use crate::apply::Outcome;
use crate::membership::cluster_state::{ClusterCommand, ClusterState, Inheritance};
use crate::message::PeerMessage;
use crate::replica::shared::Shared;

/// The maximum number of log indexes for which the members' state hashes are kept. Old indexes are
/// needed because the reports of a lagging follower arrive late.
const MAX_POINTS: usize = 64;

/// The state hashes that members have reported, by applied index and by member.
#[derive(Clone, Default, Debug)]
pub(super) struct ConsistencyCheck {
    points: BTreeMap<u64, BTreeMap<NodeId, u64>>,
    /// Each peer's hashes for indexes that this member has not applied yet. With early
    /// commit, a follower usually applies an entry before the leader does.
    ahead: BTreeMap<NodeId, BTreeMap<u64, u64>>,
    /// The index of the last applied command.
    changed_at: u64,
    /// The last index at which all voters have agreed, or there was nothing to compare.
    agreed_at: Option<u64>,
}

/// The result of comparing the members' state hashes at one index.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    /// Too few hashes are known to draw a conclusion.
    Nothing,
    /// All voters have reported, and all members' hashes are equal.
    Unanimous,
    /// A quorum agrees on a hash, and the listed members have reported a different hash.
    Diverged(Vec<NodeId>),
    /// All voters have reported, and no quorum agrees on a hash.
    Disagreement,
}

impl ConsistencyCheck {
    /// Records this member's own state hash at `index`, and evicts the oldest index if too many are
    /// kept.
    fn note(&mut self, own_id: NodeId, index: u64, hash: u64) {
        let mut hashes = BTreeMap::from([(own_id, hash)]);
        self.ahead.retain(|&id, reports| {
            hashes.extend(reports.get(&index).map(|&hash| (id, hash)));
            reports.retain(|&at, _| at > index);
            !reports.is_empty()
        });
        self.points.insert(index, hashes);
        if self.points.len() > MAX_POINTS {
            self.points.pop_first();
        }
    }

    /// Records a peer's state hash at `index`. The hash counts once this member has its own hash
    /// for that index.
    fn hear(&mut self, from: NodeId, index: u64, hash: u64) {
        if let Some(hashes) = self.points.get_mut(&index) {
            hashes.insert(from, hash);
        } else {
            let reports = self.ahead.entry(from).or_default();
            if reports.len() < MAX_POINTS {
                reports.insert(index, hash);
            }
        }
    }

    fn verdict_of(&self, index: u64, configuration: &Configuration) -> Verdict {
        let Some(hashes) = self.points.get(&index) else { return Verdict::Nothing };
        let agrees = |hash: u64| {
            quorum_value(configuration, Quorum::Commit, |id| hashes.get(&id) == Some(&hash))
        };
        let is_complete = configuration
            .members()
            .all(|id| !configuration.is_voter(id) || hashes.contains_key(&id));
        if let Some(agreed) = hashes.values().copied().find(|&hash| agrees(hash)) {
            let others = hashes.iter().filter(|&(_, &hash)| hash != agreed).map(|(&id, _)| id);
            let diverged: Vec<NodeId> = others.filter(|&id| configuration.is_member(id)).collect();
            if !diverged.is_empty() {
                return Verdict::Diverged(diverged);
            }
            return if is_complete { Verdict::Unanimous } else { Verdict::Nothing };
        }
        if is_complete { Verdict::Disagreement } else { Verdict::Nothing }
    }

    /// Records an applied entry.
    pub(super) fn on_applied(&mut self, outcome: &Outcome) {
        if outcome.proposal.is_some() {
            self.changed_at = outcome.id.index.0;
        }
        if outcome.begins_interval && outcome.state_hash.is_none() {
            self.agreed_at = Some(outcome.id.index.0);
        }
    }

    /// Records that a peer has started again, possibly with another state.
    pub(super) fn on_restarted(&mut self) {
        self.agreed_at = None;
    }

    /// The time at which this leader must append an entry, so that the states are compared.
    pub(super) fn next_entry_at(&self, shared: &Shared, interval_us: Option<u64>) -> Time {
        let is_needed = self.agreed_at < Some(self.changed_at) && shared.node.is_clock_running();
        let Some(interval_us) = interval_us.filter(|_| is_needed) else { return Time::NEVER };
        let next_us = (shared.node.log().last_time().0 / interval_us + 1) * interval_us;
        shared.now.after(next_us.saturating_sub(shared.cluster_time().0))
    }

    /// Records this member's state hash after the entry at `index`, and reports it to the leader.
    pub(super) fn note_state(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        index: u64,
        hash: u64,
    ) {
        let own_id = shared.node.id();
        self.note(own_id, index, hash);
        match shared.node.leader_id() {
            Some(to) if to != own_id => shared.send(to, PeerMessage::StateHash { index, hash }),
            _ => self.compare(shared, cluster, index),
        }
    }

    /// Handles a peer's report of its state hash.
    pub(super) fn on_state_hash(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        from: NodeId,
        index: u64,
        hash: u64,
    ) {
        if shared.node.knows(from) {
            self.hear(from, index, hash);
            self.compare(shared, cluster, index);
        }
    }

    /// As the leader, compares the members' state hashes at `index`. Proposes an entry that records
    /// the result if they differ, or if they confirm the state chosen in a migration from etcd.
    fn compare(&mut self, shared: &mut Shared, cluster: &ClusterState, index: u64) {
        if shared.node.role() != RoleKind::Leader {
            return;
        }
        // While an inherited state is unconfirmed, the quorum may consist of copies of one wrong
        // state, so it cannot overrule a member.
        let is_unconfirmed = matches!(cluster.inheritance, Inheritance::Unconfirmed { .. });
        // If a proposal is lost, the states are compared again soon.
        match self.verdict_of(index, shared.node.configuration()) {
            Verdict::Unanimous if is_unconfirmed => {
                shared.propose_for_cluster(ClusterCommand::Confirm);
            }
            Verdict::Unanimous => self.agreed_at = self.agreed_at.max(Some(index)),
            Verdict::Nothing => {}
            Verdict::Diverged(members) if !is_unconfirmed => {
                for id in members {
                    if !cluster.has_diverged(id) {
                        shared.propose_for_cluster(ClusterCommand::Diverged(id));
                    }
                }
            }
            Verdict::Diverged(_) | Verdict::Disagreement => {
                shared.propose_for_cluster(ClusterCommand::Disagreement);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::Learner;

    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not 0")
    }

    /// Returns the verdict on the given pairs of member and hash, in a cluster with the voters 1 to
    /// 3 and the learner 4.
    fn verdict_of(hashes: &[(u64, u64)]) -> Verdict {
        let mut configuration = Configuration::from_voters([1, 2, 3].map(id));
        configuration.learners.insert(id(4), Learner::Waits);
        let mut comparison = ConsistencyCheck::default();
        comparison.note(id(hashes[0].0), 8, hashes[0].1);
        for &(member, hash) in &hashes[1..] {
            comparison.hear(id(member), 8, hash);
        }
        comparison.verdict_of(8, &configuration)
    }

    #[test]
    fn a_member_that_a_quorum_contradicts_has_diverged() {
        assert_eq!(verdict_of(&[(1, 5), (2, 6)]), Verdict::Nothing, "it may be either");
        assert_eq!(verdict_of(&[(1, 5), (2, 5)]), Verdict::Nothing);
        assert_eq!(verdict_of(&[(1, 5), (2, 5), (3, 5)]), Verdict::Unanimous);
        assert_eq!(verdict_of(&[(1, 5), (2, 6), (3, 5)]), Verdict::Diverged(vec![id(2)]));
        assert_eq!(
            verdict_of(&[(1, 6), (2, 5), (3, 5)]),
            Verdict::Diverged(vec![id(1)]),
            "even the leader"
        );
        assert_eq!(
            verdict_of(&[(1, 5), (2, 5), (4, 6)]),
            Verdict::Diverged(vec![id(4)]),
            "or a learner"
        );
        assert_eq!(
            verdict_of(&[(1, 5), (2, 5), (9, 6)]),
            Verdict::Nothing,
            "it is no member any more"
        );
    }

    #[test]
    fn if_all_voters_differ_no_state_has_a_quorum() {
        assert_eq!(verdict_of(&[(1, 5), (2, 6), (4, 5)]), Verdict::Nothing, "the third is missing");
        assert_eq!(verdict_of(&[(1, 5), (2, 6), (3, 7)]), Verdict::Disagreement);
    }

    #[test]
    fn hashes_that_arrive_before_the_leaders_own_are_compared() {
        let configuration = Configuration::from_voters([1, 2, 3].map(id));
        let mut comparison = ConsistencyCheck::default();
        for index in [8, 16] {
            comparison.hear(id(2), index, 5);
            comparison.hear(id(3), index, 6);
        }
        for index in [8, 16] {
            comparison.note(id(1), index, 5);
            assert_eq!(
                comparison.verdict_of(index, &configuration),
                Verdict::Diverged(vec![id(3)])
            );
        }
        assert!(comparison.ahead.is_empty());
    }

    #[test]
    fn only_recent_hashes_are_kept() {
        let mut comparison = ConsistencyCheck::default();
        (0..1_000).for_each(|index| comparison.note(id(1), index, index));
        comparison.hear(id(2), 5, 5);
        assert_eq!(comparison.points.len(), MAX_POINTS);
        assert!(comparison.points.values().all(|hashes| hashes.len() == 1));
    }
}
