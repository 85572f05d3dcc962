//! Generates the secret that signs tokens after a restore. A backup has users, but no secret:
//! otherwise everybody with an old backup could sign tokens.

use std::time::Duration;

use tokio::time::sleep;

use crate::requests::auth::needs_secret;
use crate::service::Service;

/// How long to wait after a failed proposal.
const RETRY: Duration = Duration::from_millis(100);

/// Proposes a secret whenever there is none and this member leads.
pub(crate) async fn run(service: Service) {
    let mut users = service.users().clone();
    let mut leadership = service.leadership().clone();
    while users.wait_for(needs_secret).await.is_ok()
        && leadership.wait_for(|it| it.is_leader).await.is_ok()
    {
        // Another member may have set one, long before this one came to lead.
        let is_needed = needs_secret(&users.borrow());
        if is_needed && service.as_member().set_secret().await.is_err() {
            sleep(RETRY).await;
        }
    }
}
