//! Whether all members have the same state. Members that apply the same entries must have it; if
//! one has not, a bug, bad memory or a wrong restore is the cause, and its clients would read
//! something else.
//!
//! After certain entries each member notes the hash of its state and tells it to the leader. Once a
//! quorum agrees on one, a member with another hash is named in the log, and stops. Messages may
//! get lost: a state that differs once differs after all later entries, too.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, Index, NodeId, Quorum, RoleKind};

use super::{Halt, Replica};
use crate::job::Job;
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, Inheritance};
use crate::message::PeerMessage;

/// For how many points the hashes are kept: those of a follower that is a little behind arrive
/// later.
const MAX_POINTS: usize = 64;

/// The hashes that are known, by the index of the last entry before them and by member.
#[derive(Clone, Default, Debug)]
pub(super) struct ConsistencyCheck {
    points: BTreeMap<u64, BTreeMap<NodeId, u64>>,
}

/// What the hashes after one entry show.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    /// Too few are known.
    Nothing,
    /// All voters are known, and all known hashes are equal.
    Unanimous,
    /// A quorum agrees on another state than these members have.
    Diverged(Vec<NodeId>),
    /// All voters are known, and no quorum agrees.
    Disagreement,
}

impl ConsistencyCheck {
    /// Notes this member's own hash.
    fn note(&mut self, own_id: NodeId, index: u64, hash: u64) {
        self.points.insert(index, BTreeMap::from([(own_id, hash)]));
        if self.points.len() > MAX_POINTS {
            self.points.pop_first();
        }
    }

    /// Notes another member's hash, if this member knows its own.
    fn hear(&mut self, from: NodeId, index: u64, hash: u64) {
        if let Some(hashes) = self.points.get_mut(&index) {
            hashes.insert(from, hash);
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
}

impl<M: StateMachine> Replica<M> {
    /// The entry at `index` has been executed, and has left a state with this hash.
    pub(super) fn note_state(&mut self, index: u64, hash: u64) {
        if self.start.is_recovered(Index(index)) {
            return;
        }
        let own_id = self.node.id();
        self.comparison.note(own_id, index, hash);
        match self.node.leader_id() {
            Some(to) if to != own_id => {
                self.jobs
                    .push_back(Job::Send { to, message: PeerMessage::StateHash { index, hash } });
            }
            _ => self.compare(index),
        }
    }

    /// Another member tells the hash of its state.
    pub(super) fn on_state_hash(&mut self, from: NodeId, index: u64, hash: u64) {
        self.comparison.hear(from, index, hash);
        self.compare(index);
    }

    /// As the leader, tells all members if the states after an entry differ.
    fn compare(&mut self, index: u64) {
        if self.node.role() != RoleKind::Leader {
            return;
        }
        // The quorum may consist of copies of one inherited state.
        let is_unconfirmed =
            matches!(self.slot.cluster().inheritance, Inheritance::Unconfirmed { .. });
        // If a proposal is lost, the states are compared again soon.
        match self.comparison.verdict_of(index, self.node.configuration()) {
            Verdict::Unanimous if is_unconfirmed => {
                self.propose_for_cluster(ClusterCommand::Confirm);
            }
            Verdict::Nothing | Verdict::Unanimous => {}
            Verdict::Diverged(members) if !is_unconfirmed => {
                for id in members {
                    if !self.slot.cluster().has_diverged(id) {
                        self.propose_for_cluster(ClusterCommand::Diverged(id));
                    }
                }
            }
            Verdict::Diverged(_) | Verdict::Disagreement => {
                self.propose_for_cluster(ClusterCommand::Disagreement);
            }
        }
    }

    /// A member whose state differs from the others' must stop.
    pub(super) fn check_consistency(&mut self) {
        if self.slot.cluster().has_diverged(self.node.id()) {
            self.halt = Some(Halt::Diverged);
        } else if self.slot.cluster().disagrees {
            self.halt = Some(Halt::Disagreement);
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

    /// The verdict on what some of three voters and a learner, number 4, have.
    fn verdict_of(hashes: &[(u64, u64)]) -> Verdict {
        let mut configuration = Configuration::of_voters([1, 2, 3].map(id));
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
    fn only_recent_hashes_are_kept() {
        let mut comparison = ConsistencyCheck::default();
        (0..1_000).for_each(|index| comparison.note(id(1), index, index));
        comparison.hear(id(2), 5, 5);
        assert_eq!(comparison.points.len(), MAX_POINTS);
        assert!(comparison.points.values().all(|hashes| hashes.len() == 1));
    }
}
