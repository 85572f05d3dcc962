//! Holds calls back until this member can authorize them. Without a quorum it can still report its
//! status and its members, if its log contains no change of users. If lost values keep it from
//! catching up, it also lists its alarms.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_service::{AuthReadiness, Service};
use tokio::time::timeout;

use crate::methods::Kind;

/// How long a call waits, as etcd's calls do at the most.
const MAX_WAIT: Duration = Duration::from_secs(7);

/// Waits until this member can authorize the caller of a method.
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
    match timeout(MAX_WAIT, known.wait_for(is_decided)).await.map(|known| known.map(|known| *known))
    {
        Ok(Ok(AuthReadiness::Yes)) => Ok(()),
        Ok(Ok(AuthReadiness::OfOwnLog | AuthReadiness::Blocked)) if is_status => Ok(()),
        // Its handler refuses the actions that change something.
        Ok(Ok(AuthReadiness::Blocked)) if kind == Kind::Alarms => Ok(()),
        Ok(Err(_)) => Err(ApiError::Stopped),
        // Clients retry a write only after etcd's own error.
        Ok(Ok(_)) | Err(_) if !is_local => Err(ApiError::NoLeader),
        Ok(Ok(_)) | Err(_) => Err(ApiError::NotCaughtUp),
    }
}
