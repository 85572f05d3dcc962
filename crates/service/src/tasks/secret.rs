//! Generates the secret that signs tokens after a restore. A backup has users, but no secret: otherwise everybody with an old backup
//! could sign tokens.

use std::time::Duration;

use tenure_store::Users;
use tokio::time::sleep;

use crate::service::Service;

/// How long to wait after a failed proposal.
const RETRY: Duration = Duration::from_millis(100);

/// Proposes a secret whenever there is none and this member leads.
pub(crate) async fn run(service: Service) {
    let needs_one = |users: &Users| users.is_enabled() && users.secret().is_empty();
    let (mut users, mut leadership) = (service.users().clone(), service.leadership().clone());
    while users.wait_for(needs_one).await.is_ok() && leadership.wait_for(|it| it.is_leader).await.is_ok() {
        // Another member may have set one, long before this one came to lead.
        let is_needed = needs_one(&users.borrow());
        if is_needed && service.as_member().set_secret().await.is_err() {
            sleep(RETRY).await;
        }
    }
}
