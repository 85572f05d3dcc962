//! Finds out from when on this member can authorize its callers.
//!
//! A member that starts has the users of its last checkpoint, or none if it joins. The entries that
//! changed them may be in its log, where it cannot apply them yet, or elsewhere. So it authorizes
//! nobody before it has caught up once.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::service::{AuthReadiness, Service};

/// How long to wait before a read that failed is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// Sets `known` as soon as this member can authorize its callers. `has_all` says whether the state
/// at the start had all changes of users in the log, `alone_after` how long a member must be
/// without a leader to count as alone. `lost_count` is the number of lost values.
pub(crate) async fn run(
    service: Service,
    known: watch::Sender<AuthReadiness>,
    has_all: bool,
    alone_after: Duration,
    mut lost_count: watch::Receiver<usize>,
) {
    let catches_up = async {
        while service.read().await.is_err() {
            sleep(RETRY).await;
        }
    };
    let mut leadership = service.shared.leadership.clone();
    let is_alone = async {
        loop {
            if *lost_count.borrow_and_update() > 0 {
                known.send_replace(if has_all {
                    AuthReadiness::Blocked
                } else {
                    AuthReadiness::NotWhileAlone
                });
                lost_count.changed().await?;
                continue;
            }
            let has_leader =
                timeout(alone_after, leadership.wait_for(|now| now.leader_id.is_some())).await;
            if let Ok(seen) = has_leader.map(|seen| seen.map(drop)) {
                seen?;
                known.send_replace(AuthReadiness::NotYet);
                tokio::select! {
                    alone = leadership.wait_for(|now| now.leader_id.is_none()) => drop(alone?),
                    changed = lost_count.changed() => changed?,
                }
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
