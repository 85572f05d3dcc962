//! Which machines have to be healed so that the cluster can make progress.

use tenure_raft::{Configuration, Learner, NodeId, Quorum, RoleKind};
use tenure_testkit::CERTAIN_PPM;

use super::World;
use super::process::Process;
use crate::quorum::{can_decide, is_quorum};

impl World {
    /// The fewest machines that form a quorum in every configuration that could still come into
    /// force: the committed one, and those in the logs of members that lead, or have all committed
    /// entries. (Others cannot be elected before they have them.)
    pub(super) fn healed_majority(&mut self) -> Vec<usize> {
        let mut in_question = vec![self.observers.history.configuration().clone()];
        for member in &self.members {
            let knows_members = !member.in_force().voters.is_empty();
            // A change that a leader has just begun may be in flight, whatever is on its own disk.
            let leads = |it: &Process| it.replica.node().role() == RoleKind::Leader;
            let may_spread = self.observers.history.holds_committed(member.id)
                || member.process.as_deref().is_some_and(leads);
            if !member.is_lost && knows_members && may_spread {
                in_question.push(member.in_force().clone());
            }
        }
        let decides = |in_question: &[Configuration], machines: &[usize], world: &World| {
            let healed = |id: NodeId| machines.iter().any(|&member| world.members[member].id == id);
            // A learner that is about to become a voter will become one under any leader.
            let is_there =
                |id: NodeId| healed(id) || world.members.iter().all(|it| it.is_lost || it.id != id);
            in_question.iter().all(|configuration| {
                can_decide(configuration, healed)
                    && configuration
                        .learners
                        .iter()
                        .all(|(&id, learner)| *learner == Learner::Waits || is_there(id))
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
            // there. So must the member with the only intact copy of a value.
            return machines;
        }
        for without in self.who_goes_first(&machines) {
            let smaller: Vec<usize> =
                machines.iter().copied().filter(|&member| member != without).collect();
            if decides(&in_question, &smaller, self) && self.can_elect(&smaller) {
                machines = smaller;
            }
        }
        machines
    }

    /// Whether one of these would get the votes that it needs. A member with entries that were
    /// never committed, even with a membership change, may need the vote of a learner with later
    /// entries.
    ///
    /// A leader that is not healed may still reach any of the others, and they follow it.
    fn can_elect(&self, machines: &[usize]) -> bool {
        let leader = self.leader().filter(|leader| !machines.contains(leader));
        let subsets = leader.map_or(1, |_| 1 << machines.len());
        (0..subsets).all(|hears: u32| {
            let follows = |(at, &member): (usize, &usize)| {
                let whose = leader.filter(|_| hears >> at & 1 == 1).unwrap_or(member);
                (self.members[member].id, whose)
            };
            self.can_elect_with(&machines.iter().enumerate().map(follows).collect::<Vec<_>>())
        })
    }

    /// Whether one of these gets enough votes, if each has the log of the member next to it.
    fn can_elect_with(&self, machines: &[(NodeId, usize)]) -> bool {
        let last_of = |member: usize| {
            let it = &self.members[member];
            let running = it.process.as_ref().map(|process| process.replica.node().log().last());
            let last = running.unwrap_or_else(|| self.observers.history.disks.of(it.id).last());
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

    /// Machines in the order in which they are left out if possible: random, but mostly with the
    /// leader first, so that the others have to continue without it.
    fn who_goes_first(&mut self, machines: &[usize]) -> Vec<usize> {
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
