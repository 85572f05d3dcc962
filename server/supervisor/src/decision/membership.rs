//! Decides which membership changes bring a running cluster closer to its declaration.

use super::observation::{Observation, proves_obsolete};
use crate::declaration::Declaration;
use crate::status::{Poll, Status, View};

/// A change of the membership.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// Add a learner, which Raft promotes when it has caught up.
    Add {
        peer_url: String,
    },
    Update {
        id: u64,
        peer_url: String,
    },
    Remove {
        id: u64,
        name: String,
        reason: &'static str,
    },
}

/// Returns the changes that this member should request, in order of preference. Only the first that
/// succeeds may be made. Raft refuses a change after which the reachable voters are no quorum.
pub(crate) fn needed_changes(seen: &Observation) -> Vec<Change> {
    let own = &seen.own;
    let Some(view) = own.view.as_ref().filter(|view| view.has_quorum) else { return Vec::new() };
    let Some(declaration) = seen.declaration() else { return Vec::new() };
    let mut changes = Vec::new();
    // Each member updates its own URL, because the leader may be unable to reach the new one.
    changes.extend(update_url(own, view));
    if view.is_leader {
        changes.extend(seen.others().filter_map(|peer| admit(own, view, peer)));
        changes.extend(remove_undeclared(seen, view, declaration));
    }
    changes
}

/// Whether a bootstrapped or recovered cluster may serve clients. Until it has a second voter, a
/// write would be acknowledged when it is on one disk only.
pub(crate) fn is_founded(seen: &Observation) -> bool {
    let is_single = seen.declaration().is_some_and(|declaration| declaration.members.len() == 1);
    is_single || seen.own.view.as_ref().is_some_and(|view| view.voters().count() > 1)
}

fn update_url(status: &Status, view: &View) -> Option<Change> {
    let entry = view.find(&status.process)?;
    let peer_url = status.process.peer_url.clone();
    (!entry.peer_urls.contains(&peer_url)).then_some(Change::Update { id: entry.id, peer_url })
}

/// Returns the next change that gives `peer` a member, if it reports that it has no usable one.
///
/// `view` is older than the peer's status. So if the view shows that the peer's member has started,
/// and the peer reports an empty directory, the data was lost; it is not about to be written.
fn admit(own: &Status, view: &View, peer: &Status) -> Option<Change> {
    let needs_member = peer.data.as_ref().is_none_or(|data| proves_obsolete(own, data));
    let Some(entry) = view.find(&peer.process) else {
        let peer_url = peer.process.peer_url.clone();
        return (needs_member && peer.shutdown.is_none()).then_some(Change::Add { peer_url });
    };
    let remove = |reason| Change::Remove { id: entry.id, name: peer.process.name.clone(), reason };
    if peer.data.as_ref().is_some_and(|data| data.member_id == entry.id && data.is_rejected) {
        Some(remove("its data was rejected"))
    } else if needs_member && entry.has_started() {
        Some(remove("it has lost its data"))
    } else {
        update_url(peer, view)
    }
}

fn remove_undeclared(seen: &Observation, view: &View, declaration: &Declaration) -> Vec<Change> {
    let own = &seen.own;
    // If the declaration exchanges members, the new ones become voters before the old ones leave.
    let has_spare_voter = view.voters().count() > declaration.members.len();
    let mut leaving: Vec<_> = view.members.iter().collect();
    leaving
        .retain(|entry| !entry.is_declared_in(declaration) && (has_spare_voter || !entry.is_voter));
    leaving.retain(|entry| !entry.is_voter || keeps_quorum(seen, view, declaration));
    // The leader leaves last, so that the leadership changes only once.
    leaving.sort_by_key(|entry| entry.is(&own.process));
    let reason = "it is not declared";
    leaving.iter().map(|it| Change::Remove { id: it.id, name: it.name.clone(), reason }).collect()
}

/// Whether a quorum remains without one undeclared voter. Raft checks that too, but it still counts
/// a member that has just stopped, and that member may have lost its data.
///
/// Undeclared voters are not polled, so only Raft's check covers them.
fn keeps_quorum(seen: &Observation, view: &View, declaration: &Declaration) -> bool {
    let peers = seen.peers.iter().filter_map(|(peer, poll)| match poll {
        Poll::Status(status) => status.has_quorum().then_some(&status.process),
        // The restart that enables TLS, and makes the status readable, waits for this removal.
        Poll::Unreadable(_) => Some(peer),
        Poll::Silent(_) => None,
    });
    let up: Vec<_> = peers.chain([&seen.own.process]).collect();
    let declared = view.voters().filter(|entry| entry.is_declared_in(declaration));
    let down = declared.filter(|entry| !up.iter().any(|process| entry.is(process))).count();
    2 * down + 1 < view.voters().count()
}
