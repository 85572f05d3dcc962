//! Determines when a member that has just started can authorize requests.
//!
//! A starting member has the users of its last checkpoint, or no users if it is joining. Later
//! changes to the users may be in its log, where it cannot apply them yet, or only on other
//! members. So the member does not trust its users until it has caught up once.

use std::time::Duration;

use tenure_kv::{KvReplica, Replica};
use tenure_raft::Index;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::service::{AuthReadiness, Service};

/// Backoff before a failed linearizable read is retried.
const RETRY: Duration = Duration::from_millis(100);
/// Maximum time that calls wait for the member to publish its attributes. A cluster that cannot
/// commit them, for example because its disks are full, must still serve reads.
const MAX_PUBLICATION_WAIT: Duration = Duration::from_secs(2);
/// Interval at which the publication is checked.
const PUBLICATION_POLL: Duration = Duration::from_millis(5);

/// Publishes the member's [`AuthReadiness`] to `known`, until a linearizable read shows that the
/// member has caught up.
///
/// `users_index` is the index of the last change to users in the member's own log, if it has a
/// state. `alone_after` is the time without a leader after which the member counts as isolated.
/// `lost_count` is the number of values that the member can neither read nor repair.
pub(crate) async fn run(
    service: Service,
    known: watch::Sender<AuthReadiness>,
    users_index: Option<Index>,
    alone_after: Duration,
    mut lost_count: watch::Receiver<usize>,
) {
    let mut leadership = service.shared.leadership.clone();
    let has_all = async || {
        let has_applied = move |replica: &Replica| {
            let log = replica.node().log();
            // Entries that may be uncommitted matter only if they could enable authentication.
            let is_enabled = replica.store().users().is_enabled();
            let needed =
                |index: Index| if is_enabled { index.min(log.commit_index()) } else { index };
            users_index.is_some_and(|index| needed(index) <= log.last_applied())
        };
        service.member().inspect(has_applied).await == Ok(true)
    };
    let is_alone = async {
        loop {
            if *lost_count.borrow_and_update() > 0 {
                known.send_replace(if has_all().await {
                    AuthReadiness::Blocked
                } else {
                    AuthReadiness::NotWhileAlone
                });
                lost_count.changed().await?;
                continue;
            }
            let has_leader =
                timeout(alone_after, leadership.wait_for(|now| now.leader_id.is_some())).await;
            if let Ok(seen) = has_leader.map(|seen| seen.map(drop)) {
                seen?;
                known.send_replace(AuthReadiness::NotYet);
                tokio::select! {
                    alone = leadership.wait_for(|now| now.leader_id.is_none()) => drop(alone?),
                    changed = lost_count.changed() => changed?,
                }
            } else if has_all().await {
                known.send_replace(AuthReadiness::OfOwnLog);
            } else {
                known.send_replace(AuthReadiness::NotWhileAlone);
            }
        }
    };
    let is_known: Result<(), watch::error::RecvError> = tokio::select! {
        () = await_current_state(&service) => Ok(()),
        alone = is_alone => alone,
    };
    // An error means that the member has stopped.
    if is_known.is_ok() {
        known.send_replace(AuthReadiness::Yes);
    }
}

/// Waits until the member has caught up. Like etcd, it then waits until the member list has its
/// client URLs. A new cluster also needs its feature level, or it would refuse newer features.
async fn await_current_state(service: &Service) {
    while service.read().await.is_err() {
        sleep(RETRY).await;
    }
    // The log of an etcd has no feature level.
    let follows_etcd = service.predecessor().is_some();
    let is_complete = move |replica: &Replica| {
        replica.has_published() && (follows_etcd || replica.feature_level() > 0)
    };
    let published = async {
        while let Ok(false) = service.member().inspect(is_complete).await {
            sleep(PUBLICATION_POLL).await;
        }
    };
    let _ = timeout(MAX_PUBLICATION_WAIT, published).await;
}
