//! The kinds of membership change, and how the leader computes the next configuration for each.
//!
//! ```text
//! client → any member ── ChangeMembers ──▶ leader: appends one configuration entry
//!                     ◀── MembersChanged ─         when it is applied, or the change is rejected
//! ```
//!
//! **Adding a member**: the leader appends a configuration with the new member as a learner,
//! including its addresses, and begins to replicate to it. Once the learner has caught up, the
//! leader promotes it with a second configuration, unless it was added to wait for a manual
//! promotion, or as a read replica. The client gets its response after the first configuration.
//!
//! A request names the desired state ("7 is a member", "7 is not a member"), so it is idempotent.
//! The leader compares it with the configuration in force, and either has nothing to do, appends
//! the next configuration, or rejects the request. The log needs no record of finished requests,
//! because the configuration shows their result.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_raft::{Configuration, Index, InvalidConfiguration, Learner, NodeId};

use crate::MemberInfo;
use crate::log::record::MAX_MEMBERS;
use crate::membership::cluster_state::ClusterState;

/// The maximum total size of the names and addresses of all members, in bytes. This data is part of
/// every configuration, and of the manifest of every checkpoint.
const MAX_CONTEXT_BYTES: usize = 256 << 10;

/// A membership change, expressed as the desired state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberChange {
    /// Add a member. It is a learner until it is promoted.
    Add {
        /// The id of the new member, which no earlier member may have had.
        id: NodeId,
        /// The URLs at which peers reach the new member.
        peer_urls: Vec<String>,
        /// The kind of learner: whether the leader promotes it automatically, and with how many
        /// votes.
        learner: Learner,
    },
    /// Remove a member permanently.
    Remove {
        /// The id of the member to remove.
        id: NodeId,
    },
    /// Change a member's peer URLs.
    Update {
        /// The id of the member to update.
        id: NodeId,
        /// The new URLs at which peers reach the member.
        peer_urls: Vec<String>,
    },
    /// Promote a learner to a voter. The learner must have caught up with the leader.
    Promote {
        /// The id of the learner to promote.
        id: NodeId,
        /// The number of votes of the new voter. The default is the votes of the voter that it
        /// replaces, or one if it replaces none.
        votes: Option<u32>,
        /// A voter that is removed in the same step, so that the quorum does not grow in between.
        replaces: Option<NodeId>,
    },
    /// Set a member's [election priority](MemberInfo::election_priority).
    SetPriority {
        /// The id of the member.
        id: NodeId,
        /// The new priority.
        priority: u32,
    },
    /// Publish a member's name, client URLs and other attributes after it has started. Only members
    /// send this change, not clients.
    Publish {
        /// The id of the member that publishes its attributes.
        id: NodeId,
        /// The member's attributes. The peer URLs and the election priority are ignored: only an
        /// operator changes them.
        info: MemberInfo,
    },
}

/// The reason why a membership change was rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefusal {
    /// The member does not exist, or was removed.
    #[error("there is no such member")]
    MemberNotFound,
    /// Another member already has one of the peer URLs.
    #[error("another member has one of the peer URLs")]
    PeerUrlExists,
    /// The member is already a voter.
    #[error("the member is not a learner")]
    NotALearner,
    /// The learner has not caught up, so as a voter it would delay commits.
    #[error("the learner has not caught up with the leader")]
    NotCaughtUp,
    /// The number of learners that wait for a manual promotion has reached the option
    /// `max_learners`.
    #[error("there are too many learners")]
    TooManyLearners,
    /// The number of read replicas has reached the leader's option `max_read_replicas`.
    #[error("there are too many read replicas")]
    TooManyReadReplicas,
    /// The learner is a read replica, which is never promoted.
    #[error("a read replica is never promoted: remove it, and add it again as a voter")]
    ReadReplica,
    /// The last voter cannot be removed.
    #[error("no voter would be left")]
    NoVoters,
    /// The reachable members would not form a quorum of the new configuration.
    #[error("would need {needed} of {of} votes, {reachable} are reachable")]
    WouldLoseQuorum {
        /// The number of votes that a quorum would need.
        needed: u64,
        /// The total number of votes.
        of: u64,
        /// The votes of the members that have responded to the leader recently.
        reachable: u64,
    },
    /// The state machine does not permit the change with the caller's credentials.
    #[error("permission denied")]
    PermissionDenied,
    /// The configuration would not be valid for another reason.
    #[error("{why}")]
    Unsafe {
        /// A description of the problem with the configuration.
        why: String,
    },
}

