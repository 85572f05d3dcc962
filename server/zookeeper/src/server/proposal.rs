//! Proposes a connection's batch of requests.

use std::time::Duration;

use tenure_service::admission::writes::Payer;
use tenure_service::{Error, Service};
use tenure_store::znodes::TreeCommand;
use tokio::time::sleep;

/// The delay before a proposal that admission control has rejected is retried.
const RETRY: Duration = Duration::from_millis(50);

/// Proposes `command` until it is admitted. `payer` has the name and the secret of the client's
/// identity, if that has a write rate.
pub(super) async fn propose(
    service: Service,
    command: TreeCommand,
    payer: Option<(String, u64)>,
) -> Result<(), Error> {
    let payer = payer.as_ref().map(|(name, secret)| Payer { name, secret: *secret });
    loop {
        match service.execute_on_tree(command.clone(), payer).await {
            // The command was certainly not executed. ZooKeeper's protocol has no error for
            // overload, so the client is made to wait.
            Err(Error::Overloaded(_)) => sleep(RETRY).await,
            result => return result,
        }
    }
}
