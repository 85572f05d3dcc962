//! The handshake decision: whether two processes are members of the same cluster, and which of them
//! is at fault if they are not.
//!
//! A member never orders a peer to stop. It only sends its record of the peer, and the peer
//! compares that record with its *current* data. A stale record therefore cannot stop a member that
//! has lost no data.

use tenure_raft::{Configuration, EntryId, NodeId};

use super::{Hello, Incarnation, InitialState, Pin, Relation};
use crate::{MemberInfo, OptionNames};

/// The facts about a member's own data that [`judge`] needs in addition to the member's [`Hello`].
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct OwnData<'a> {
    /// The random ids of the member's latest starts, ending with the current start.
    pub incarnation_ids: &'a [u64],
    /// The member's current term, and the last durable index of its log.
    pub durable: EntryId,
    /// Whether the member's log lacks the entry that the peer names in [`Pin::committed`].
    pub lacks_committed: bool,
    /// Whether the member has taken no part in Raft yet, so that it has no votes or entries to
    /// lose.
    pub is_new: bool,
    /// Whether the member bootstrapped its cluster, rather than joining an existing cluster.
    pub is_founder: bool,
    /// Whether the member's removal is committed in its own log. The member then sends its last
    /// responses, and stops by itself.
    pub is_leaving: bool,
    /// Whether the member's cluster has removed the member that has forced the peer's history.
    pub has_removed_survivor: bool,
    /// Whether this member's cluster has recently had a leader, and the peer is neither one of its
    /// members nor was dialed at the address of one.
    pub serves_without_peer: bool,
}

/// A member's decision on a new connection, after it has received the peer's [`Hello`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The member uses the connection, provided that the peer accepts it too.
    Accept,
    /// The member closes the connection, and keeps running.
    Refuse(Mismatch),
    /// The member stops permanently, because its own data directory is invalid.
    Stop(IdentityFault),
}

/// The reason why a member rejects a connection with a peer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.message(&OptionNames::DEFAULT))]
#[non_exhaustive]
pub enum Mismatch {
    /// The cluster ids differ.
    Cluster {
        /// This member's cluster id.
        own: u64,
        /// The peer's cluster id.
        peers: u64,
    },
    /// The peer expects another member at this address, or is this member itself.
    Member {
        /// This member's id.
        own: NodeId,
        /// The member id that the peer expects at this address.
        expected: NodeId,
    },
    /// The names of the state machines differ.
    StateMachine(String, String),
    /// The two members belong to separate clusters that have the same cluster id (their
    /// histories differ), and neither cluster is known to be the wrong one.
    History,
    /// The clusters of the two members began with different initial states.
    InitialState,
    /// The member with this id, which is either end of the connection, was removed from the
    /// cluster.
    Removed(NodeId),
    /// The member with this id, which is either end of the connection, uses another data directory
    /// than the other end has recorded for it.
    Directory(NodeId),
}

impl Mismatch {
    /// Returns the error message, which refers to options by `names`. `Display` uses the default
    /// names.
    pub fn message(&self, names: &OptionNames) -> String {
        match self {
            Self::Cluster { own, peers } => format!(
                "cluster ID mismatch: {peers:x} instead of {own:x}. A member that was added must \
                 first be started with an empty data directory, and as joining an existing cluster"
            ),
            Self::Member { own, expected } => {
                format!("this is member {:x}, not {:x}", own.as_u64(), expected.as_u64())
            }
            Self::StateMachine(own, peers) => {
                format!("the two members run different state machines: {own:?} and {peers:?}")
            }
            Self::History => format!(
                "the two members have different histories: they belong to two clusters with one \
                 cluster ID. Stop all members of the one that is not wanted. If the other one has \
                 no quorum, restart one of its members with {}",
                names.force_new_cluster
            ),
            Self::InitialState => {
                "the two members were not restored from the same snapshot".to_owned()
            }
            Self::Removed(id) => format!("member {:x} was removed from the cluster", id.as_u64()),
            Self::Directory(id) => {
                format!("member {:x} previously used another data directory", id.as_u64())
            }
        }
    }
}

