//! From when on this member can judge its callers.
//!
//! A member that starts has the users of its last checkpoint, or none if it joins; the entries that changed them may be in its log, where
//! it cannot execute them yet, or elsewhere. So it judges nobody before it has caught up once. A member that is alone cannot catch up.
//! It can still tell its status and its members if its log contains no change of users.

use std::time::Duration;

use tenure_api::ApiError;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::member::handle::Handle;

/// How long to wait before a read that failed is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// How long a call waits, as etcd's calls do at the most.
const MAX_WAIT: Duration = Duration::from_secs(7);
/// The methods that an operator may try on a member without a quorum.
const LOCAL_READS: [&str; 7] = ["Range", "RangeStream", "Watch", "Snapshot", "Hash", "HashKV", "Status"];

/// The methods that are served by the users of the member's own log. They show no keys, and end at once.
const STATUS_READS: [&str; 2] = ["Status", "MemberList"];

/// Whether a member can judge its callers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AuthReadiness {
    /// It has just started, and calls wait.
    NotYet,
    /// It has no leader, and calls are refused.
    NotWhileAlone,
    /// It has no leader, and knows all users that its own log has. The cluster may have enabled authentication since.
    OfOwnLog,
    Yes,
}

/// Sets `known` as soon as this member can judge its callers. `has_all` says whether the state at the start had all changes of users
/// in the log, `alone_after` how long a member must be without a leader to count as alone.
pub(crate) async fn learn(
    handle: Handle,
    known: watch::Sender<AuthReadiness>,
    has_all: bool,
    alone_after: Duration,
) {
    let catches_up = async {
        while handle.read().await.is_err() {
            sleep(RETRY).await;
        }
    };
    let mut leadership = handle.shared.leadership.clone();
    let is_alone = async {
        loop {
            let has_leader = timeout(alone_after, leadership.wait_for(|now| now.leader_id.is_some())).await;
            if let Ok(seen) = has_leader.map(|seen| seen.map(drop)) {
                seen?;
                known.send_replace(AuthReadiness::NotYet);
                leadership.wait_for(|now| now.leader_id.is_none()).await?;
            } else if has_all {
                known.send_replace(AuthReadiness::OfOwnLog);
            } else {
                known.send_replace(AuthReadiness::NotWhileAlone);
            }
        }
    };
    let is_known: Result<(), watch::error::RecvError> = tokio::select! {
        () = catches_up => Ok(()),
        alone = is_alone => alone,
    };
    // Otherwise the member has ended.
    if is_known.is_ok() {
        known.send_replace(AuthReadiness::Yes);
    }
}

/// Waits until this member can judge the caller of a method.
pub(super) async fn wait(handle: &Handle, method: &str) -> Result<(), ApiError> {
    if *handle.shared.auth_readiness.borrow() == AuthReadiness::Yes {
        return Ok(());
    }
    let mut known = handle.shared.auth_readiness.clone();
    let is_decided = |known: &AuthReadiness| match known {
        AuthReadiness::NotYet => false,
        AuthReadiness::OfOwnLog => STATUS_READS.contains(&method) || LOCAL_READS.contains(&method),
        AuthReadiness::NotWhileAlone | AuthReadiness::Yes => true,
    };
    match timeout(MAX_WAIT, known.wait_for(is_decided)).await.map(|known| known.map(|known| *known)) {
        Ok(Ok(AuthReadiness::Yes)) => Ok(()),
        Ok(Ok(AuthReadiness::OfOwnLog)) if STATUS_READS.contains(&method) => Ok(()),
        Ok(Err(_)) => Err(ApiError::Stopped),
        // Clients retry a write only after etcd's own error.
        Ok(Ok(_)) | Err(_) if !LOCAL_READS.contains(&method) => Err(ApiError::NoLeader),
        Ok(Ok(_)) | Err(_) => Err(ApiError::NotCaughtUp),
    }
}
