//! Membership changes by joint consensus (paper §6).
//!
//! ```text
//!   C-old ────────▶ C-old,new ────────▶ C-new
//!         requested           committed        committed: removed members may stop
//! ```
//!
//! One change can replace any set of voters and learners by any other. A configuration takes effect
//! as soon as it is appended, and is rolled back if its entry is truncated; the log tracks this
//! ([`RaftLog::configuration`](crate::RaftLog::configuration)). The leader starts changes,
//! completes those that an earlier leader started, and steps down if it is not a voter afterwards.
//!
//! Only one change may be in progress, and none may start before the leader has committed an entry
//! of its term. Otherwise a change of this leader and a change of an earlier one could lead to
//! disjoint majorities (Ongaro's message to raft-dev of July 2015 shows this for single-server
//! changes).

use crate::replication::leading::Leading;
use crate::replication::progress::Progress;
use crate::{
    Configuration, EntryId, Event, InvalidConfiguration, Learner, LogSlice, Message, Node, NodeId,
    Payload, Quorum, Time, Voters,
};

/// The reason why a membership change was rejected. No entry was appended.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeError {
    /// This server is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader_id: Option<NodeId>,
    },
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred to {target}")]
    TransferInProgress {
        /// The server that is to become leader.
        target: NodeId,
    },
    /// The leader has not committed an entry of its term yet.
    #[error("the leader is new: its first entry is not committed yet")]
    TooEarly,
    /// Another membership change is not committed yet.
    #[error("another membership change is in progress")]
    InProgress,
    /// The target configuration equals the current one.
    #[error("the configuration is unchanged")]
    Unchanged,
    /// The target configuration is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfiguration),
    /// The reachable servers would not form a quorum of the new configuration.
    #[error("would need {needed} of {of} votes, {reachable} are reachable")]
    WouldLoseQuorum {
        /// The number of votes that the new configuration needs to elect and to commit.
        needed: u64,
        /// The total number of votes in the new configuration.
        of: u64,
        /// The number of votes of the new voters that are reachable: the leader, and the followers
        /// that have responded within an election timeout.
        reachable: u64,
    },
}

impl Node {
    /// Starts a membership change to `target` (paper §6), and returns the id of the appended entry.
    ///
    /// The entry is C-old,new, or `target` itself if the voters stay the same. The leader takes the
    /// remaining steps automatically. The change is complete when a non-joint configuration with
    /// the target's voters is committed. Until then it may be lost if this server loses its
    /// leadership.
    ///
    /// # Errors
    /// See [`ChangeError`]. In particular, a change is rejected if the responsive servers would not
    /// form a quorum afterwards, unless `force` is set.
    pub fn change_membership(
        &mut self,
        now: Time,
        target: &Configuration,
        force: bool,
    ) -> Result<EntryId, ChangeError> {
        self.observe(now);
        self.check_leadership();
        let leader_id = self.leader_id();
        match self.leading() {
            Some(mut leading) => leading.begin_change(target, force),
            None => Err(ChangeError::NotLeader { leader_id }),
        }
    }
}