/// The reason why a data directory is permanently invalid for its member. Each variant names the
/// peer whose message revealed the fault.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message(&OptionNames::DEFAULT))]
pub enum IdentityFault {
    /// The member has previously run with a different data directory.
    Wiped(NodeId),
    /// The data directory is an older copy: it lacks a start of this member that a peer has seen,
    /// or entries that this member had acknowledged.
    RolledBack(NodeId),
    /// The member has committed entries that the leader does not have.
    OtherLog(NodeId),
    /// The member has missed so many terms that the leader cannot tell whether it has the member's
    /// committed entries.
    Outdated(NodeId),
    /// The member was removed from the cluster.
    Removed(NodeId),
    /// The member's data was wiped, and it has bootstrapped a second cluster with other members.
    SecondCluster(NodeId),
    /// The member is new, and the peer's cluster began with a different initial state.
    OtherInitialState(NodeId),
    /// The member is new, and the peer's cluster runs a different state machine.
    OtherStateMachine {
        /// The peer that runs the other state machine.
        by: NodeId,
        /// The name of the peer's state machine.
        cluster: String,
        /// The name of this member's state machine.
        own: String,
    },
}

impl IdentityFault {
    /// Returns the error message, which refers to options by `names`. `Display` uses the default
    /// names.
    pub fn message(&self, names: &OptionNames) -> String {
        let OptionNames { force_new_cluster, join_existing, .. } = names;
        let otherwise_replace = format!(
            "Otherwise remove this member from the cluster, empty its data directory and add it \
             again. If the cluster has no quorum, stop all members, and restart the one with the \
             latest data with {force_new_cluster}"
        );
        match self {
            Self::Wiped(by) => format!(
                "this member has already been bootstrapped: member {:x} knows it with another data \
                 directory, so its disk was emptied or replaced. If that directory still exists, \
                 start the member on it. {otherwise_replace}. To restore the whole cluster from a \
                 snapshot, stop all of its old members first, and restore into new directories",
                by.as_u64()
            ),
            Self::RolledBack(by) => format!(
                "the data directory of this member was rolled back to an older copy: member {:x} \
                 has seen it with later data. If that data still exists, and this copy has never \
                 joined a quorum, start the member on it. {otherwise_replace}",
                by.as_u64()
            ),
            Self::OtherLog(by) => format!(
                "this member's log has diverged from that of its leader, member {:x}: a member was \
                 rolled back to an older copy of its data, and has formed a quorum. Each of the \
                 two may have acknowledged writes that the other lacks, so keep both data \
                 directories. To continue with this member's data, stop all members, and restart \
                 it with {force_new_cluster}. {otherwise_replace}",
                by.as_u64()
            ),
            Self::Outdated(by) => format!(
                "this member has missed hundreds of elections, so its leader, member {:x}, cannot \
                 verify that it has this member's writes. If the other members were ever rolled \
                 back to older copies of their data, keep this data directory. {otherwise_replace}",
                by.as_u64()
            ),
            Self::Removed(by) => format!(
                "the member has been permanently removed from the cluster, as member {:x} reports. \
                 To add it again, empty its data directory, and start it with {join_existing}. If \
                 the cluster was forced from another member, this data may have writes that it \
                 lacks",
                by.as_u64()
            ),
            Self::SecondCluster(by) => format!(
                "this member has already been bootstrapped: member {:x} has another history, with \
                 other data at this address. One of the two clusters was bootstrapped by members \
                 that had lost their data. Keep all data directories, stop all members, restart \
                 one that has the right data with {force_new_cluster}, and add the others to it \
                 with empty directories",
                by.as_u64()
            ),
            Self::OtherInitialState(by) => format!(
                "member {:x} belongs to a cluster that began with another state. All members of a \
                 restored cluster must be restored from the same snapshot, with the same options, \
                 after all old members were stopped. Delete this data directory, and restore it \
                 again",
                by.as_u64()
            ),
            Self::OtherStateMachine { by, cluster, own } => format!(
                "member {:x} runs the state machine {cluster:?}, not {own:?}. Delete this data \
                 directory, and start the right program",
                by.as_u64()
            ),
        }
    }

    /// Whether the directory holds valid data of the cluster, so that an operator may force a new
    /// cluster from it.
    pub fn leaves_data(&self) -> bool {
        matches!(
            self,
            Self::RolledBack(_)
                | Self::OtherLog(_)
                | Self::Outdated(_)
                | Self::Removed(_)
                | Self::SecondCluster(_)
        )
    }
}