impl From<InvalidConfiguration> for ChangeRefusal {
    fn from(invalid: InvalidConfiguration) -> ChangeRefusal {
        match invalid {
            InvalidConfiguration::NoVoters => ChangeRefusal::NoVoters,
            InvalidConfiguration::VoterAndLearner { .. }
            | InvalidConfiguration::QuorumsDoNotMeet { .. } => {
                ChangeRefusal::Unsafe { why: invalid.to_string() }
            }
        }
    }
}

/// The leader's response to a request for a membership change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeResponse {
    /// The change is in effect as of the entry at this index.
    Done(Index),
    /// The change was rejected, and this request will never take effect.
    Refused(ChangeRefusal),
}

/// The leader's view of the cluster, from which it computes the next configuration. The leader must
/// have applied the configuration in force.
pub(crate) struct LeaderView<'a> {
    pub(crate) configuration: &'a Configuration,
    /// The applied cluster state, which lists the removed members.
    pub(crate) cluster: &'a ClusterState,
    /// Whether the member that the change refers to has caught up with the leader.
    pub(crate) is_caught_up: bool,
    pub(crate) max_learners: usize,
    pub(crate) max_read_replicas: usize,
}

/// The next configuration on the way to the desired state, `None` if that state is reached, or the
/// reason for rejecting the change.
pub(crate) type NextConfiguration = Result<Option<Configuration>, ChangeRefusal>;

impl MemberChange {
    /// The id of the member that the change refers to.
    pub fn id(&self) -> NodeId {
        match *self {
            MemberChange::Add { id, .. }
            | MemberChange::Remove { id }
            | MemberChange::Update { id, .. }
            | MemberChange::Promote { id, .. }
            | MemberChange::SetPriority { id, .. }
            | MemberChange::Publish { id, .. } => id,
        }
    }

    pub(crate) fn next_configuration(&self, view: &LeaderView<'_>) -> NextConfiguration {
        let next = match self {
            MemberChange::Add { id, peer_urls, learner } => view.add(*id, peer_urls, *learner),
            MemberChange::Remove { id } => view.remove(*id),
            MemberChange::Update { id, peer_urls } => view.update(*id, peer_urls),
            MemberChange::Promote { id, votes, replaces } => view.promote(*id, *votes, *replaces),
            MemberChange::SetPriority { id, priority } => view.set_priority(*id, *priority),
            MemberChange::Publish { id, info } => view.publish(*id, info),
        }?;
        let context_bytes =
            |next: &Configuration| next.context.values().map(Bytes::len).sum::<usize>();
        if next.as_ref().is_some_and(|next| context_bytes(next) > MAX_CONTEXT_BYTES) {
            return Err(ChangeRefusal::Unsafe {
                why: "the addresses of the members are too long".into(),
            });
        }
        // The limit is halved because a joint configuration has the members of both configurations.
        if next.as_ref().is_some_and(|next| next.members().count() > MAX_MEMBERS / 2) {
            return Err(ChangeRefusal::Unsafe {
                why: format!("more than {} members", MAX_MEMBERS / 2),
            });
        }
        Ok(next)
    }
}

