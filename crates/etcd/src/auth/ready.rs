//! Holds calls back until this member can authorize them. Without a quorum it can still report its status and its members, if its
//! log contains no change of users. If lost values keep it from catching up, it also lists its alarms.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_service::{AuthReadiness, Service};
use tokio::time::timeout;

/// How long a call waits, as etcd's calls do at the most.
const MAX_WAIT: Duration = Duration::from_secs(7);
/// The methods that an operator may try on a member without a quorum.
const LOCAL_READS: [&str; 7] = ["Range", "RangeStream", "Watch", "Snapshot", "Hash", "HashKV", "Status"];

/// The methods that are served by the users of the member's own log. They show no keys, and end at once.
const STATUS_READS: [&str; 2] = ["Status", "MemberList"];

/// Waits until this member can authorize the caller of a method.
pub(super) async fn wait(service: &Service, method: &str) -> Result<(), ApiError> {
    if service.knows_users() {
        return Ok(());
    }
    let mut known = service.auth_readiness().clone();
    let is_decided = |known: &AuthReadiness| match known {
        AuthReadiness::NotYet => false,
        AuthReadiness::OfOwnLog => STATUS_READS.contains(&method) || LOCAL_READS.contains(&method),
        AuthReadiness::NotWhileAlone | AuthReadiness::Blocked | AuthReadiness::Yes => true,
    };
    match timeout(MAX_WAIT, known.wait_for(is_decided)).await.map(|known| known.map(|known| *known)) {
        Ok(Ok(AuthReadiness::Yes)) => Ok(()),
        Ok(Ok(AuthReadiness::OfOwnLog | AuthReadiness::Blocked)) if STATUS_READS.contains(&method) => Ok(()),
        // Its handler refuses the actions that change something.
        Ok(Ok(AuthReadiness::Blocked)) if method == "Alarm" => Ok(()),
        Ok(Err(_)) => Err(ApiError::Stopped),
        // Clients retry a write only after etcd's own error.
        Ok(Ok(_)) | Err(_) if !LOCAL_READS.contains(&method) => Err(ApiError::NoLeader),
        Ok(Ok(_)) | Err(_) => Err(ApiError::NotCaughtUp),
    }
}