/// Decides whether a member accepts a peer, rejects it, or must itself stop. `own` is the hello
/// that the member would send to that peer now, and `peer` is the hello that it has received.
pub fn judge(own: &Hello, data: OwnData<'_>, peer: &Hello) -> Verdict {
    match compare(own, data, peer) {
        Verdict::Stop(IdentityFault::Removed(_)) if lacks_standing(own, data, peer) => {
            Verdict::Refuse(Mismatch::History)
        }
        verdict => verdict,
    }
}

/// Whether `peer` has another history, and no standing to declare this member removed. It may
/// belong to a recovery drill on a copy of the cluster's data, which looks like a real recovery.
fn lacks_standing(own: &Hello, data: OwnData<'_>, peer: &Hello) -> bool {
    // If this member had been forced, it would have the new history. So its copy was.
    let is_from_own_copy =
        peer.history.forced_by == Some(own.from) && own.history.forced_by != Some(own.from);
    match own.history.compare(&peer.history) {
        Relation::ReplacedBy => data.serves_without_peer || is_from_own_copy,
        // The forced member had other data. A founder that is wiped gets the same id again.
        Relation::Unrelated => data.serves_without_peer,
        _ => false,
    }
}

/// Returns the verdict for a peer whose word counts.
fn compare(own: &Hello, data: OwnData<'_>, peer: &Hello) -> Verdict {
    let by = peer.from;
    if peer.cluster_id != own.cluster_id {
        return Verdict::Refuse(Mismatch::Cluster { own: own.cluster_id, peers: peer.cluster_id });
    }
    let relation = own.history.compare(&peer.history);
    if peer.to != own.from || by == own.from {
        // A founder's id is derived from its address. If another history has a different member at
        // this address, this founder was replaced in that history, possibly before the peer joined.
        // A forced history is judged on the peer's next hello instead.
        let was_replaced = data.is_founder
            && by != own.from
            && relation == Relation::Unrelated
            && peer.history.forced_by.is_none();
        return if was_replaced && may_be_accident(own, peer) {
            Verdict::Stop(IdentityFault::SecondCluster(by))
        } else {
            Verdict::Refuse(Mismatch::Member { own: own.from, expected: peer.to })
        };
    }
    // A peer has a history id only if a quorum has agreed with it.
    let is_outvoted = data.is_new && peer.history.id.is_some();
    if peer.state_machine != own.state_machine {
        let own = own.state_machine.clone();
        let cluster = peer.state_machine.clone();
        return if is_outvoted {
            Verdict::Stop(IdentityFault::OtherStateMachine { by, cluster, own })
        } else {
            Verdict::Refuse(Mismatch::StateMachine(own, cluster))
        };
    }
    match relation {
        // A member that this cluster has removed cannot speak for it, even if it was forced.
        Relation::ReplacedBy if data.has_removed_survivor => Verdict::Refuse(Mismatch::History),
        Relation::ReplacedBy => Verdict::Stop(IdentityFault::Removed(by)),
        Relation::Replaces => Verdict::Refuse(Mismatch::Removed(by)),
        Relation::Unrelated => judge_unrelated(own, peer),
        Relation::Same | Relation::Undecided | Relation::OtherInitialState => {
            judge_directories(own, data, peer, relation)
        }
    }
}

