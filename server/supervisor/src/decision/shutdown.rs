//! Decides whether a member that was asked to stop must keep running for the quorum's sake.
//!
//! Kubernetes stops all surplus pods at once when a StatefulSet shrinks, and continues a rolling
//! update while a pod with a lower ordinal is down. These rules protect only availability: a member
//! can be killed at any time without losing data.

use super::observation::Observation;
use super::quorum::is_quorum;
use crate::declaration::Declaration;
use crate::status::{Poll, Shutdown, Status, View};

/// Returns the reason why the member must not stop yet, or `None` if it may stop.
pub(crate) fn reason_to_stay(seen: &Observation) -> Option<&'static str> {
    let own = &seen.own;
    let view = own.view.as_ref()?;
    if !view.find(&own.process)?.is_voter {
        return None;
    }
    if let Some(declaration) = seen.declaration()
        && view.voters().any(|voter| !voter.is_declared_in(declaration))
        && !is_outvoted(seen, view, declaration)
    {
        return Some("the members that are no longer declared must be removed first");
    }
    // With fewer than three members, every restart interrupts the service.
    let is_redundant = seen.peers.len() >= 2;
    let any_continues = seen.peers.iter().any(|(_, poll)| match poll {
        Poll::Status(peer) => peer.view.is_some() && peer.shutdown.is_none(),
        Poll::Unreadable(_) => true,
        Poll::Silent(_) => false,
    });
    let remaining = seen.peers.iter().filter(|(_, poll)| remains(poll, own));
    let remaining: Vec<_> = remaining.filter_map(|(peer, _)| Some(view.find(peer)?.id)).collect();
    let keeps_quorum = is_quorum(&view.configuration, &remaining);
    (is_redundant && any_continues && !keeps_quorum)
        .then_some("the other members that are up would have no quorum")
}

/// Whether a quorum that will stay up has read other members, so that no removal is to be expected.
fn is_outvoted(seen: &Observation, view: &View, declaration: &Declaration) -> bool {
    let disagrees = |peer: &&Status| {
        peer.declaration.as_ref().is_some_and(|other| !other.has_same_members(declaration))
            && peer.has_quorum()
            && peer.shutdown.is_none()
    };
    let peers = seen.contacts().filter(disagrees);
    let ids: Vec<_> = peers.filter_map(|peer| Some(view.find(&peer.process)?.id)).collect();
    declaration.contains(&seen.own.process.name) && is_quorum(&view.configuration, &ids)
}

/// Whether a peer is up, and will stay up if this process exits.
fn remains(poll: &Poll, own: &Status) -> bool {
    let peer = match poll {
        Poll::Status(peer) => peer,
        Poll::Unreadable(_) => return true,
        Poll::Silent(_) => return false,
    };
    let stays = match peer.shutdown {
        None => true,
        Some(Shutdown::Requested) => false,
        // Of two members that wait for each other, the one with the greater name stops first.
        Some(Shutdown::Deferred) => peer.process.name < own.process.name,
    };
    stays && peer.has_quorum()
}
