//! Changes of the members by joint consensus (paper §6).
//!
//! ```text
//!   C-old ────────▶ C-old,new ────────▶ C-new
//!         asked for           committed        committed: removed members may stop
//! ```
//!
//! One change can replace any set of voters and learners by any other. Every configuration is in
//! force from the moment it is appended, and is removed if its entry is truncated: the log does
//! that ([`RaftLog::configuration`](crate::RaftLog::configuration)). The leader begins a change,
//! finishes it whichever leader began it, and steps down if it is not a member afterwards.
//!
//! Only one change at a time, and none before the leader has committed an entry of its term.
//! Otherwise two changes, of this leader and of an earlier one, could lead to majorities that do
//! not overlap (Ongaro's message to raft-dev of July 2015 shows it for single-server changes).

use crate::replication::leading::Leading;
use crate::replication::progress::Progress;
use crate::{
    Configuration, EntryId, Event, InvalidConfiguration, Learner, LogSlice, Message, Node, NodeId,
    Payload, Quorum, Time, Voters,
};

/// Why the members were not changed. No entry was created.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeError {
    /// This server does not lead.
    #[error("not the leader")]
    NotLeader {
        /// The leader, as far as it is known.
        leader_id: Option<NodeId>,
    },
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred to {target}")]
    TransferInProgress {
        /// The target.
        target: NodeId,
    },
    /// The leader has not committed an entry of its term yet.
    #[error("the leader is new: its first entry is not committed yet")]
    TooEarly,
    /// Another change is not committed yet.
    #[error("another membership change is in progress")]
    InProgress,
    /// The cluster already has these members.
    #[error("the configuration is unchanged")]
    Unchanged,
    /// The target configuration is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfiguration),
    /// The reachable servers would not be a quorum.
    #[error("would need {needed} of {of} votes, {reachable} are reachable")]
    WouldLoseQuorum {
        /// How many votes a quorum of the new configuration needs.
        needed: u64,
        /// The total number of votes.
        of: u64,
        /// The votes of the servers that have responded recently.
        reachable: u64,
    },
}

impl Node {
    /// Changes the cluster to the members of `target`: appends C-old,new, or `target` itself if the
    /// voters stay the same; the rest follows automatically. The change is done when a
    /// configuration with these voters and without old ones is committed. Until then it may be lost
    /// if this server loses its leadership.
    ///
    /// A change is refused if the servers that respond would not be a quorum afterwards, unless
    /// `force` is set.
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
        // A new context does not change the quorums.
        if !force && !next.has_same_members(self.configuration()) {
            self.check_reachable(&next.voters)?;
        }
        Ok(self.append_configuration(next))
    }

    /// Whether the newest configuration in the log is committed.
    fn is_configuration_committed(&self) -> bool {
        self.log.configuration_index() <= self.log.commit_index
    }

    /// Whether the voters that have responded recently could elect and commit by themselves.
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

    /// The only place where configurations are made.
    fn append_configuration(&mut self, configuration: Configuration) -> EntryId {
        let id = self.append(Payload::Configuration(Box::new(configuration)));
        self.leader.quorum_until = self.now;
        let configuration = self.configuration().clone();
        for member in configuration.members().filter(|&member| member != self.id) {
            // Removed members stay until the change is committed: see `finish_change`.
            self.leader.progress.entry(member).or_insert_with(|| Progress::new(self.now, id.index));
        }
        self.outbox.event(Event::ConfigurationChanged { configuration: Box::new(configuration) });
        id
    }

    /// The steps of a change that a leader takes by itself. C-new follows when C-old,new is
    /// committed, whichever leader began the change; and learners that are to be voters become
    /// voters. Returns whether it took a step.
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

    /// Promotes a learner that is to become a voter once it has caught up: earlier it could only
    /// delay the others (thesis §4.2.1). Returns whether a change has begun.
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
        // If it is refused, it is tried again at the next drain: a quorum may respond later.
        target.voters != self.configuration().voters && self.begin_change(&target, false).is_ok()
    }

    /// Once a change is committed, its removed members are dropped. Returns whether this leader is
    /// one of them: it has managed a cluster without itself until now. Then it asks the voter that
    /// can take over soonest to campaign at once, and must step down (paper §6).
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

    /// A removed follower may not have acknowledged C-new yet, and its reply will be ignored. One
    /// append without entries, after those that were sent before, tells it that C-new is committed.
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
