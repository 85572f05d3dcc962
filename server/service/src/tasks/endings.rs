//! Counts and logs the ends of leases and sessions, outside the event loop.

use tenure_kv::{Notification, Owner};
use tenure_runtime::unstable::Notice;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::service::Service;

/// Processes the notices of endings until the member stops. The channel can be unbounded, because
/// this task waits for nothing else, and does less for each key than its deletion did.
pub(crate) async fn run(service: Service, mut notices: UnboundedReceiver<Notice>) {
    while let Some(notice) = notices.recv().await {
        // As in etcd and ZooKeeper, only the leader counts, so that the members' counters add up.
        let is_leader = service.leadership().borrow().is_leader;
        let Some(Notification::Endings(endings)) = notice.get() else { continue };
        for ending in endings {
            match ending.owner.filter(|_| ending.is_expiry && is_leader) {
                Some(Owner::Lease(_)) => _ = service.metrics().expired_leases.inc(),
                Some(Owner::Session(_)) => _ = service.metrics().zookeeper.expired_sessions.inc(),
                None => {}
            }
            service.recorder().on_ending(ending).await;
        }
    }
}