impl LeaderView<'_> {
    fn add(&self, id: NodeId, peer_urls: &[String], learner: Learner) -> NextConfiguration {
        if self.configuration.is_member(id) {
            return Ok(None);
        }
        if self.cluster.is_removed(id) {
            return Err(ChangeRefusal::MemberNotFound);
        }
        let mut next = self.with_peer_urls(id, peer_urls)?;
        let waiting =
            self.configuration.learners.values().filter(|learner| **learner == Learner::Waits);
        if learner == Learner::Waits && waiting.count() >= self.max_learners {
            return Err(ChangeRefusal::TooManyLearners);
        }
        let replicas = self.configuration.learners.values().filter(|&&it| it == Learner::Stays);
        if learner == Learner::Stays && replicas.count() >= self.max_read_replicas {
            return Err(ChangeRefusal::TooManyReadReplicas);
        }
        next.learners.insert(id, learner);
        Ok(Some(next))
    }

    fn remove(&self, id: NodeId) -> NextConfiguration {
        if self.was_removed(id) {
            return Ok(None);
        }
        self.check_member(id)?;
        let mut next = self.configuration.clone();
        next.voters = next.voters.without_voter(id);
        next.learners.remove(&id);
        Ok(Some(next))
    }

    fn update(&self, id: NodeId, peer_urls: &[String]) -> NextConfiguration {
        self.check_member(id)?;
        let next = self.with_peer_urls(id, peer_urls)?;
        Ok((next != *self.configuration).then_some(next))
    }

    fn promote(
        &self,
        id: NodeId,
        votes: Option<u32>,
        replaces: Option<NodeId>,
    ) -> NextConfiguration {
        self.check_member(id)?;
        if self.configuration.is_voter(id) {
            let is_replaced = replaces.is_none_or(|old| self.was_removed(old));
            return if is_replaced { Ok(None) } else { Err(ChangeRefusal::NotALearner) };
        }
        // Tools that manage etcd promote every learner that they find.
        if self.configuration.is_read_replica(id) {
            return Err(ChangeRefusal::ReadReplica);
        }
        let old_votes = match replaces {
            Some(old) => Some(self.votes_of(old).ok_or(ChangeRefusal::MemberNotFound)?),
            None => None,
        };
        if !self.is_caught_up {
            return Err(ChangeRefusal::NotCaughtUp);
        }
        let mut next = self.configuration.clone();
        // The new voter is added before the old voter is removed, because an empty set of voters
        // would lose the configured quorums.
        next.voters = next.voters.with_voter(id, votes.or(old_votes).unwrap_or(1));
        if let Some(old) = replaces {
            next.voters = next.voters.without_voter(old);
        }
        next.learners.remove(&id);
        Ok(Some(next))
    }

    fn set_priority(&self, id: NodeId, election_priority: u32) -> NextConfiguration {
        self.check_member(id)?;
        let known = MemberInfo::from_configuration(self.configuration, id);
        let info = MemberInfo { election_priority, ..known.clone() };
        Ok((info != known).then(|| self.with_info(id, &info)))
    }

    fn publish(&self, id: NodeId, published: &MemberInfo) -> NextConfiguration {
        self.check_member(id)?;
        let known = MemberInfo::from_configuration(self.configuration, id);
        let info = known.published(published);
        Ok((info != known).then(|| self.with_info(id, &info)))
    }

    /// Whether the member was removed, and has not been added again. An embedder may add a member
    /// again under its old id.
    fn was_removed(&self, id: NodeId) -> bool {
        !self.configuration.is_member(id) && self.cluster.is_removed(id)
    }

    fn check_member(&self, id: NodeId) -> Result<(), ChangeRefusal> {
        if self.configuration.is_member(id) { Ok(()) } else { Err(ChangeRefusal::MemberNotFound) }
    }

    fn votes_of(&self, voter: NodeId) -> Option<u32> {
        self.configuration.voters.iter().find(|&(id, _)| id == voter).map(|(_, votes)| votes)
    }

    /// Returns the configuration with these peer URLs for the member `id`. Fails if another member
    /// has one of the URLs.
    fn with_peer_urls(
        &self,
        id: NodeId,
        peer_urls: &[String],
    ) -> Result<Configuration, ChangeRefusal> {
        let others = self.configuration.members().filter(|&other| other != id);
        let taken: BTreeSet<String> = others
            .flat_map(|other| MemberInfo::from_configuration(self.configuration, other).peer_urls)
            .collect();
        if peer_urls.iter().any(|url| taken.contains(url)) {
            return Err(ChangeRefusal::PeerUrlExists);
        }
        let known = MemberInfo::from_configuration(self.configuration, id);
        Ok(self.with_info(id, &MemberInfo { peer_urls: peer_urls.to_vec(), ..known }))
    }

    fn with_info(&self, id: NodeId, info: &MemberInfo) -> Configuration {
        let mut next = self.configuration.clone();
        next.context.insert(id, info.encode());
        next
    }
}

#[cfg(test)]
mod tests;
