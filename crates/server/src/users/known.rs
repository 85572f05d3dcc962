//! From when on this member can judge its callers.
//!
//! A member that starts has the users of its last checkpoint, or none if it joins; the entries that changed them may be in its log, where
//! it cannot execute them yet, or elsewhere. So it judges nobody before it has caught up once. A member that is alone cannot catch up.
//! It serves what it has if its log contains no change of users.

use std::time::Duration;

use tenure_api::ApiError;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::handle::Handle;

/// How long to wait before a read that failed is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// How long a call waits, as etcd's calls do at the most.
const PATIENCE: Duration = Duration::from_secs(7);

/// Sets `known` as soon as this member can judge its callers. `has_all` says whether the state at the start had all changes of users
/// in the log, `alone_after` how long a member must be without a leader to count as alone.
pub(crate) async fn learn(handle: Handle, known: watch::Sender<bool>, has_all: bool, alone_after: Duration) {
    let catches_up = async {
        while handle.read().await.is_err() {
            sleep(RETRY).await;
        }
    };
    let mut leadership = handle.shared.leadership.clone();
    let is_alone = async {
        loop {
            let has_leader = timeout(alone_after, leadership.wait_for(|now| now.leader_id.is_some())).await;
            let Ok(seen) = has_leader.map(|seen| seen.map(drop)) else { return Ok(()) };
            seen?;
            leadership.wait_for(|now| now.leader_id.is_none()).await?;
        }
    };
    let is_known: Result<(), watch::error::RecvError> = tokio::select! {
        () = catches_up => Ok(()),
        alone = is_alone, if has_all => alone,
    };
    // Otherwise the member has ended.
    if is_known.is_ok() {
        known.send_replace(true);
    }
}

/// Waits until this member can judge its callers.
pub(super) async fn wait(handle: &Handle) -> Result<(), ApiError> {
    let mut known = handle.shared.users_known.clone();
    match timeout(PATIENCE, known.wait_for(|is_known| *is_known)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(ApiError::Stopped),
        Err(_) => Err(ApiError::NoLeader),
    }
}
