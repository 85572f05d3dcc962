//! Operators that change the membership as clients of the service do: they request one change at a
//! time from any member, and may be refused, or never learn the outcome.

use tenure_raft::{Learner, NodeId};
use tenure_random::{CERTAIN_PPM, Random};
use tenure_replica::{ChangeApplied, ChangeFailure, MemberChange, RequestId};

use crate::cluster::member::peer_urls;
use crate::cluster::{Cluster, Workload};
use crate::observation::Observation;

impl<W: Workload> Cluster<W> {
    /// Draws a membership change, and requests it from `member`, or from a random running member if
    /// `member` is `None`.
    pub(crate) fn ask_for_change(&mut self, member: Option<usize>) {
        let Some(change) = self.draw_change() else { return };
        let running: Vec<usize> = (0..self.members.len())
            .filter(|&member| {
                self.members[member].process.is_some() && self.members[member].held.is_none()
            })
            .collect();
        if running.is_empty() {
            return;
        }
        let member = member.unwrap_or_else(|| self.nemesis.random.pick(&running));
        let force = self.nemesis.random.chance(CERTAIN_PPM / 8) && self.may_be_forced(&change);
        self.ask(member, &change, force);
    }

    /// Whether an operator may force `change`, which skips the check for a reachable quorum. While
    /// a member is permanently down, only its removal may be forced, since another forced change
    /// could leave no quorum.
    fn may_be_forced(&self, change: &MemberChange) -> bool {
        let current = self.history.configuration();
        let mut lost = self.members.iter().filter(|it| it.is_lost && current.is_member(it.id));
        lost.all(|it| matches!(change, MemberChange::Remove { id } if *id == it.id))
    }

    /// Requests a membership change from `member`, and starts the machine of a member that is being
    /// added.
    pub fn ask(&mut self, member: usize, change: &MemberChange, force: bool) {
        let it = &mut self.members[member];
        let now = it.clock.time_at(self.now_us);
        let Some(process) = &mut it.process else { return };
        let request = process.replica.change_members(now, change.clone(), force, W::credentials());
        process.changes.insert(request, change.clone());
        self.operators.open_changes += 1;
        let asked = Observation::ChangeAsked { member: process.view(now), request, change, force };
        emit!(self, asked);
        if let MemberChange::Add { id, .. } = *change {
            self.operators.asked_to_come.insert(id);
            self.start_newcomers(|other| other == id);
        }
        self.wake(member);
    }

    /// Records a member's response to a request for a membership change, and emits its observation.
    pub(crate) fn on_change_completed(
        &mut self,
        member: usize,
        request: RequestId,
        change: &MemberChange,
        outcome: &Result<ChangeApplied, ChangeFailure>,
    ) {
        if !matches!(outcome, Err(ChangeFailure::Failed(_))) {
            self.operators.open_changes -= 1;
        }
        if outcome.is_ok() {
            self.operators.changes_made += 1;
        }
        let Some(view) = self.members[member].view(self.now_us) else { return };
        let completed = Observation::ChangeCompleted { member: view, request, change, outcome };
        emit!(self, completed);
    }

    fn draw_change(&mut self) -> Option<MemberChange> {
        let current = self.history.configuration().clone();
        let ids: Vec<NodeId> = self.members.iter().map(|member| member.id).collect();
        let outside: Vec<NodeId> =
            ids.iter().copied().filter(|&id| !current.is_member(id)).collect();
        let inside: Vec<NodeId> = ids.iter().copied().filter(|&id| current.is_member(id)).collect();
        let learners: Vec<NodeId> = current.learners.keys().copied().collect();
        let random = &mut self.nemesis.random;
        match random.below(8) {
            0..3 if !outside.is_empty() => {
                let id = random.pick(&outside);
                let kinds =
                    [Learner::Joins { votes: 1 }, Learner::Joins { votes: 2 }, Learner::Waits];
                let peer_urls = draw_urls(id, 1, &ids, random);
                let is_replica = random.chance(self.plan.faults.read_replica_ppm);
                let learner = if is_replica { Learner::Stays } else { random.pick(&kinds) };
                Some(MemberChange::Add { id, peer_urls, learner })
            }
            // This member may have been removed already, or never added.
            3 if random.chance(CERTAIN_PPM / 4) => {
                Some(MemberChange::Remove { id: random.pick(&ids) })
            }
            3 | 4 if inside.len() > 1 => Some(MemberChange::Remove { id: random.pick(&inside) }),
            5 if !inside.is_empty() => {
                let id = random.pick(&inside);
                let number = random.between(1, 3);
                Some(MemberChange::Update { id, peer_urls: draw_urls(id, number, &ids, random) })
            }
            _ if !learners.is_empty() => {
                let id = random.pick(&learners);
                let replaces = random.chance(CERTAIN_PPM / 3).then(|| random.pick(&inside));
                let replaces = replaces.filter(|&old| old != id && current.is_voter(old));
                let votes = random.chance(CERTAIN_PPM / 3).then(|| random.between(1, 3) as u32);
                Some(MemberChange::Promote { id, votes, replaces })
            }
            _ => None,
        }
    }
}

/// Draws peer URLs for the member `id`: usually its own, and sometimes URLs that another member has
/// or had.
fn draw_urls(id: NodeId, number: u64, ids: &[NodeId], random: &mut Random) -> Vec<String> {
    if random.chance(CERTAIN_PPM / 8) {
        peer_urls(random.pick(ids), random.between(0, 1))
    } else {
        peer_urls(id, number)
    }
}
