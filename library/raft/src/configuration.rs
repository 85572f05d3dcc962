//! The members of a cluster: voters and learners.
//!
//! A [`Configuration`] is a value; the log determines which one is in force (the latest one from
//! the moment it is appended, paper §6). While a change is in progress it is *joint*: decisions
//! need both the old voters and the new ones.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use crate::NodeId;

/// The kind of a decision: the two kinds may need different numbers of votes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Quorum {
    /// To elect a leader.
    Election,
    /// To commit an entry; also to remain leader, and to confirm a read.
    Commit,
}

/// How many votes each kind of decision needs (the numbers of replicas written and read can be
/// adapted to the workload, trading reliability for speed).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Quorums {
    /// The votes that elect a leader.
    pub election_votes: u64,
    /// The votes that commit an entry.
    pub commit_votes: u64,
}

/// One set of voters, each with the number of votes it has (after Gifford; one unless configured
/// otherwise).
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(from = "crate::codec::DecodedVoters"))]
pub struct Voters {
    /// In the order of their ids.
    votes: Vec<(NodeId, u32)>,
    /// None: both need a majority.
    quorums: Option<Quorums>,
}

impl Voters {
    /// Voters with one vote each.
    pub fn of(ids: impl IntoIterator<Item = NodeId>) -> Voters {
        Voters::weighted(ids.into_iter().map(|id| (id, 1)))
    }

    /// Voters with the given numbers of votes; those with none are left out.
    pub fn weighted(votes: impl IntoIterator<Item = (NodeId, u32)>) -> Voters {
        let votes: BTreeMap<NodeId, u32> =
            votes.into_iter().filter(|&(_, votes)| votes > 0).collect();
        Voters { votes: votes.into_iter().collect(), quorums: None }
    }

    /// The same voters with the given quorums; with none, a majority decides.
    #[must_use]
    pub fn with_quorums(self, quorums: Option<Quorums>) -> Voters {
        Voters { quorums, ..self }
    }

    /// These voters and one more. If quorums are configured, its votes are added to the election
    /// quorum, and the commit quorum stays: so all quorums that had to overlap still do.
    #[must_use]
    pub fn with_voter(&self, id: NodeId, votes: u32) -> Voters {
        let quorums = self.quorums.map(|quorums| Quorums {
            election_votes: quorums.election_votes + u64::from(votes),
            ..quorums
        });
        Voters::weighted(self.iter().chain([(id, votes)])).with_quorums(quorums)
    }

    /// These voters without one. If quorums are configured, its votes are subtracted from the
    /// election quorum, as far as two elections still overlap; the commit quorum becomes no larger
    /// than the remaining votes.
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

    /// The configured quorums, if any.
    pub fn quorums(&self) -> Option<Quorums> {
        self.quorums
    }

    /// The voters and their votes, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, u32)> + '_ {
        self.votes.iter().copied()
    }

    /// Whether `id` is one of them.
    pub fn contains(&self, id: NodeId) -> bool {
        self.votes.iter().any(|&(voter, _)| voter == id)
    }

    /// The number of voters.
    pub fn len(&self) -> usize {
        self.votes.len()
    }

    /// Whether there are no voters: then nothing can be decided.
    pub fn is_empty(&self) -> bool {
        self.votes.is_empty()
    }

    /// The sum of all votes.
    pub fn total_votes(&self) -> u64 {
        self.votes.iter().map(|&(_, votes)| u64::from(votes)).sum()
    }

    /// How many votes a decision needs: by default more than half of *all* votes, not of those of
    /// live servers (paper §5.1), so that any two quorums share a voter.
    pub fn quorum_votes(&self, quorum: Quorum) -> u64 {
        match (self.quorums, quorum) {
            (None, _) => self.total_votes() / 2 + 1,
            (Some(quorums), Quorum::Election) => quorums.election_votes,
            (Some(quorums), Quorum::Commit) => quorums.commit_votes,
        }
    }

    /// Checks that these voters can decide, and decide safely.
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

/// Whether a learner is to become a voter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Learner {
    /// It stays a learner until a client promotes it.
    Waits,
    /// It is promoted automatically, once it has caught up.
    Joins {
        /// Its future number of votes.
        votes: u32,
    },
}

