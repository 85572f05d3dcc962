//! Publishes this member's memory budget through the log. The smallest budget limits the index on
//! all members, so that a write is refused everywhere before it exhausts the memory of any.

use std::time::Duration;

use tenure_kv::{KvReplica, Replica};
use tenure_store::ClusterCommand;
use tokio::time::{sleep, timeout};

use crate::service::Service;

/// How long to wait after a failed proposal.
const RETRY: Duration = Duration::from_millis(500);
/// How often the budgets are checked although the members have not changed.
const INTERVAL: Duration = Duration::from_mins(1);

/// Keeps the budgets in the state up to date. `bytes` is this member's, or 0 for none.
pub(crate) async fn run(service: Service, bytes: u64) {
    let mut changes = service.member().changes();
    loop {
        // etcd's log has no such command.
        if service.predecessor().is_some() {
            sleep(RETRY).await;
            continue;
        }
        // A state that is behind may have the right budget from an earlier start, and another one
        // since.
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
    // The proposal of a member may have been committed after its removal.
    budgets
        .keys()
        .find(|&&id| !is_member(id))
        .map(|&member| ClusterCommand::SetMemoryBudget { member, bytes: 0 })
}
