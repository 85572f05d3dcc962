//! The members of a cluster: voters and learners.
//!
//! A [`Configuration`] is a plain value. The active one is the latest in the log, from the moment
//! it is appended (paper §6). During a change of voters the configuration is *joint*: a decision
//! needs a quorum of the old voters and a quorum of the new voters.

#[cfg(feature = "serde")]
mod decoded;

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use crate::NodeId;

/// The kind of quorum that a decision needs. The two kinds may require different numbers of votes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Quorum {
    /// The quorum that elects a leader.
    Election,
    /// The quorum that commits an entry. A leader also needs it to remain leader and to confirm a
    /// read.
    Commit,
}

/// Explicit quorum sizes, in votes, for use instead of majorities.
///
/// A smaller commit quorum makes writes faster, but needs a larger election quorum, which tolerates
/// fewer failures.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Quorums {
    /// The number of votes needed to elect a leader.
    pub election_votes: u64,
    /// The number of votes needed to commit an entry.
    pub commit_votes: u64,
}

/// A set of voters, each with a number of votes (Gifford's weighted voting). The default is one
/// vote each.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(from = "decoded::DecodedVoters"))]
pub struct Voters {
    /// Each voter with its number of votes, sorted by id.
    votes: Vec<(NodeId, u32)>,
    /// The configured quorum sizes. With `None`, elections and commits both need a majority.
    quorums: Option<Quorums>,
}

impl Voters {
    /// Creates a set of voters with one vote each.
    pub fn from_ids(ids: impl IntoIterator<Item = NodeId>) -> Voters {
        Voters::weighted(ids.into_iter().map(|id| (id, 1)))
    }

    /// Creates a set of voters with the given numbers of votes. Servers with zero votes are
    /// omitted.
    pub fn weighted(votes: impl IntoIterator<Item = (NodeId, u32)>) -> Voters {
        let votes: BTreeMap<NodeId, u32> =
            votes.into_iter().filter(|&(_, votes)| votes > 0).collect();
        Voters { votes: votes.into_iter().collect(), quorums: None }
    }

    /// Returns the same voters with the given quorum sizes. `None` selects majorities.
    #[must_use]
    pub fn with_quorums(self, quorums: Option<Quorums>) -> Voters {
        Voters { quorums, ..self }
    }

    /// Returns these voters plus `id`, which gets `votes` votes.
    ///
    /// If quorum sizes are configured, the election quorum grows by `votes` and the commit quorum
    /// is unchanged, so all quorums that must intersect still do.
    #[must_use]
    pub fn with_voter(&self, id: NodeId, votes: u32) -> Voters {
        let quorums = self.quorums.map(|quorums| Quorums {
            election_votes: quorums.election_votes + u64::from(votes),
            ..quorums
        });
        Voters::weighted(self.iter().chain([(id, votes)])).with_quorums(quorums)
    }

    /// Returns these voters without `id`.
    ///
    /// If quorum sizes are configured, the election quorum shrinks by the removed votes, but
    /// remains at least a majority, so that any two election quorums intersect. The commit quorum
    /// is capped at the total of the remaining votes.
    #[must_use]
    pub fn without_voter(&self, id: NodeId) -> Voters {
        let rest = Voters::weighted(self.iter().filter(|&(voter, _)| voter != id));
        let total_votes = rest.total_votes();
        let gone = self.total_votes() - rest.total_votes();
        let quorums = self.quorums.map(|Quorums { election_votes, commit_votes }| Quorums {
            election_votes: election_votes.saturating_sub(gone).max(total_votes / 2 + 1),
            commit_votes: commit_votes.min(total_votes),
        });
        rest.with_quorums(quorums)
    }

    /// The configured quorum sizes, or `None` if majorities are used.
    pub fn quorums(&self) -> Option<Quorums> {
        self.quorums
    }

