//! The secret with which tokens are signed.

use std::time::Duration;

use bytes::Bytes;
use tenure_store::{UserCommand, Users};
use tokio::time::sleep;
use tonic::Status;

use crate::member::handle::Handle;

/// The length of the secret.
const SECRET_BYTES: usize = 32;
/// How long to wait after the leader could not draw a secret.
const RETRY: Duration = Duration::from_millis(100);

/// The command that enables users, with a new secret.
pub(super) fn enable() -> Result<UserCommand, Status> {
    let mut secret = [0; SECRET_BYTES];
    getrandom::fill(&mut secret).map_err(|error| Status::internal(error.to_string()))?;
    Ok(UserCommand::Enable { secret: Bytes::copy_from_slice(&secret) })
}

/// A backup that was restored has users, but no secret: otherwise everybody with an old backup could sign tokens. The leader draws
/// one.
pub(crate) async fn generate_secret(handle: Handle) {
    let needs_one = |users: &Users| users.is_enabled() && users.secret().is_empty();
    let (mut users, mut leadership) = (handle.shared.users.clone(), handle.shared.leadership.clone());
    while users.wait_for(needs_one).await.is_ok() && leadership.wait_for(|it| it.is_leader).await.is_ok() {
        let Ok(enable) = enable() else { return };
        if handle.as_member().execute(enable, 0).await.is_err() {
            sleep(RETRY).await;
        }
    }
}
