//! Decides which membership changes bring a running cluster closer to its declaration.

use std::num::NonZeroU32;

use tenure_runtime::NodeId;

use super::observation::{Observation, proves_obsolete};
use super::quorum::{check_agreement, is_quorum};
use crate::declaration::Declaration;
use crate::status::{ListedMember, Poll, Status, View};

/// A change of the membership.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// Add a learner, which Raft promotes when it has caught up.
    Add {
        peer_url: String,
        votes: u32,
    },
    SetPriority {
        id: u64,
        priority: u32,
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
        if check_agreement(seen, view, declaration).is_ok() {
            changes.extend(remove_undeclared(seen, view, declaration));
            changes.extend(set_priorities(view, declaration));
        }
    }
    changes
}

/// Returns the reason why a running member does not follow this process's declaration, if any.
pub(crate) fn warning(seen: &Observation) -> Option<String> {
    let declaration = seen.declaration()?;
    if let Some(recovery) = &declaration.recovery
        && Some(recovery.number) > seen.latest_recovery()
    {
        let number = recovery.number;
        let refused = seen.own.recoveries.refused;
        if number <= refused {
            return Some(format!(
                "recovery {number} was refused, so only the declared members apply. Remove it from \
                 the declaration, or give it a number above {refused}"
            ));
        }
        return seen.unanimous().err().map(|why| format!("recovery {number} waits: {why}"));
    }
    let view = seen.own.view.as_ref().filter(|view| view.has_quorum)?;
    let differs = view.members.iter().any(|entry| !entry.is_declared_in(declaration))
        || !set_priorities(view, declaration).is_empty();
    if differs && let Err(why) = check_agreement(seen, view, declaration) {
        return Some(format!("the members differ from the declaration, but {why}"));
    }
    let (_, votes) =
        view.configuration.voters.iter().find(|(id, _)| {
            seen.own.data.as_ref().is_some_and(|data| data.member_id == id.as_u64())
        })?;
    let declared = declared_votes(&seen.own, &seen.own)?;
    (votes != declared).then(|| {
        format!(
            "this member has {votes} votes, but is declared with {declared}. It gets those when it \
             is removed and joins again"
        )
    })
}

/// The votes of `member` in the declaration that `reader` has read; `None` if it is not declared.
fn declared_votes(reader: &Status, member: &Status) -> Option<u32> {
    let declared = reader.declaration.as_ref()?.find(&member.process.name)?;
    Some(declared.votes.map_or(1, NonZeroU32::get))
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
        let votes = declared_votes(peer, peer)?;
        let is_agreed = declared_votes(own, peer) == Some(votes);
        return (needs_member && is_agreed && peer.shutdown.is_none())
            .then_some(Change::Add { peer_url, votes });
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

fn set_priorities(view: &View, declaration: &Declaration) -> Vec<Change> {
    let change = |entry: &ListedMember| {
        let priority = declaration.find(&entry.name)?.priority?;
        (priority != entry.priority).then_some(Change::SetPriority { id: entry.id, priority })
    };
    view.voters().filter_map(change).collect()
}

fn remove_undeclared(seen: &Observation, view: &View, declaration: &Declaration) -> Vec<Change> {
    let own = &seen.own;
    // If the declaration exchanges members, the new ones become voters before the old ones leave.
    let has_spare_voter = view.voters().count() > declaration.members.len();
    let mut leaving: Vec<_> = view.members.iter().collect();
    leaving
        .retain(|entry| !entry.is_declared_in(declaration) && (has_spare_voter || !entry.is_voter));
    leaving.retain(|entry| !entry.is_voter || keeps_quorum(seen, view, entry));
    // The leader leaves last, so that the leadership changes only once.
    leaving.sort_by_key(|entry| entry.is(&own.process));
    let reason = "it is not declared";
    leaving.iter().map(|it| Change::Remove { id: it.id, name: it.name.clone(), reason }).collect()
}

/// Whether the voters that serve are a quorum without `leaving`. Raft checks that too, but it still
/// counts a member that has just stopped, and that member may have lost its data.
fn keeps_quorum(seen: &Observation, view: &View, leaving: &ListedMember) -> bool {
    let serving = seen.contacts().chain([&seen.own]).filter(|status| status.has_quorum());
    // The restart that enables TLS, and makes the status readable, waits for this removal.
    let unreadable = seen.peers.iter().filter(|(_, poll)| matches!(poll, Poll::Unreadable(_)));
    let up = serving.map(|status| &status.process).chain(unreadable.map(|(peer, _)| peer));
    let up: Vec<_> = up.filter_map(|process| Some(view.find(process)?.id)).collect();
    let mut after = view.configuration.clone();
    after.voters = after.voters.without_voter(NodeId::new(leaving.id).expect("an id is not zero"));
    is_quorum(&after, &up)
}
