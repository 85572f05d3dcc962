//! Chooses the machines that have to be healed so that the cluster can make progress.

use tenure_raft::{Configuration, Learner, NodeId, Quorum, RoleKind};
use tenure_random::CERTAIN_PPM;

use super::process::Process;
use super::{Cluster, Workload};
use crate::quorum::{can_decide, is_quorum};

impl<W: Workload> Cluster<W> {
    /// Chooses a minimal set of machines that form a quorum in every configuration that could still
    /// come into force.
    ///
    /// Those are the committed configuration, and the configurations used by leaders and by members
    /// that have all committed entries. Other members cannot be elected before they have caught up.
    pub(super) fn healed_majority(&mut self) -> Vec<usize> {
        let mut in_question = vec![self.history.configuration().clone()];
        for member in &self.members {
            let knows_members = !member.in_force().voters.is_empty();
            // A change that a leader has just begun may be in flight, whatever is on its own disk.
            let leads = |it: &Process<_>| it.replica.node().role() == RoleKind::Leader;
            let may_spread = self.history.holds_committed(member.id)
                || member.process.as_deref().is_some_and(leads);
            if !member.is_lost && knows_members && may_spread {
                in_question.push(member.in_force().clone());
            }
        }
        let decides = |in_question: &[Configuration], machines: &[usize], cluster: &Self| {
            let healed =
                |id: NodeId| machines.iter().any(|&member| cluster.members[member].id == id);
            // Any leader promotes a joining learner, so such a learner must be healed too, unless
            // it is lost.
            let is_there = |id: NodeId| {
                healed(id) || cluster.members.iter().all(|it| it.is_lost || it.id != id)
            };
            in_question.iter().all(|configuration| {
                can_decide(configuration, healed)
                    && configuration.learners.iter().all(|(&id, learner)| {
                        !matches!(learner, Learner::Joins { .. }) || is_there(id)
                    })
            })
        };
        let mut machines: Vec<usize> =
            (0..self.members.len()).filter(|&member| !self.members[member].is_lost).collect();
        assert!(decides(&in_question, &machines, self), "operators leave a quorum alive");
        // A change that a leader had begun when it crashed may be in flight too. (But the change
        // may be long forgotten, and machines that it needed lost.)
        for member in self.members.iter().filter(|it| it.process.is_none() && it.has_led) {
            let last = [member.last_in_force.clone()];
            if decides(&last, &machines, self) {
                in_question.extend(last);
            }
        }
        if self.operators.open_changes > 0 || self.plan.faults.bad_sectors_ppm > 0 {
            // A requested change may still be made, and the members that it needs must then be
            // running. So must the member with the only intact copy of a value.
            return machines;
        }
        for without in self.exclusion_order(&machines) {
            let smaller: Vec<usize> =
                machines.iter().copied().filter(|&member| member != without).collect();
            // A founder with an empty log votes only after a handshake with all other founders, so
            // its vote does not count here.
            let mut voting = smaller.clone();
            voting.retain(|&member| !self.has_empty_log(self.members[member].id));
            if decides(&in_question, &voting, self) && self.can_elect(&voting) {
                machines = smaller;
            }
        }
        machines
    }

    /// Whether one of `machines` could win an election with only their votes. Forming a quorum is
    /// not enough: a candidate with uncommitted entries, which may include a membership change, may
    /// need the vote of a learner whose log is more up to date.
    ///
    /// A leader outside `machines` may still replicate its log to any subset of them, so the result
    /// must hold for every subset.
    fn can_elect(&self, machines: &[usize]) -> bool {
        let leader = self.leader().filter(|leader| !machines.contains(leader));
        let subsets = leader.map_or(1, |_| 1 << machines.len());
        (0..subsets).all(|hears: u32| {
            let follows = |(at, &member): (usize, &usize)| {
                let whose = match leader {
                    Some(leader) if hears >> at & 1 == 1 => leader,
                    Some(_) | None => member,
                };
                (self.members[member].id, whose)
            };
            self.can_elect_with(&machines.iter().enumerate().map(follows).collect::<Vec<_>>())
        })
    }

    /// Whether one of `machines` could win an election with only their votes. Each pair is a member
    /// id, and the machine whose log and configuration that member is assumed to have.
    fn can_elect_with(&self, machines: &[(NodeId, usize)]) -> bool {
        let last_of = |member: usize| {
            let it = &self.members[member];
            let running = it.process.as_ref().map(|process| process.replica.node().log().last());
            let last = running.unwrap_or_else(|| self.history.disks.log_of(it.id).last());
            (last.term, last.index)
        };
        machines.iter().any(|&(candidate, log)| {
            let configuration = self.members[log].in_force();
            let votes = |voter: NodeId| {
                machines.iter().any(|&(it, its)| it == voter && last_of(its) <= last_of(log))
            };
            configuration.is_voter(candidate) && is_quorum(configuration, Quorum::Election, votes)
        })
    }

    /// Shuffles `machines` for `healed_majority`, which tries in this order to drop machines until
    /// a minimal quorum is left. The leader usually comes first, so that the others have to
    /// continue without it.
    fn exclusion_order(&mut self, machines: &[usize]) -> Vec<usize> {
        let leader = self.leader();
        let random = &mut self.nemesis.random;
        let mut order = Vec::new();
        let mut rest = machines.to_vec();
        while !rest.is_empty() {
            order.push(rest.swap_remove(random.below(rest.len() as u64) as usize));
        }
        if random.chance(CERTAIN_PPM / 3 * 2) {
            order.sort_by_key(|&member| Some(member) != leader);
        }
        order
    }
}
