//! The life cycle of machines: they are started for new members, wiped after their members are
//! removed, and lost with their disks.
//!
//! Operators destroy nothing that the cluster relies on: a machine is wiped only if its member is
//! not in the committed configuration, and a disk is lost only while the other members are a quorum
//! in every configuration that might be in force. The members have to tolerate everything else,
//! including forced changes that add machines which are down.

use tenure_raft::NodeId;
use tenure_random::CERTAIN_PPM;

use crate::cluster::event::Event;
use crate::cluster::{Cluster, Workload};
use crate::observation::{Fault, Observation};
use crate::quorum::can_decide;

impl<W: Workload> Cluster<W> {
    /// Schedules the start of each spare machine whose member id satisfies `is_new`.
    pub(crate) fn start_newcomers(&mut self, is_new: impl Fn(NodeId) -> bool) {
        for member in 0..self.members.len() {
            let it = &self.members[member];
            if is_new(it.id) && !self.operators.restartable.contains(&member) {
                self.operators.restartable.push(member);
                let generation = it.generation;
                let in_us = self.nemesis.down_us();
                self.add_in(in_us, Event::Start { member, generation });
            }
        }
    }

    /// Wipes, at random, some of the machines whose members have been removed, so that new members
    /// can use them. Until then a removed member continues to run, whether or not it knows of its
    /// removal.
    pub(crate) fn recycle(&mut self) {
        for member in 0..self.members.len() {
            let id = self.members[member].id;
            let has_been_member =
                self.operators.restartable.contains(&member) || self.members[member].is_lost;
            // A member that an operator has asked to add may still be added at any time.
            let may_come =
                self.operators.asked_to_come.contains(&id) && !self.history.was_member(id);
            // A proposal that names this member may still be in flight until another change is
            // committed, even if all members that knew of it have restarted.
            let changes = self.history.configurations.len();
            let is_wanted = may_come
                || self.operators.proposed.contains(&(id, changes))
                || self.history.configuration().is_member(id)
                || self
                    .members
                    .iter()
                    .any(|other| other.id != id && other.in_force().is_member(id));
            if has_been_member && !is_wanted && self.nemesis.random.chance(CERTAIN_PPM / 2) {
                self.operators.restartable.retain(|&other| other != member);
                let crash = self.nemesis.any_crash();
                self.crash(member, crash);
                self.members[member].become_spare();
                let next = self.members[member].id;
                emit!(self, Observation::Recycled { member: id, next });
            }
        }
    }

    /// Whether the cluster can tolerate the permanent loss of `member` now. At most one member of
    /// the configuration is lost at a time.
    ///
    /// The lost member's acknowledgements still count for the checkers: it never votes again, so
    /// every later quorum consists of other members.
    pub(crate) fn can_be_lost(&self, member: usize) -> bool {
        let committed = self.history.configuration();
        let id = self.members[member].id;
        let is_lost = |id: NodeId| self.members.iter().any(|other| other.is_lost && other.id == id);
        let mut members = self.members.iter().filter(|other| committed.is_member(other.id));
        let is_settled = !committed.is_joint()
            && !committed.members().any(is_lost)
            && members.all(|other| other.in_force() == committed);
        // A pending change may need this member, and may be made before the loss is noticed.
        let is_asked = self.operators.open_changes > 0;
        // A learner can become a voter a moment later, before its loss is noticed.
        let is_learner = committed.learners.contains_key(&id);
        // A founder with an empty log votes only after a handshake with all other founders.
        let may_be_awaited = committed.voters.iter().any(|(voter, _)| self.has_empty_log(voter));
        is_settled
            && !may_be_awaited
            && !is_asked
            && !is_learner
            && self.operators.restartable.contains(&member)
            && can_decide(committed, |other| other != id)
    }

    /// Whether the member `id` has stored no entry yet.
    pub(crate) fn has_empty_log(&self, id: NodeId) -> bool {
        self.history.disks.log_of(id).last().index.0 == 0
    }

    /// Permanently takes down a random member together with its disk, if the cluster can tolerate
    /// the loss.
    pub(crate) fn lose_disk(&mut self, leader: Option<usize>) {
        let member = self.nemesis.victim(leader);
        if !self.can_be_lost(member) {
            return;
        }
        let id = self.members[member].id;
        self.operators.restartable.retain(|&other| other != member);
        let crash = self.nemesis.any_crash();
        self.crash(member, crash);
        self.members[member].is_lost = true;
        emit!(self, Observation::Fault { member: id, fault: Fault::Gone });
    }

    /// Requests a transfer of leadership from `leader`, to a random machine or to a member of the
    /// leader's choice.
    pub(crate) fn transfer(&mut self, leader: Option<usize>) {
        let Some(member) = leader else { return };
        let target = self.nemesis.victim(None);
        let target = self.nemesis.random.chance(700_000).then(|| self.members[target].id);
        self.hand_over(member, target);
    }

    /// Requests that `member` transfer leadership to `target` or, if `target` is `None`, to a
    /// member of its choice.
    pub fn hand_over(&mut self, member: usize, target: Option<NodeId>) {
        let it = &mut self.members[member];
        if it.held.is_some() {
            return;
        }
        let Some(process) = &mut it.process else { return };
        if process.is_transferring && !self.workload.allows_overlapping_transfers() {
            return;
        }
        // The request is refused if it comes too late, and then there is nothing to observe.
        let _ = process.replica.transfer_leadership(it.clock.time_at(self.now_us), target);
        self.wake(member);
    }
}
