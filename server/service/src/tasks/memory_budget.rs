//! Publishes this member's memory budget through the log. The smallest budget limits the size of
//! the store's in-memory index on all members, so that a write is rejected everywhere before it
//! exhausts the memory of any member.

use std::time::Duration;

use tenure_kv::{KvReplica, Replica};
use tenure_store::ClusterCommand;
use tokio::time::{sleep, timeout};

use crate::service::Service;

/// Backoff after a failed read or proposal.
const RETRY: Duration = Duration::from_millis(500);
/// Interval at which this member checks that the replicated state has the right memory budgets,
/// even if the membership has not changed.
const INTERVAL: Duration = Duration::from_mins(1);

/// Records this member's memory budget in the replicated state, and clears the budgets of removed
/// members. `bytes` is this member's budget, or 0 for no limit.
pub(crate) async fn run(service: Service, bytes: u64) {
    let mut changes = service.member().changes();
    loop {
        // During a migration the member follows etcd's log, which has no such command.
        if service.predecessor().is_some() {
            sleep(RETRY).await;
            continue;
        }
        // Read linearizably: a stale state may show the right budget from an earlier start,
        // although a later entry has changed it.
        match service.member().read_replica(move |replica| correction(replica, bytes)).await {
            Ok(Some(command)) if service.execute(command.clone(), 0).await.is_ok() => {}
            Ok(None) => drop(timeout(INTERVAL, changes.next()).await),
            Ok(Some(_)) | Err(_) => sleep(RETRY).await,
        }
    }
}

fn correction(replica: &Replica, bytes: u64) -> Option<ClusterCommand> {
    let member = replica.node().id().as_u64();
    let budgets = replica.store().memory_budgets();
    let is_member = |id: u64| replica.applied_configuration().members().any(|it| it.as_u64() == id);
    if is_member(member) && budgets.get(&member).copied().unwrap_or(0) != bytes {
        return Some(ClusterCommand::SetMemoryBudget { member, bytes });
    }
    // Clear the budgets of removed members: a member's proposal may be committed after its removal.
    budgets
        .keys()
        .find(|&&id| !is_member(id))
        .map(|&member| ClusterCommand::SetMemoryBudget { member, bytes: 0 })
}