impl Leading<'_> {
    fn begin_change(
        &mut self,
        target: &Configuration,
        force: bool,
    ) -> Result<EntryId, ChangeError> {
        if let Some(transfer) = &self.leader.transfer {
            return Err(ChangeError::TransferInProgress { target: transfer.target });
        }
        if self.log.commit_index < self.leader.first_index_of_term {
            return Err(ChangeError::TooEarly);
        }
        if self.configuration().is_joint() || !self.is_configuration_committed() {
            return Err(ChangeError::InProgress);
        }
        let target = target.without_old_voters();
        target.check()?;
        let next = self.configuration().joint_with(&target);
        if next == *self.configuration() {
            return Err(ChangeError::Unchanged);
        }
        // A change of context alone does not affect the quorums.
        if !force && !next.has_same_members(self.configuration()) {
            self.check_reachable(&next.voters)?;
        }
        Ok(self.append_configuration(next))
    }

    /// Whether the newest configuration in the log is committed.
    fn is_configuration_committed(&self) -> bool {
        self.log.configuration_index() <= self.log.commit_index
    }

    /// Checks that those of `voters` that have responded recently form both an election quorum and
    /// a commit quorum.
    fn check_reachable(&self, voters: &Voters) -> Result<(), ChangeError> {
        let limit_us = self.options.election_timeout_us;
        let responds = |id: NodeId| {
            let progress = self.leader.progress.get(&id);
            id == self.id
                || progress
                    .is_some_and(|progress| progress.has_responded_within(self.now, limit_us))
        };
        let reachable =
            voters.iter().filter(|&(id, _)| responds(id)).map(|(_, votes)| u64::from(votes)).sum();
        let needed = voters.quorum_votes(Quorum::Election).max(voters.quorum_votes(Quorum::Commit));
        if reachable >= needed {
            Ok(())
        } else {
            Err(ChangeError::WouldLoseQuorum { needed, of: voters.total_votes(), reachable })
        }
    }

    /// Appends a configuration entry and starts replicating to new members. All configuration
    /// entries are created here.
    fn append_configuration(&mut self, configuration: Configuration) -> EntryId {
        let id = self.append(Payload::Configuration(Box::new(configuration)));
        self.leader.quorum_until = self.now;
        let configuration = self.configuration().clone();
        for member in configuration.members().filter(|&member| member != self.id) {
            // Replication to removed members continues until the change is committed: see
            // `finish_change`.
            self.leader.progress.entry(member).or_insert_with(|| Progress::new(self.now, id.index));
        }
        self.outbox.event(Event::ConfigurationChanged { configuration: Box::new(configuration) });
        id
    }

    /// Takes the next automatic step of a membership change, and returns whether there was one.
    ///
    /// The leader appends C-new once C-old,new is committed, even if an earlier leader started the
    /// change. It also promotes joining learners that have caught up.
    pub(crate) fn advance_change(&mut self) -> bool {
        if !self.is_configuration_committed() {
            return false;
        }
        if self.configuration().is_joint() {
            let next = self.configuration().without_old_voters();
            self.append_configuration(next);
            return true;
        }
        !self.configuration().learners.is_empty()
            && self.leader.transfer.is_none()
            && self.promote_learners()
    }

    /// Starts a membership change that promotes the learners that have caught up and are marked for
    /// automatic promotion (`Learner::Joins`). Returns whether it started one. Promoting a learner
    /// before it has caught up could delay commits (thesis §4.2.1).
    fn promote_learners(&mut self) -> bool {
        let mut target = self.configuration().clone();
        for (&id, &learner) in &self.configuration().learners {
            if let Learner::Joins { votes } = learner
                && self.leader.is_caught_up(id, self.now, self.options)
            {
                target.learners.remove(&id);
                target.voters = target.voters.with_voter(id, votes);
            }
        }
        // A rejected change is retried at the next drain: a quorum may respond later.
        target.voters != self.configuration().voters && self.begin_change(&target, false).is_ok()
    }

    /// Completes a committed membership change by stopping replication to removed members.
    ///
    /// Returns whether the leader itself is no longer a voter, and must step down (paper §6). In
    /// that case it first sends TimeoutNow to the voter that can take over soonest.
    pub(crate) fn finish_change(&mut self) -> bool {
        let changed_at = Some(self.log.configuration_index());
        let is_finished = self.leader.finished_change == changed_at;
        if is_finished || self.configuration().is_joint() || !self.is_configuration_committed() {
            return false;
        }
        self.leader.finished_change = changed_at;
        self.drop_removed_followers();
        if self.configuration().is_voter(self.id) {
            return false;
        }
        let successor =
            self.leader.best_successor(self.log.configuration(), self.now, self.options);
        if let Some(successor) = successor {
            self.send(successor, Message::TimeoutNow);
        }
        true
    }

    /// Stops replicating to followers that are no longer members. Those that were sent C-new, the
    /// entry that removes them, are notified that it is committed.
    ///
    /// The leader may not know yet whether C-new has reached them. The notification is therefore an
    /// empty append with C-new as its preceding entry, which a follower accepts only if it has
    /// C-new.
    fn drop_removed_followers(&mut self) {
        let c_new = self.log.id_at(self.log.configuration_index());
        let configuration = self.log.configuration();
        let is_removed = |id: &NodeId, _: &mut Progress| !configuration.is_member(*id);
        for (id, progress) in self.leader.progress.extract_if(.., is_removed) {
            if progress.next_index > c_new.index && progress.sent_commit < c_new.index {
                let slice = LogSlice::parse(c_new, Vec::new()).expect("no entries are contiguous");
                let leader_commit = self.log.commit_index;
                self.outbox.send(self.log, id, Message::AppendEntries { slice, leader_commit });
            }
        }
    }
}
