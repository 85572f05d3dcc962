//! Generates the secret that signs tokens after a restore. A backup contains the users but not the
//! secret, because otherwise anyone with an old backup could forge tokens.

use std::time::Duration;

use tokio::time::sleep;

use crate::requests::auth::needs_secret;
use crate::service::Service;

/// Backoff after a failed proposal.
const RETRY: Duration = Duration::from_millis(100);

/// Proposes a new secret for signing tokens whenever authentication is enabled without one and this
/// member is the leader.
pub(crate) async fn run(service: Service) {
    let mut users = service.users().clone();
    let mut leadership = service.leadership().clone();
    while users.wait_for(needs_secret).await.is_ok()
        && leadership.wait_for(|it| it.is_leader).await.is_ok()
    {
        // Check again: another member may have set a secret while this one waited to become leader.
        let is_needed = needs_secret(&users.borrow());
        if is_needed && service.as_member().set_secret().await.is_err() {
            sleep(RETRY).await;
        }
    }
}
