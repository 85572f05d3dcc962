//! Operators that propose arbitrary configurations directly to a leader's Raft core, with any votes
//! and quorums, forced or not. The core must refuse unsafe changes.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Learner, NodeId, Quorums, Voters};
use tenure_random::{CERTAIN_PPM, Random};

use crate::cluster::{Cluster, Workload};
use crate::observation::Observation;

/// The maximum voting weight that simulated operators give to one member.
const MAX_VOTES: u64 = 3;

/// The voters and learners of a target configuration that is being drawn.
struct Draft {
    voters: Vec<(NodeId, u32)>,
    learners: BTreeMap<NodeId, Learner>,
}

impl Draft {
    /// Applies one random modification to the draft, using the members in `available`. At least one
    /// voter remains.
    fn change(&mut self, random: &mut Random, available: &[NodeId]) {
        let is_member = |id: &NodeId| {
            self.learners.contains_key(id) || self.voters.iter().any(|(voter, _)| voter == id)
        };
        let outside: Vec<NodeId> = available.iter().copied().filter(|id| !is_member(id)).collect();
        let inside: Vec<NodeId> = available.iter().copied().filter(is_member).collect();
        match random.below(8) {
            0 | 1 if !outside.is_empty() => self.add(random, &outside),
            2 if inside.len() > 1 => {
                let goes = random.pick(&inside);
                self.voters.retain(|&(id, _)| id != goes);
                self.learners.remove(&goes);
            }
            // A learner is promoted, whether or not it has caught up.
            3 if !self.learners.is_empty() => {
                let learners: Vec<NodeId> = self.learners.keys().copied().collect();
                let promoted = random.pick(&learners);
                self.learners.remove(&promoted);
                self.voters.push((promoted, 1));
            }
            // A non-member replaces a voter.
            4 if !outside.is_empty() && !self.voters.is_empty() => {
                let place = random.below(self.voters.len() as u64) as usize;
                self.voters[place].0 = random.pick(&outside);
            }
            5 => {
                for (_, votes) in &mut self.voters {
                    *votes = random.between(1, MAX_VOTES) as u32;
                }
            }
            _ => self.redraw(random, available),
        }
        if self.voters.is_empty() {
            self.voters = available.iter().map(|&id| (id, 1)).collect();
        }
    }

    fn add(&mut self, random: &mut Random, outside: &[NodeId]) {
        let votes = 1 + random.below(MAX_VOTES) as u32 / 2;
        let kinds = [Learner::Joins { votes }, Learner::Joins { votes: 1 }, Learner::Waits];
        self.learners.insert(random.pick(outside), random.pick(&kinds));
    }

    /// Replaces the draft with a random choice of voters and learners from `available`.
    fn redraw(&mut self, random: &mut Random, available: &[NodeId]) {
        self.voters.clear();
        self.learners.clear();
        for &id in available {
            match random.below(4) {
                0 => {}
                1 => drop(self.learners.insert(id, Learner::Waits)),
                _ => self.voters.push((id, 1)),
            }
        }
    }
}

impl<W: Workload> Cluster<W> {
    /// Begins a random membership change. Depending on the plan, it is requested from any member,
    /// or proposed to the leader's Raft core.
    pub(crate) fn begin_change(&mut self, leader: Option<usize>) {
        if self.plan.faults.ask_any_member {
            self.ask_for_change(None);
        } else if let Some(leader) = leader {
            self.propose_members(leader);
        }
    }

    /// Proposes a random configuration to the leader's Raft core and, if it is accepted, starts the
    /// machines of the new members.
    fn propose_members(&mut self, leader: usize) {
        if self.members[leader].held.is_some() {
            return;
        }
        let current = Configuration { old_voters: None, ..self.members[leader].in_force().clone() };
        let target = self.draw_members(&current);
        let force = self.nemesis.random.chance(CERTAIN_PPM / 4);
        let it = &mut self.members[leader];
        let now = it.clock.time_at(self.now_us);
        let Some(process) = &mut it.process else { return };
        let result = process.replica.change_membership(now, &target, force);
        let member = it.id;
        let proposed =
            Observation::MembersProposed { member, target: &target, force, result: &result };
        emit!(self, proposed);
        if result.is_ok() {
            let changes = self.history.configurations.len();
            self.operators.proposed.extend(target.members().map(|id| (id, changes)));
            self.start_newcomers(|id| target.is_member(id));
        }
        self.wake(leader);
    }

    /// Draws a target configuration to replace `current`. It never includes members that have
    /// permanently lost their disks.
    fn draw_members(&mut self, current: &Configuration) -> Configuration {
        let there = self.members.iter().filter(|member| !member.is_lost);
        let available: Vec<NodeId> = there.map(|member| member.id).collect();
        let mut draft = Draft {
            voters: current.voters.iter().filter(|(id, _)| available.contains(id)).collect(),
            learners: current
                .learners
                .clone()
                .into_iter()
                .filter(|(id, _)| available.contains(id))
                .collect(),
        };
        draft.change(&mut self.nemesis.random, &available);
        let Draft { mut voters, mut learners } = draft;
        // A member with an empty log may have lost its disk, so it votes for no candidate with
        // entries. A new member must therefore begin as a learner.
        voters.retain(|&(id, votes)| {
            let may_vote = current.is_voter(id) || !self.has_empty_log(id);
            if !may_vote {
                learners.insert(id, Learner::Joins { votes });
            }
            may_vote
        });
        if voters.is_empty() {
            voters = current.voters.iter().filter(|(id, _)| available.contains(id)).collect();
        }
        learners.retain(|id, _| voters.iter().all(|(voter, _)| voter != id));
        for (id, learner) in &mut learners {
            if !current.learners.contains_key(id)
                && self.nemesis.random.chance(self.plan.faults.read_replica_ppm)
            {
                *learner = Learner::Stays;
            }
        }
        let voters = Voters::weighted(voters);
        let quorums = self.draw_quorums(voters.total_votes());
        Configuration { voters: voters.with_quorums(quorums), learners, ..Configuration::default() }
    }

    /// Draws the quorums for voters with `all_votes` votes in total. The result is usually `None`,
    /// which means majorities, and sometimes a pair of quorums that is invalid.
    fn draw_quorums(&mut self, all_votes: u64) -> Option<Quorums> {
        let random = &mut self.nemesis.random;
        if random.below(4) > 0 {
            return None;
        }
        if random.below(4) == 0 {
            // These quorums may be invalid, and the leader must then refuse them.
            let any = |random: &mut Random| random.between(1, all_votes);
            return Some(Quorums { election_votes: any(random), commit_votes: any(random) });
        }
        let election_votes = random.between(all_votes / 2 + 1, all_votes);
        let commit_votes = random.between(all_votes - election_votes + 1, all_votes);
        Some(Quorums { election_votes, commit_votes })
    }
}