    /// Iterates over the voters and their numbers of votes, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, u32)> + '_ {
        self.votes.iter().copied()
    }

    /// Whether `id` is one of the voters.
    pub fn contains(&self, id: NodeId) -> bool {
        self.votes.iter().any(|&(voter, _)| voter == id)
    }

    /// The number of voters.
    pub fn len(&self) -> usize {
        self.votes.len()
    }

    /// Whether there are no voters, in which case no quorum can be reached.
    pub fn is_empty(&self) -> bool {
        self.votes.is_empty()
    }

    /// The sum of all votes.
    pub fn total_votes(&self) -> u64 {
        self.votes.iter().map(|&(_, votes)| u64::from(votes)).sum()
    }

    /// Returns the number of votes that make up the given kind of quorum.
    ///
    /// The default is more than half of *all* votes, including those of failed servers (paper
    /// §5.1), so that any two quorums share a voter.
    pub fn quorum_votes(&self, quorum: Quorum) -> u64 {
        match (self.quorums, quorum) {
            (None, _) => self.total_votes() / 2 + 1,
            (Some(quorums), Quorum::Election) => quorums.election_votes,
            (Some(quorums), Quorum::Commit) => quorums.commit_votes,
        }
    }

    /// Checks that there is a voter, and that the configured quorums are reachable and intersect.
    fn check(&self) -> Result<(), InvalidConfiguration> {
        let total_votes = self.total_votes();
        if total_votes == 0 {
            return Err(InvalidConfiguration::NoVoters);
        }
        let Some(quorums) = self.quorums else { return Ok(()) };
        let Quorums { election_votes, commit_votes } = quorums;
        // Otherwise two leaders of a term could each have an election quorum, or a leader that
        // lacks a committed entry could be elected by a quorum that shares no voter with the commit
        // quorum.
        let meet = |one: u64, other: u64| one.saturating_add(other) > total_votes;
        let is_safe = meet(election_votes, election_votes) && meet(election_votes, commit_votes);
        let is_possible =
            election_votes <= total_votes && (1..=total_votes).contains(&commit_votes);
        if is_safe && is_possible {
            Ok(())
        } else {
            Err(InvalidConfiguration::QuorumsDoNotMeet { quorums, total_votes })
        }
    }
}

impl fmt::Display for Voters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (id, votes)) in self.iter().enumerate() {
            let space = if position == 0 { "" } else { " " };
            write!(f, "{space}{id}")?;
            if votes != 1 {
                write!(f, "×{votes}")?;
            }
        }
        if let Some(Quorums { election_votes, commit_votes }) = self.quorums {
            write!(f, " elect {election_votes} commit {commit_votes}")?;
        }
        Ok(())
    }
}

/// The promotion policy of a learner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Learner {
    /// The learner remains a learner until a membership change promotes it.
    Waits,
    /// The leader promotes the learner automatically once it has caught up.
    Joins {
        /// The number of votes that the learner gets when it is promoted.
        votes: u32,
    },
    /// The learner is a *read replica*: it is not meant to vote, so no commit will depend on it.
    Stays,
}

/// The reason why a configuration is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidConfiguration {
    /// A set of voters is empty, so no quorum can be reached.
    #[error("there is no voter")]
    NoVoters,
    /// A server is listed as both a voter and a learner.
    #[error("{id} is listed as both a voter and a learner")]
    VoterAndLearner {
        /// The server that is listed twice.
        id: NodeId,
    },
    /// The configured quorums do not intersect, or a quorum size is zero or exceeds the total of
    /// votes.
    #[error(
        "{} votes to elect and {} to commit of {total_votes} in all: any two election quorums \
         must intersect, and so must an election quorum and a commit quorum",
        quorums.election_votes, quorums.commit_votes
    )]
    QuorumsDoNotMeet {
        /// The requested quorums.
        quorums: Quorums,
        /// The sum of all votes.
        total_votes: u64,
    },
}

/// The members of a cluster: its voters and learners.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "decoded::DecodedConfiguration"))]
pub struct Configuration {
    /// The voters (C-new, while the configuration is joint).
    pub voters: Voters,
    /// The old voters (C-old), whose quorum is needed too during a change. `None` unless the
    /// configuration is joint.
    pub old_voters: Option<Voters>,
    /// Members that receive the log but have no votes.
    pub learners: BTreeMap<NodeId, Learner>,
    /// Application data for each member, such as its address. Raft replicates the data with the
    /// configuration and does not interpret it.
    pub context: BTreeMap<NodeId, Bytes>,
}

impl Configuration {
    /// Creates a non-joint configuration of voters with one vote each, without learners.
    pub fn from_voters(ids: impl IntoIterator<Item = NodeId>) -> Configuration {
        Configuration { voters: Voters::from_ids(ids), ..Configuration::default() }
    }

