//! Decides whether a process runs its member, and how it gets a member if it has none.
//!
//! A bootstrap, a restore and a forced recovery all create a cluster of one member. The other
//! processes then join it in the same way as they would after a change of the declared size.

use std::collections::BTreeSet;

use super::action::{Action, Origin};
use super::observation::{Observation, may_be_peers, proves_obsolete};
use super::recovery::{create_at, recover, resume};
use crate::declaration::host_of;
use crate::status::{Data, Status};

pub(crate) fn next_action(seen: &Observation) -> Action {
    choose_action(seen).unwrap_or_else(Action::Wait)
}

/// Returns the next action, or the reason to wait, as all functions below do.
fn choose_action(seen: &Observation) -> Result<Action, String> {
    if let Some(recovery) = seen.pending_recovery() {
        match seen.unanimous() {
            Ok(declaration) => return recover(seen, declaration, recovery),
            // A stopped member does not start: its data may be damaged, and the process must stay
            // up for the recovery.
            Err(why) if seen.own.view.is_none() && is_seconded(seen) => {
                return Err(format!("recovery {} needs all members, but {why}", recovery.number));
            }
            // The recovery may never become possible.
            Err(_) => {}
        }
    }
    match &seen.own.data {
        Some(data) if !seen.contacts().any(|peer| proves_obsolete(peer, data)) => run(seen, data),
        _ if seen.latest_recovery().is_some() => join(seen),
        _ => bootstrap(seen),
    }
}

/// Whether a peer has read the same declaration as this process, and none has read another.
fn is_seconded(seen: &Observation) -> bool {
    let mut reported = seen.others().filter(|peer| peer.declaration.is_some()).peekable();
    reported.peek().is_some() && reported.all(|peer| peer.declaration == seen.own.declaration)
}

/// Whether a waiting process should let a rolling update go on to the other pods, by reporting that
/// it is ready. That is so if no cluster serves, and one is to be created.
///
/// A StatefulSet is updated from its last pod to its first, each when the previous one is ready. An
/// update could otherwise never repair the pods that block a bootstrap or a recovery. The first pod
/// stays unready, so that the update does not appear to be complete.
pub(crate) fn yields_to_update(seen: &Observation) -> bool {
    seen.own_declaration().is_ok_and(|it| it.members[0].name != seen.own.process.name)
        && !seen.all().any(Status::has_quorum)
        && (seen.latest_recovery().is_none() || seen.pending_recovery().is_some())
}

fn run(seen: &Observation, data: &Data) -> Result<Action, String> {
    if let Some(pause) = &data.state.pause {
        return resume(seen, pause).map_err(|why| format!("paused for a recovery: {why}"));
    }
    if data.is_rejected {
        seen.own_declaration()?;
        return Err(format!("the cluster has rejected this member's data. {}", prospect(seen)));
    }
    if seen.own.view.is_none() && is_copied(seen, data) {
        return Err(format!(
            "this data belongs to a cluster at {:?}. If that cluster has moved here, declare \
             a recovery from the survivors. To copy it, delete this data, and declare a restore",
            data.state.member_urls
        ));
    }
    if let Some(peer) = outranking_peer(seen, data) {
        return Err(format!(
            "{} belongs to another cluster than the one in this data directory. Delete the data \
             of the cluster that you do not want",
            peer.process.name
        ));
    }
    Ok(Action::Run)
}

/// Returns a peer with an unrelated cluster that should serve instead of the one in `data`.
///
/// Only a cluster with a quorum stops a running member. But any cluster can keep a member from
/// starting, so that a foreign volume does not take over during an election.
fn outranking_peer<'a>(seen: &'a Observation, data: &Data) -> Option<&'a Status> {
    let rank = |data: &Data| {
        let is_usable = |other: &Data| !other.is_rejected && may_be_peers(other, data);
        let cluster = || seen.all().filter(|it| it.data.as_ref().is_some_and(is_usable));
        let is_running = cluster().any(|status| status.view.is_some());
        let id = data.history.id.map(|id| id.0);
        (cluster().any(Status::has_quorum), cluster().count(), is_running, id)
    };
    let outranks = |other: &Data| {
        !may_be_peers(other, data) && !seen.is_replaced(other) && rank(other) > rank(data)
    };
    seen.others().find(|peer| {
        (peer.has_quorum() || seen.own.view.is_none())
            && peer.declaration == seen.own.declaration
            && peer.data.as_ref().is_some_and(outranks)
    })
}

/// Whether `data` is from a cluster of several members, none of which is declared here. Such a copy
/// must not start: it would dial the original members, and could take the place of one.
fn is_copied(seen: &Observation, data: &Data) -> bool {
    let hosts: BTreeSet<_> = data.state.member_urls.iter().filter_map(|url| host_of(url)).collect();
    let declared = seen.peers.iter().map(|(member, _)| member).chain([&seen.own.process]);
    let mut declared_hosts = declared.filter_map(|member| host_of(&member.peer_url));
    // The list is out of date if the others have moved while this member was down.
    !seen.others().any(|peer| peer.has_quorum() && seen.has_same_history(peer))
        && hosts.len() > 1
        && !declared_hosts.any(|host| hosts.contains(&host))
}

/// Describes what has to happen before this process can join as a new member.
fn prospect(seen: &Observation) -> String {
    let serving = || seen.contacts().filter(|peer| peer.has_quorum());
    let omits_process = |peer: &&Status| {
        peer.declaration.as_ref().is_some_and(|it| !it.contains(&seen.own.process.name))
    };
    if let Some(peer) = serving().find(omits_process) {
        format!("{} serves, but its declaration lacks this process", peer.process.name)
    } else if serving().next().is_some() {
        "The leader will add this process as a new member".to_owned()
    } else {
        format!(
            "No member reports a quorum. If the quorum is lost permanently, declare a recovery \
             with a number above {}",
            seen.spent_recovery()
        )
    }
}

fn join(seen: &Observation) -> Result<Action, String> {
    seen.own_declaration()?;
    if seen.contacts().all(|status| status.data.is_none()) {
        return Err(
            "a cluster has existed, but no member with its data responds. Declare and start \
            the members that have data, or declare a restore. To begin with an empty cluster, stop \
            all members and delete their data directories"
                .to_owned(),
        );
    }
    let offer = |peer: &Status| {
        let view = peer.view.as_ref().filter(|view| view.has_quorum)?;
        let entry = view.find(&seen.own.process).filter(|entry| !entry.has_started())?;
        peer.data.as_ref().filter(|data| !seen.is_replaced(data))?;
        let may_join = seen.own.data.as_ref().is_none_or(|own| proves_obsolete(peer, own));
        may_join.then(|| Action::Join {
            contact: peer.process.clone(),
            applied: view.applied.clone(),
            member_id: entry.id,
        })
    };
    let action = seen.contacts().find_map(offer);
    action.ok_or_else(|| format!("the cluster exists. {}", prospect(seen)))
}

fn bootstrap(seen: &Observation) -> Result<Action, String> {
    // A process that does not respond may hold the only copy of the data.
    let declaration =
        seen.unanimous().map_err(|why| format!("a bootstrap needs all members, but {why}"))?;
    create_at(seen, declaration, &declaration.members[0].name, Origin::Empty)
}
