//! Changes of the members: which ones exist, and how the leader carries them out.
//!
//! ```text
//! client → any member ── ChangeMembers ──▶ leader: appends one configuration entry
//!                     ◀── MembersChanged ─         when that is committed and applied, or refused
//! ```
//!
//! **Adding a member**: the leader appends a configuration with the new member as a learner, its
//! addresses included, and begins to replicate to it. Once the learner has caught up, the leader
//! makes it a voter by another configuration. The client is answered after the first of the two.
//!
//! A request names the state that is wanted ("7 is a member", "7 is not a member"), so it can be
//! repeated without harm. The leader compares it with the configuration in force and either has
//! nothing to do, appends the next configuration, or refuses. It keeps no record of finished
//! requests: the configuration shows what was done.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_raft::{Configuration, Index, InvalidConfiguration, Learner, NodeId};

use crate::MemberInfo;
use crate::log::record::MAX_MEMBERS;
use crate::membership::cluster_state::ClusterState;

/// The maximum size of the names and addresses of all members together. They are part of every
/// configuration, and of the manifest of every checkpoint.
const MAX_CONTEXT_BYTES: usize = 256 << 10;

/// A membership change, expressed as the desired state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberChange {
    /// Add a member. It is a learner until it is promoted.
    Add {
        /// Its id, which no member ever had before.
        id: NodeId,
        /// The addresses for other members.
        peer_urls: Vec<String>,
        /// Whether the leader promotes it, and with how many votes.
        learner: Learner,
    },
    /// Remove a member permanently.
    Remove {
        /// The member.
        id: NodeId,
    },
    /// Change a member's peer URLs.
    Update {
        /// The member.
        id: NodeId,
        /// The addresses for other members.
        peer_urls: Vec<String>,
    },
    /// Promote a learner that has caught up to a voter.
    Promote {
        /// The learner.
        id: NodeId,
        /// Its votes. By default it gets those of the voter that it replaces, or one.
        votes: Option<u32>,
        /// A voter that is removed in the same step, so that the quorum does not grow in between.
        replaces: Option<NodeId>,
    },
    /// A member has started, and publishes its data. Clients do not send this.
    Publish {
        /// The member.
        id: NodeId,
        /// Its data. The peer URLs in it are ignored: they change by [`MemberChange::Update`].
        info: MemberInfo,
    },
}

/// Why the change was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeRefusal {
    /// The member does not exist, or was removed.
    #[error("there is no such member")]
    MemberNotFound,
    /// Another member has the address.
    #[error("another member has one of the peer URLs")]
    PeerUrlExists,
    /// The member is already a voter.
    #[error("the member is not a learner")]
    NotALearner,
    /// The learner has not caught up, so as a voter it would delay commits.
    #[error("the learner has not caught up with the leader")]
    NotCaughtUp,
    /// There are as many learners as the options allow.
    #[error("there are too many learners")]
    TooManyLearners,
    /// The last voter cannot be removed.
    #[error("no voter would be left")]
    NoVoters,
    /// The reachable members would not be a quorum.
    #[error("would need {needed} of {of} votes, {reachable} are reachable")]
    WouldLoseQuorum {
        /// How many votes a quorum would need.
        needed: u64,
        /// The total number of votes.
        of: u64,
        /// The votes of the members that answered recently.
        reachable: u64,
    },
    /// The state machine does not accept the credentials.
    #[error("permission denied")]
    PermissionDenied,
    /// The configuration would not be valid for another reason.
    #[error("{why}")]
    Unsafe {
        /// The reason.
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

/// The leader's response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeResponse {
    /// The change is in effect as of the entry at this index.
    Done(Index),
    /// The change was refused, and this request will never apply it.
    Refused(ChangeRefusal),
}

/// What a leader knows once it has applied the configuration in force.
pub(crate) struct LeaderView<'a> {
    pub(crate) configuration: &'a Configuration,
    /// Knows the removed members.
    pub(crate) cluster: &'a ClusterState,
    /// Whether the member that the change is about has caught up.
    pub(crate) is_caught_up: bool,
    pub(crate) max_learners: usize,
}

/// The next configuration towards the wanted state; none if it is reached.
pub(crate) type NextConfiguration = Result<Option<Configuration>, ChangeRefusal>;

impl MemberChange {
    /// The member that the change is about.
    pub fn id(&self) -> NodeId {
        match *self {
            MemberChange::Add { id, .. }
            | MemberChange::Remove { id }
            | MemberChange::Update { id, .. }
            | MemberChange::Promote { id, .. }
            | MemberChange::Publish { id, .. } => id,
        }
    }

    pub(crate) fn next_configuration(&self, view: &LeaderView<'_>) -> NextConfiguration {
        let next = match self {
            MemberChange::Add { id, peer_urls, learner } => view.add(*id, peer_urls, *learner),
            MemberChange::Remove { id } => view.remove(*id),
            MemberChange::Update { id, peer_urls } => view.update(*id, peer_urls),
            MemberChange::Promote { id, votes, replaces } => view.promote(*id, *votes, *replaces),
            MemberChange::Publish { id, info } => view.publish(*id, info),
        }?;
        let context_bytes =
            |next: &Configuration| next.context.values().map(Bytes::len).sum::<usize>();
        if next.as_ref().is_some_and(|next| context_bytes(next) > MAX_CONTEXT_BYTES) {
            return Err(ChangeRefusal::Unsafe {
                why: "the addresses of the members are too long".into(),
            });
        }
        // On the way from one configuration to another both count.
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
        let old_votes = match replaces {
            Some(old) => Some(self.votes_of(old).ok_or(ChangeRefusal::MemberNotFound)?),
            None => None,
        };
        if !self.is_caught_up {
            return Err(ChangeRefusal::NotCaughtUp);
        }
        let mut next = self.configuration.clone();
        // Added before the other one is removed: configured quorums would be lost if there were no
        // voter in between.
        next.voters = next.voters.with_voter(id, votes.or(old_votes).unwrap_or(1));
        if let Some(old) = replaces {
            next.voters = next.voters.without_voter(old);
        }
        next.learners.remove(&id);
        Ok(Some(next))
    }

    fn publish(&self, id: NodeId, published: &MemberInfo) -> NextConfiguration {
        self.check_member(id)?;
        let known = MemberInfo::of(self.configuration, id);
        let info = known.published(published);
        Ok((info != known).then(|| self.with_info(id, &info)))
    }

    /// Whether the member was removed. (An embedder may add one again under its old id.)
    fn was_removed(&self, id: NodeId) -> bool {
        !self.configuration.is_member(id) && self.cluster.is_removed(id)
    }

    fn check_member(&self, id: NodeId) -> Result<(), ChangeRefusal> {
        if self.configuration.is_member(id) { Ok(()) } else { Err(ChangeRefusal::MemberNotFound) }
    }

    fn votes_of(&self, voter: NodeId) -> Option<u32> {
        self.configuration.voters.iter().find(|&(id, _)| id == voter).map(|(_, votes)| votes)
    }

    /// The configuration with these addresses for a member, unless another member has one of them.
    fn with_peer_urls(
        &self,
        id: NodeId,
        peer_urls: &[String],
    ) -> Result<Configuration, ChangeRefusal> {
        let others = self.configuration.members().filter(|&other| other != id);
        let taken: BTreeSet<String> =
            others.flat_map(|other| MemberInfo::of(self.configuration, other).peer_urls).collect();
        if peer_urls.iter().any(|url| taken.contains(url)) {
            return Err(ChangeRefusal::PeerUrlExists);
        }
        let known = MemberInfo::of(self.configuration, id);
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