    /// Whether `id` has a vote, among the new or the old voters.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.halves().any(|voters| voters.contains(id))
    }

    /// Whether `id` is a voter or a learner.
    pub fn is_member(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.learners.contains_key(&id)
    }

    /// Whether `id` is a read replica: a learner that [stays](Learner::Stays) one.
    pub fn is_read_replica(&self, id: NodeId) -> bool {
        self.learners.get(&id) == Some(&Learner::Stays) && !self.is_voter(id)
    }

    /// Whether the configuration has no members. A joining server has the empty configuration until
    /// it receives one from the leader.
    pub fn is_empty(&self) -> bool {
        self.halves().all(Voters::is_empty) && self.learners.is_empty()
    }

    /// Whether the configuration is joint (C-old,new), that is, a change of voters is in progress.
    pub fn is_joint(&self) -> bool {
        self.old_voters.is_some()
    }

    /// Checks that the configuration is valid.
    ///
    /// # Errors
    /// If a set of voters is empty, its quorums are unreachable or do not intersect, or a learner
    /// is also one of the new voters.
    pub fn check(&self) -> Result<(), InvalidConfiguration> {
        self.halves().try_for_each(Voters::check)?;
        // While joint, an old voter may be about to become a learner.
        match self.learners.keys().find(|&&id| self.voters.contains(id)) {
            Some(&id) => Err(InvalidConfiguration::VoterAndLearner { id }),
            None => Ok(()),
        }
    }

    /// Returns the next configuration on the way to `target` (paper §6): C-old,new if the voters
    /// change, otherwise the target itself.
    ///
    /// Learners have no votes, so they are added and removed in one step. A member keeps its
    /// application data (`context`) if the target has none for it.
    pub(crate) fn joint_with(&self, target: &Configuration) -> Configuration {
        let old_voters = (self.voters != target.voters).then(|| self.voters.clone());
        let mut context = self.context.clone();
        context.extend(target.context.clone());
        Configuration { old_voters, context, ..target.clone() }.without_context_of_non_members()
    }

    /// Returns C-new: the configuration that follows this joint one.
    pub(crate) fn without_old_voters(&self) -> Configuration {
        Configuration { old_voters: None, ..self.clone() }.without_context_of_non_members()
    }

    /// Removes the application data (`context`) of servers that are not members.
    fn without_context_of_non_members(self) -> Configuration {
        let mut context = self.context.clone();
        context.retain(|&id, _| self.is_member(id));
        Configuration { context, ..self }
    }

    /// Whether both configurations have the same voters, votes, quorums and learners. The members'
    /// application data (`context`) is ignored.
    pub fn has_same_members(&self, other: &Configuration) -> bool {
        (&self.voters, &self.old_voters, &self.learners)
            == (&other.voters, &other.old_voters, &other.learners)
    }

    /// Iterates over all voters and learners, each once, sorted by id.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let voters = self.halves().flat_map(|voters| voters.iter().map(|(id, _)| id));
        let mut ids: Vec<NodeId> = voters.chain(self.learners.keys().copied()).collect();
        ids.sort_unstable();
        ids.dedup();
        ids.into_iter()
    }

    /// Iterates over the voter sets: one, or the new and the old voters if the configuration is
    /// joint. A decision needs a quorum of each set.
    pub fn halves(&self) -> impl Iterator<Item = &Voters> + '_ {
        std::iter::once(&self.voters).chain(self.old_voters.as_ref())
    }
}

/// Formats as `{n1 n2×3 & n3 + n4 n5!}`: the voters, the old voters after `&`, and the learners
/// after `+`. `×3` is a number of votes, `!` marks a learner that will be promoted, and `~` a read
/// replica. The context is not shown.
impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}", self.voters)?;
        if let Some(old) = &self.old_voters {
            write!(f, " & {old}")?;
        }
        if !self.learners.is_empty() {
            write!(f, " +")?;
            for (id, learner) in &self.learners {
                match learner {
                    Learner::Waits => write!(f, " {id}")?,
                    Learner::Stays => write!(f, " {id}~")?,
                    Learner::Joins { votes: 1 } => write!(f, " {id}!")?,
                    Learner::Joins { votes } => write!(f, " {id}!×{votes}")?,
                }
            }
        }
        write!(f, "}}")
    }
}

#[cfg(test)]
mod tests;
