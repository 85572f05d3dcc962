//! Divides this member's memory budget, follows its changes, and publishes it through the log.
//!
//! The smallest budget limits the size of the store's in-memory index on all members, so that a
//! write is rejected everywhere before it exhausts the memory of any member. A read replica
//! publishes no budget, so it limits nothing. It stops if the index outgrows it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_kv::{KvReplica, Replica};
use tenure_store::ClusterCommand;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::service::Service;

/// Backoff after a failed read or proposal.
const RETRY: Duration = Duration::from_millis(500);
/// Interval at which this member checks that the replicated state has the right memory budgets,
/// even if the membership has not changed.
const INTERVAL: Duration = Duration::from_mins(1);
/// Interval at which the memory limit is read. The kernel does not report its changes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of the value cache. It can be small, because the page cache backs it, and a hit
/// saves only a system call and decompression.
const MAX_CACHE_BYTES: usize = 64 << 20;
/// Maximum size of the values in memory at which a checkpoint moves them to a file.
const MAX_UNSAVED_BYTES: usize = 32 << 20;

/// A function that returns the current memory limit of the process in bytes, or `None` if it cannot
/// be determined at the moment. It must not block.
#[derive(Clone)]
pub struct MemoryProbe(pub Arc<dyn Fn() -> Option<u64> + Send + Sync>);

impl fmt::Debug for MemoryProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryProbe").finish_non_exhaustive()
    }
}

/// The parts of a memory budget that each member enforces for itself, in bytes.
pub(crate) struct Shares {
    pub(crate) clients: usize,
    pub(crate) cache: usize,
    unsaved: usize,
}

impl Shares {
    /// Divides a budget while the store's index takes `index_bytes`.
    pub(crate) fn new(budget_bytes: Option<u64>, index_bytes: u64) -> Shares {
        let bytes = budget_bytes.and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX);
        let unused = (bytes / 3 * 2).saturating_sub(index_bytes.try_into().unwrap_or(usize::MAX));
        Shares {
            // The other half lets the index grow until the next division.
            clients: bytes / 8 + unused / 2,
            cache: (bytes / 32).min(MAX_CACHE_BYTES),
            unsaved: (bytes / 32).min(MAX_UNSAVED_BYTES),
        }
    }
}

/// Returns the runtime's option `max_unsaved_bytes` for a memory budget; `None` means no limit.
pub fn max_unsaved_bytes(budget_bytes: Option<u64>) -> u64 {
    Shares::new(budget_bytes, 0).unsaved as u64
}

/// Publishes the budget with which the member has started, and then follows `probe`. A read
/// replica whose budget is exhausted reports that to `faults`, which stops the member.
pub(crate) async fn run(
    service: Service,
    bytes: Option<u64>,
    probe: Option<MemoryProbe>,
    faults: mpsc::UnboundedSender<String>,
) {
    let budget = watch::Sender::new(bytes.unwrap_or(0));
    tokio::join!(
        publish(&service, budget.subscribe()),
        follow(&service, probe, &budget),
        guard_replica(&service, &budget, faults)
    );
}

/// Enforces the budget of a read replica, which cannot reject the writes that exceed it.
async fn guard_replica(
    service: &Service,
    budget: &watch::Sender<u64>,
    faults: mpsc::UnboundedSender<String>,
) {
    let mut leadership = service.member().leadership();
    while leadership.wait_for(|own| own.is_read_replica).await.is_ok() {
        let bytes = *budget.borrow();
        if bytes > 0 {
            service.shared.replica_index_limit_bytes.store(bytes / 3 * 2, Ordering::Relaxed);
            // The index may slightly exceed two thirds of the voters' budget, and a replica with
            // that same budget must survive this.
            let excessive = move |replica: &Replica| {
                Some(replica.store().index_bytes()).filter(|&it| it > bytes / 6 * 5)
            };
            // Only the current state counts, so that a restart helps once keys have been deleted.
            if let Ok(Some(_)) = service.member().inspect(excessive).await
                && let Ok(Some(index_bytes)) = service.member().read_replica(excessive).await
            {
                let _ = faults.send(format!(
                    "this read replica has a memory budget of {bytes} bytes, and the cluster's \
                     data needs {}: give it more memory, or raise --memory-budget-bytes",
                    index_bytes / 2 * 3
                ));
                return;
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Adjusts this member's own limits to the memory limit and to the size of the index, even while
/// there is no quorum.
async fn follow(service: &Service, probe: Option<MemoryProbe>, budget: &watch::Sender<u64>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let probed = probe.as_ref().and_then(|MemoryProbe(probe)| probe());
        let bytes = probed.unwrap_or_else(|| *budget.borrow());
        let index_bytes = service.shared.index_bytes.load(Ordering::Relaxed);
        let shares = Shares::new((bytes > 0).then_some(bytes), index_bytes);
        service.memory().resize(shares.clients);
        if budget.send_if_modified(|last| std::mem::replace(last, bytes) != bytes) {
            tracing::info!(memory_budget_bytes = bytes, "the memory limit has changed");
            service.values().resize_cache(shares.cache);
            service.member().set_max_unsaved_bytes(shares.unsaved as u64).await;
        }
    }
}

/// Records this member's memory budget in the replicated state, and clears the budgets of removed
/// members. A budget of 0 means no limit.
async fn publish(service: &Service, mut budget: watch::Receiver<u64>) {
    let mut changes = service.member().changes();
    loop {
        // During a migration the member follows etcd's log, which has no such command.
        if service.predecessor().is_some() {
            sleep(RETRY).await;
            continue;
        }
        let bytes = *budget.borrow_and_update();
        // Read linearizably: a stale state may show the right budget from an earlier start,
        // although a later entry has changed it.
        match service.member().read_replica(move |replica| correction(replica, bytes)).await {
            Ok(Some(command)) if service.execute(command.clone(), 0).await.is_ok() => {}
            Ok(None) => tokio::select! {
                biased;
                _ = timeout(INTERVAL, changes.next()) => {}
                Ok(()) = budget.changed() => {}
            },
            Ok(Some(_)) | Err(_) => sleep(RETRY).await,
        }
    }
}

fn correction(replica: &Replica, bytes: u64) -> Option<ClusterCommand> {
    let member = replica.node().id().as_u64();
    let is_replica = replica.applied_configuration().is_read_replica(replica.node().id());
    let bytes = if is_replica { 0 } else { bytes };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_half_of_the_memory_that_the_index_leaves() {
        const GIB: u64 = 1 << 30;
        let of_clients = |index_gib| Shares::new(Some(24 * GIB), index_gib * GIB).clients as u64;
        assert_eq!([0, 8, 16, 17].map(of_clients), [11, 7, 3, 3].map(|gib| gib * GIB));
    }
}