/// Returns the verdict for two members that have the same history, or do not both know theirs yet.
fn judge_directories(own: &Hello, data: OwnData<'_>, peer: &Hello, relation: Relation) -> Verdict {
    let by = peer.from;
    let is_empty = own.history.initial_state == InitialState::Empty;
    let is_believed = match own.history.id {
        // The peer may belong to another history without knowing it yet.
        Some(_) => peer.history.id.is_some(),
        None => data.is_new || !knows_other_directory(own, peer),
    };
    // A member that was wiped has lost its initial state too, so an empty one is no mismatch.
    if is_believed && (is_empty || relation != Relation::OtherInitialState) {
        if peer.is_removed && data.is_leaving {
            return Verdict::Refuse(Mismatch::Removed(own.from));
        }
        if peer.is_removed {
            return Verdict::Stop(IdentityFault::Removed(by));
        }
        if knows_other_directory(peer, own) {
            return Verdict::Stop(IdentityFault::Wiped(by));
        }
    }
    if relation == Relation::OtherInitialState {
        // Empty members must not stop a member that was restored from a backup.
        let yields =
            own.history.id.is_none() && data.is_new && (peer.history.id.is_some() || is_empty);
        return if yields {
            Verdict::Stop(IdentityFault::OtherInitialState(by))
        } else {
            Verdict::Refuse(Mismatch::InitialState)
        };
    }
    if peer
        .pin
        .is_some_and(|pin| pin.directory_id == own.directory_id && data.lacks(own.incarnation, pin))
    {
        Verdict::Stop(IdentityFault::RolledBack(by))
    } else if own.is_removed {
        Verdict::Refuse(Mismatch::Removed(by))
    } else if knows_other_directory(own, peer) {
        Verdict::Refuse(Mismatch::Directory(by))
    } else if knows_other_directory(peer, own) {
        Verdict::Refuse(Mismatch::Directory(own.from))
    } else {
        Verdict::Accept
    }
}

/// Returns the verdict for two members with unrelated histories. This member stops only if its own
/// cluster was bootstrapped by accident, by members that had lost their data.
fn judge_unrelated(own: &Hello, peer: &Hello) -> Verdict {
    let may_be_accident = may_be_accident(own, peer);
    if may_be_accident && peer.history.forced_by.is_some() {
        Verdict::Stop(IdentityFault::Removed(peer.from))
    } else if may_be_accident && knows_other_directory(peer, own) {
        Verdict::Stop(IdentityFault::SecondCluster(peer.from))
    } else {
        Verdict::Refuse(Mismatch::History)
    }
}

/// Whether this member's cluster may have been bootstrapped by accident, by members that had lost
/// their data.
///
/// A restored or forced cluster is deliberate. The result is also false if this member knows the
/// peer with another data directory: if both were replaced, either may be the original.
fn may_be_accident(own: &Hello, peer: &Hello) -> bool {
    own.history.initial_state == InitialState::Empty
        && own.history.forced_by.is_none()
        && !knows_other_directory(own, peer)
}

/// Whether the sender of `witness` has recorded another data directory for the sender of `subject`.
fn knows_other_directory(witness: &Hello, subject: &Hello) -> bool {
    witness.pin.is_some_and(|pin| pin.directory_id != subject.directory_id)
}

impl OwnData<'_> {
    /// Whether this data directory was rolled back, according to what a peer remembers about this
    /// member (`pin`): a process start that the directory has no record of, or acknowledged entries
    /// that its log lacks.
    fn lacks(&self, current: Incarnation, pin: Pin) -> bool {
        // Restarting an old copy repeatedly raises its incarnation number, but never gives it the
        // start id that the peer has recorded.
        let has_had = |seen: Incarnation| {
            let age = current
                .number
                .checked_sub(seen.number)
                .map(|age| usize::try_from(age).unwrap_or(usize::MAX));
            age.is_some_and(|age| {
                self.incarnation_ids.iter().rev().nth(age).is_none_or(|&id| id == seen.id)
            })
        };
        // Entries that were acknowledged to a leader are truncated only in a later term.
        !pin.incarnation.is_none_or(has_had)
            || self.durable < pin.acknowledged
            || self.lacks_committed
    }
}

/// Returns the other member that `name` or `urls` identify, if a process with these settings was
/// started on the data directory of `own_id` by mistake.
///
/// Returns `None` if either the name or one peer URL matches `own_id`, because a member may be
/// renamed, or may move to another member's address.
pub fn owner_named_by(
    configuration: &Configuration,
    own_id: NodeId,
    name: &str,
    urls: &[String],
) -> Option<NodeId> {
    let is_named = |id: &NodeId| {
        let member = MemberInfo::from_configuration(configuration, *id);
        member.name == name || member.peer_urls.iter().any(|url| urls.contains(url))
    };
    if !configuration.is_member(own_id) || is_named(&own_id) {
        return None;
    }
    configuration.members().find(is_named)
}

#[cfg(test)]
mod tests;
