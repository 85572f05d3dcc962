//! Enables authentication on a member that is configured with a password for root.
//!
//! All members may do this at once, and any of them may crash between two steps. They need no
//! coordination, because they propose the steps as an anonymous caller: once authentication is
//! enabled, the store rejects every step that is still in flight. So a late step can neither change
//! the password nor invalidate a token.

use std::time::Duration;

use tenure_store::{ROOT, UserCommand};
use tokio::time::sleep;

use crate::auth::passwords::RootPassword;
use crate::error::Error;
use crate::service::Service;

/// Backoff after a failed read or proposal.
const RETRY: Duration = Duration::from_millis(200);

/// Enables authentication whenever it is disabled. The caller of `service` must be anonymous.
pub(crate) async fn run(service: Service, RootPassword(password): RootPassword) {
    let mut users = service.users().clone();
    loop {
        match ensure_enabled(&service, &password).await {
            Ok(()) if users.wait_for(|users| !users.is_enabled()).await.is_err() => return,
            Ok(()) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot enable authentication yet");
                sleep(RETRY).await;
            }
        }
    }
}

/// Sets up the user root and enables authentication, unless it is enabled already. Fails if the
/// cluster is unavailable, or if another member has made one of the steps first.
async fn ensure_enabled(service: &Service, password: &str) -> Result<(), Error> {
    let users = service.read().await?.state.users().clone();
    let old_hash = users.user(ROOT).and_then(|root| root.password.clone());
    if users.is_enabled() {
        if !service
            .shared
            .passwords
            .matches(service.client_id(), password.to_owned(), old_hash)
            .await?
        {
            tracing::warn!(
                "root's password differs from --root-password-file, and stays as it is; update the \
                 file, or run `user passwd root`"
            );
        }
        return Ok(());
    }
    let hash = service.hash_password(password.to_owned()).await?;
    let root = || ROOT.to_owned();
    let mut steps = Vec::new();
    if old_hash.is_some() {
        // Any client could set the old password, because authentication is disabled.
        steps.push(UserCommand::ChangePassword { name: root(), password: hash });
    } else {
        // A user that was added without a password cannot be given one.
        steps.extend(users.user(ROOT).map(|_| UserCommand::DeleteUser { name: root() }));
        steps.push(UserCommand::AddUser { name: root(), password: Some(hash) });
    }
    if users.role(ROOT).is_none() {
        steps.push(UserCommand::AddRole { name: root() });
    }
    steps.push(UserCommand::GrantRole { user: root(), role: root() });
    for step in steps {
        service.execute(step, 0).await?;
    }
    service.enable_auth().await?;
    tracing::info!("enabled authentication, with root's password from --root-password-file");
    Ok(())
}
