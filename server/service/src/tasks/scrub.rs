//! Periodically checks the state for memory corruption: each record must still be exactly as it was
//! written.
//!
//! Members also compare their state hashes continuously
//! (docs/internals/design/storage.md). But those hashes are running sums, which do not
//! change when a bit of an old value flips.

use std::time::Duration;

use tenure_kv::Kv;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::service::Service;

/// Checks all of the store's records for memory corruption every `interval`, or never if `interval`
/// is zero. A corrupt record is reported to `faults`, which stops the member.
pub(crate) async fn run(
    service: Service,
    faults: mpsc::UnboundedSender<String>,
    interval: Duration,
) {
    while !interval.is_zero() {
        sleep(interval).await;
        if service.host().is_simulated() {
            // An error means that the member has stopped.
            let _ = service
                .member()
                .inspect(|replica| replica.machine().map(Kv::check_invariants))
                .await;
        }
        let permit = service.shared.pool.hash_permit(service.client_id()).await;
        let Ok((state, _)) = service.state().await else { continue };
        let damaged = service.shared.pool.run(move || {
            let _permit = permit;
            let state = state;
            state.damaged_record()
        });
        let Ok(Some(revision)) = damaged.await else { continue };
        let why = format!(
            "memory corruption detected: a record of revision {revision} has changed. The data \
             on disk is verified when the member starts again"
        );
        let _ = faults.send(why);
        return;
    }
}
