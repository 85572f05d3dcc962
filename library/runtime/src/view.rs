//! The leader and the members, as one member sees them.

use tenure_raft::{Configuration, NodeId};
use tenure_replica::MemberInfo;
use tokio::sync::watch;

/// The leader as known to this member. It may be stale: a deposed leader finds out up to an
/// election timeout later.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader_id: Option<NodeId>,
    /// This member's term.
    pub raft_term: u64,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// Whether this member has no vote: it is a learner, or is not in the active configuration.
    pub is_learner: bool,
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ClusterMember {
    /// Its id.
    pub id: NodeId,
    /// Its name; empty from when it is added until it has started.
    pub name: String,
    /// Where the other members reach it.
    pub peer_urls: Vec<String>,
    /// See [`Options::client_urls`](field@crate::Options::client_urls).
    pub client_urls: Vec<String>,
    /// Whether it is a learner (non-voting).
    pub is_learner: bool,
}

impl ClusterMember {
    pub(crate) fn all(configuration: &Configuration) -> Vec<ClusterMember> {
        let member = |id| {
            let MemberInfo { name, peer_urls, client_urls, .. } = MemberInfo::of(configuration, id);
            ClusterMember {
                id,
                name,
                peer_urls,
                client_urls,
                is_learner: !configuration.is_voter(id),
            }
        };
        configuration.members().map(member).collect()
    }
}

/// An item of [`Changes`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Change {
    /// The leader or the term has changed.
    Leadership(Leadership),
    /// The membership has changed to this list.
    Members(Vec<ClusterMember>),
}

/// A stream of changes of the leader and the members. It begins with the current values. A reader
/// that falls behind gets only the latest ones.
pub struct Changes {
    leadership: watch::Receiver<Leadership>,
    members: watch::Receiver<Vec<ClusterMember>>,
}

impl Changes {
    pub(crate) fn new(
        mut leadership: watch::Receiver<Leadership>,
        mut members: watch::Receiver<Vec<ClusterMember>>,
    ) -> Changes {
        leadership.mark_changed();
        members.mark_changed();
        Changes { leadership, members }
    }

    /// The next change; none when the member has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Change> {
        tokio::select! {
            biased;
            Ok(()) = self.members.changed() => Some(Change::Members(self.members.borrow_and_update().clone())),
            Ok(()) = self.leadership.changed() => Some(Change::Leadership(*self.leadership.borrow_and_update())),
            else => None,
        }
    }
}
