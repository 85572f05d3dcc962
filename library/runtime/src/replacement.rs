//! Replaces a member that has lost its data, at its own request: see
//! [`Options::replace_if_lost`](crate::Options::replace_if_lost()).
//!
//! The steps are those of an operator, and pass the same checks of the leader.

use std::sync::Weak;

use tenure_raft::{Learner, NodeId};
use tenure_replica::{ChangeFailure, ChangeRefusal, MemberChange, MemberInfo, Replica};
use tokio::sync::mpsc::Receiver;

use crate::event_loop::requests::Request;
use crate::shared::Shared;

/// The maximum number of attempts of one step, each of which may take the request timeout.
const MAX_ATTEMPTS: usize = 8;

/// Replaces the members whose ids arrive in `requests`, until this member has stopped.
pub(crate) async fn serve(shared: Weak<Shared>, mut requests: Receiver<NodeId>) {
    while let Some(lost) = requests.recv().await
        && let Some(shared) = shared.upgrade()
    {
        if let Err(error) = replace(&shared, lost).await {
            tracing::warn!(member = %lost, %error, "cannot replace a member that has lost its data");
        }
        // A request that has waited meanwhile may be out of date.
        let _ = requests.try_recv();
    }
}

async fn replace(member: &Shared, lost: NodeId) -> Result<(), ChangeFailure> {
    let configuration = member.query(Request::Status, Replica::status).await?.configuration;
    if !configuration.is_member(lost) || lost == member.identity.member_id {
        return Ok(());
    }
    let MemberInfo { peer_urls, election_priority, .. } =
        MemberInfo::from_configuration(&configuration, lost);
    let votes =
        configuration.voters.iter().find(|&(id, _)| id == lost).map_or(1, |(_, votes)| votes);
    let learner = configuration.learners.get(&lost).copied().unwrap_or(Learner::Joins { votes });
    tracing::warn!(member = %lost, "replacing a member that has lost its data");
    // The removal is not repeated: the member may have found its data meanwhile.
    if let Err(error) = member.change_members(MemberChange::Remove { id: lost }, false, None).await
        && !is_removed(member, lost).await
    {
        return Err(error);
    }
    let id = NodeId::new(member.host.random().max(1)).expect("not zero");
    match change(member, MemberChange::Add { id, peer_urls, learner }).await {
        Ok(()) if election_priority > 0 => {
            change(member, MemberChange::SetPriority { id, priority: election_priority }).await
        }
        Ok(()) | Err(ChangeFailure::Refused(ChangeRefusal::PeerUrlExists)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether the member `id` is known to have been removed.
async fn is_removed(member: &Shared, id: NodeId) -> bool {
    for _ in 0..MAX_ATTEMPTS {
        let read = member.query(Request::Read, move |it| !it.applied_configuration().is_member(id));
        if let Ok(is_removed) = read.await {
            return is_removed;
        }
    }
    false
}

/// Makes a change, and repeats it while its outcome is unknown.
async fn change(member: &Shared, change: MemberChange) -> Result<(), ChangeFailure> {
    let mut result = Ok(());
    for _ in 0..MAX_ATTEMPTS {
        result = member.change_members(change.clone(), false, None).await;
        if !matches!(result, Err(ChangeFailure::Failed(_))) {
            break;
        }
    }
    result
}
