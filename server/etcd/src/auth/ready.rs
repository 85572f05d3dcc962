//! Delays calls to a member that has just started, until its copy of the users and roles is recent
//! enough to authorize them.
//!
//! Without a quorum, the member still serves its status and the member list, provided that its log
//! has no unapplied change to users or roles. If lost values prevent it from catching up, it also
//! lists its alarms.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_service::{AuthReadiness, Service};
use tenure_store::Users;
use tokio::time::timeout;

use crate::methods::Kind;

/// Maximum time that a call waits for this member to know the users and roles well enough to
/// authorize it. It equals etcd's request timeout.
const MAX_WAIT: Duration = Duration::from_secs(7);

/// Waits until this member's copy of the users and roles is recent enough to authorize a call to a
/// method of this `kind`. Only a member that has not caught up since its start has to wait.
pub(super) async fn wait(service: &Service, kind: Kind) -> Result<(), ApiError> {
    if service.knows_users() {
        return Ok(());
    }
    let is_local = matches!(kind, Kind::Local | Kind::Status);
    let is_status = matches!(kind, Kind::Status | Kind::Members);
    let mut known = service.auth_readiness().clone();
    let is_decided = |known: &AuthReadiness| match known {
        AuthReadiness::NotYet => false,
        AuthReadiness::OfOwnLog => is_status || is_local,
        AuthReadiness::NotWhileAlone | AuthReadiness::Blocked | AuthReadiness::Yes => true,
    };
    let decided = tokio::select! {
        biased;
        known = timeout(MAX_WAIT, known.wait_for(is_decided)) => known.map(|it| it.map(|it| *it)),
        () = service.fitness().refuses_all(), if service.is_steered() && !is_status => {
            Ok(Ok(AuthReadiness::NotWhileAlone))
        }
    };
    match decided {
        Ok(Ok(AuthReadiness::Yes)) => Ok(()),
        Ok(Ok(AuthReadiness::OfOwnLog | AuthReadiness::Blocked)) if is_status => Ok(()),
        // The Alarm handler itself rejects the actions that change an alarm.
        Ok(Ok(AuthReadiness::Blocked)) if kind == Kind::Alarms => Ok(()),
        Ok(Err(_)) => Err(ApiError::Stopped),
        // Clients retry a write only if it fails with one of etcd's own errors.
        Ok(Ok(_)) | Err(_) if !is_local => Err(ApiError::NoLeader),
        Ok(Ok(_)) | Err(_) => Err(ApiError::NotCaughtUp),
    }
}

/// Waits until authentication is enabled, if this member requires it.
pub(super) async fn wait_for_required_auth(service: &Service) -> Result<(), ApiError> {
    if !service.awaits_auth() {
        return Ok(());
    }
    let mut users = service.users().clone();
    match timeout(MAX_WAIT, users.wait_for(Users::is_enabled)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(ApiError::Stopped),
        Err(_) => Err(ApiError::NoLeader),
    }
}
