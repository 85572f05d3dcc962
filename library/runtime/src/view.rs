//! The leader and the members, as one member sees them.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use tenure_raft::{Configuration, NodeId, Term};
use tenure_replica::MemberInfo;
use tokio::sync::watch;

use crate::stream::{Polled, Source};

/// This member's view of the leader. The view may be stale: a deposed leader can take up to an
/// election timeout to notice.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader_id: Option<NodeId>,
    /// This member's current term.
    pub term: Term,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// Whether this member has no vote: it is a learner, or is not in the active configuration.
    pub is_learner: bool,
    /// Whether this member is a read replica: a learner that is never promoted.
    pub is_read_replica: bool,
    /// Whether no leader is known only because a leadership transfer is in progress.
    pub awaits_successor: bool,
    /// The time for which this member has lacked an entry that another member has applied. Its
    /// writes and linearizable reads take at least that long. The time is rounded down to half
    /// seconds, and stops growing when the member [is lagging](Self::is_lagging).
    pub lag: Duration,
    /// Whether the [lag](Self::lag) has reached the request timeout, so that this member completes
    /// no writes or linearizable reads in time.
    pub is_lagging: bool,
    /// Whether one call of the state machine or its database has been running for the request
    /// timeout, so that this member completes no request.
    pub is_stalled: bool,
}

impl Leadership {
    /// Whether a leader is known, or is about to take over in a leadership transfer, and this
    /// member is not [stalled](Self::is_stalled). Health checks should use this method, so that a
    /// transfer does not look like an outage.
    pub fn is_available(&self) -> bool {
        (self.leader_id.is_some() || self.awaits_successor) && !self.is_stalled
    }
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ClusterMember {
    /// The member's id.
    pub id: NodeId,
    /// The member's name; empty for an added member until its first start.
    pub name: String,
    /// The URLs at which the other members reach this member.
    pub peer_urls: Vec<String>,
    /// The addresses that the member has published for clients: see
    /// [`Options::client_urls`](crate::Options::client_urls()).
    pub client_urls: Vec<String>,
    /// The member's [election priority](crate::Member::set_election_priority).
    pub election_priority: u32,
    /// Whether the member is a learner (non-voting).
    pub is_learner: bool,
    /// Whether the member is a read replica: a learner that is never promoted.
    pub is_read_replica: bool,
}

impl ClusterMember {
    pub(crate) fn all(configuration: &Configuration) -> Vec<ClusterMember> {
        let member = |id| {
            let MemberInfo { name, peer_urls, client_urls, election_priority, .. } =
                MemberInfo::from_configuration(configuration, id);
            ClusterMember {
                id,
                name,
                peer_urls,
                client_urls,
                election_priority,
                is_learner: !configuration.is_voter(id),
                is_read_replica: configuration.is_read_replica(id),
            }
        };
        configuration.members().map(member).collect()
    }
}

/// A change of the leadership or the membership, as returned by [`Changes::next`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Change {
    /// The leader or the term has changed.
    Leadership(Leadership),
    /// The membership has changed to this list.
    Members(Vec<ClusterMember>),
}

/// A [`Stream`] of leadership and membership changes. The stream begins with the current values. A
/// reader that falls behind gets only the latest values.
pub struct Changes(Polled<Watchers>);

struct Watchers {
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
        Changes(Polled::new(Watchers { leadership, members }))
    }

    /// Waits for the next change. Returns `None` once the member has stopped. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Change> {
        poll_fn(|context| self.0.poll_next(context)).await
    }
}

impl Stream for Changes {
    type Item = Change;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Change>> {
        self.get_mut().0.poll_next(context)
    }
}

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

impl Source for Watchers {
    type Item = Change;

    async fn next(&mut self) -> Option<Change> {
        tokio::select! {
            biased;
            Ok(()) = self.members.changed() => {
                Some(Change::Members(self.members.borrow_and_update().clone()))
            }
            Ok(()) = self.leadership.changed() => {
                Some(Change::Leadership(*self.leadership.borrow_and_update()))
            }
            else => None,
        }
    }
}