/// Why a configuration is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidConfiguration {
    /// No decision would be possible.
    #[error("there is no voter")]
    NoVoters,
    /// A server is listed as both a voter and a learner.
    #[error("{id} is listed as both a voter and a learner")]
    VoterAndLearner {
        /// The member.
        id: NodeId,
    },
    /// The quorums cannot be reached, or do not intersect.
    #[error(
        "{} votes to elect and {} to commit of {total_votes} in all: any two election quorums must intersect, and so must an \
         election quorum and a commit quorum",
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
#[cfg_attr(feature = "serde", serde(try_from = "crate::codec::DecodedConfiguration"))]
pub struct Configuration {
    /// The voters (C-new, while the configuration is joint).
    pub voters: Voters,
    /// The voters that must agree as well while a change runs (C-old).
    pub old_voters: Option<Voters>,
    /// Members that receive the log but have no votes.
    pub learners: BTreeMap<NodeId, Learner>,
    /// Data about each member that all servers should know, such as its address. Raft replicates it
    /// with the configuration and does not read it.
    pub context: BTreeMap<NodeId, Bytes>,
}

impl Configuration {
    /// A plain configuration of voters with one vote each.
    pub fn of_voters(ids: impl IntoIterator<Item = NodeId>) -> Configuration {
        Configuration { voters: Voters::of(ids), ..Configuration::default() }
    }

    /// Whether `id` has a vote, among the new or the old voters.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.halves().any(|voters| voters.contains(id))
    }

    /// Whether `id` is a voter or a learner.
    pub fn is_member(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.learners.contains_key(&id)
    }

    /// Whether it has no members: a joining server has this configuration until it receives another
    /// one.
    pub fn is_empty(&self) -> bool {
        self.halves().all(Voters::is_empty) && self.learners.is_empty()
    }

    /// Whether a change is in progress.
    pub fn is_joint(&self) -> bool {
        self.old_voters.is_some()
    }

    /// Checks that the configuration is valid.
    pub fn check(&self) -> Result<(), InvalidConfiguration> {
        self.halves().try_for_each(Voters::check)?;
        // While joint, an old voter may be about to become a learner.
        match self.learners.keys().find(|&&id| self.voters.contains(id)) {
            Some(&id) => Err(InvalidConfiguration::VoterAndLearner { id }),
            None => Ok(()),
        }
    }

    /// The next configuration towards `target` (paper §6): C-old,new if voters change. Learners
    /// have no votes, so they are added and removed in one step. A member keeps its context if the
    /// target has none for it.
    pub(crate) fn joint_with(&self, target: &Configuration) -> Configuration {
        let old_voters = (self.voters != target.voters).then(|| self.voters.clone());
        let mut context = self.context.clone();
        context.extend(target.context.clone());
        Configuration { old_voters, context, ..target.clone() }.without_unknown_peers()
    }

    /// What follows a joint configuration: C-new.
    pub(crate) fn without_old_voters(&self) -> Configuration {
        Configuration { old_voters: None, ..self.clone() }.without_unknown_peers()
    }

    /// Removes the context of servers that are not members.
    fn without_unknown_peers(self) -> Configuration {
        let mut context = self.context.clone();
        context.retain(|&id, _| self.is_member(id));
        Configuration { context, ..self }
    }

    /// Whether the same servers take part with the same votes, ignoring the context.
    pub fn has_same_members(&self, other: &Configuration) -> bool {
        (&self.voters, &self.old_voters, &self.learners)
            == (&other.voters, &other.old_voters, &other.learners)
    }

    /// All members, each once, in the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let voters = self.halves().flat_map(|voters| voters.iter().map(|(id, _)| id));
        let mut ids: Vec<NodeId> = voters.chain(self.learners.keys().copied()).collect();
        ids.sort_unstable();
        ids.dedup();
        ids.into_iter()
    }

    /// The sets of voters that must each give a quorum: one, or two while joint.
    pub fn halves(&self) -> impl Iterator<Item = &Voters> + '_ {
        std::iter::once(&self.voters).chain(self.old_voters.as_ref())
    }
}

/// `{n1 n2×3 & n3 + n4 n5!}`: the voters, the old voters, the learners; `!` marks one that is to
/// become a voter. The context is not shown.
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
