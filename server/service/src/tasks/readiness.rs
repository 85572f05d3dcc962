//! When a member is ready to serve, and how it reports that: to its supervisor and in the log.
//!
//! A member that restarts or joins can be far behind. It is ready when it has completed a
//! linearizable read, and has a vote unless it waits for a manual promotion: until then its clients
//! would wait, or be refused.

use std::sync::Arc;
use std::time::Duration;

use tenure_raft::Learner;
use tenure_runtime::Leadership;
use tokio::sync::watch;

use crate::service::Service;

/// How long to wait before a read that failed is tried again, if nothing else changes.
const RETRY: Duration = Duration::from_millis(200);
/// How often a member that is not ready reports its progress.
const PROGRESS: Duration = Duration::from_secs(10);

/// The phase of a member's life.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Phase {
    /// It is not ready yet. Reported repeatedly as long as that is so.
    CatchingUp {
        /// Its progress, as text.
        progress: String,
    },
    /// It has caught up, and serves.
    Ready,
    /// It was told to stop.
    Stopping,
}

/// Receives the phase of a member; must not block.
pub type OnPhase = Arc<dyn Fn(Phase) + Send + Sync>;

/// Waits until the member is ready, and reports it; until then it reports the progress.
pub(crate) async fn announce(service: Service, clients: String, on_phase: OnPhase) {
    let mut progress = tokio::time::interval(PROGRESS);
    // The first tick fires at once, which is too early to report a delay.
    progress.tick().await;
    let caught_up = catch_up(&service);
    tokio::pin!(caught_up);
    let mut was_learner = false;
    let mut leadership = service.shared.leadership.clone();
    loop {
        tokio::select! {
            is_ready = &mut caught_up => {
                if is_ready {
                    tracing::info!(clients, "ready to serve client requests");
                    on_phase(Phase::Ready);
                }
                return;
            }
            Ok(()) = joins(&mut leadership), if !was_learner => {
                was_learner = true;
                tell_progress(&service, &on_phase).await;
            }
            _ = progress.tick() => tell_progress(&service, &on_phase).await,
        }
    }
}

/// Resolves when the member has a leader and no vote.
async fn joins(
    leadership: &mut watch::Receiver<Leadership>,
) -> Result<(), watch::error::RecvError> {
    leadership.wait_for(|now| now.is_learner && now.leader_id.is_some()).await.map(drop)
}

/// Resolves when the member has its role and has applied everything that was written before; false
/// if it stops.
async fn catch_up(service: &Service) -> bool {
    let mut leadership = service.shared.leadership.clone();
    loop {
        let Ok(now) = leadership.wait_for(|now| now.leader_id.is_some()).await.map(|now| *now)
        else {
            return false;
        };
        if (!now.is_learner || awaits_manual_promotion(service).await)
            && service.read().await.is_ok()
        {
            return true;
        }
        if let Ok(Err(_)) = tokio::time::timeout(RETRY, leadership.changed()).await {
            return false;
        }
    }
}

/// Operators promote such a learner when it has reported that it is ready.
async fn awaits_manual_promotion(service: &Service) -> bool {
    let status = service.status().await;
    status.is_ok_and(|status| {
        status.replica.configuration.learners.get(&status.replica.raft.id) == Some(&Learner::Waits)
    })
}

async fn tell_progress(service: &Service, on_phase: &OnPhase) {
    let now = *service.shared.leadership.borrow();
    let Ok(status) = service.status().await else { return };
    let applied = status.replica.raft.last_applied.0;
    let committed = status.replica.raft.commit_index.0;
    let what = match (now.leader_id, now.is_learner) {
        (None, _) => "waiting for a leader",
        (Some(_), true) => "joining as a learner, which has no vote yet",
        (Some(_), false) => "catching up with the leader",
    };
    // If a majority is lost, the operator has to know which log is the most up-to-date.
    let last = status.replica.raft.last;
    tracing::info!(applied, committed, %last, "not ready to serve yet: {what}");
    on_phase(Phase::CatchingUp { progress: format!("{what}: {applied} entries applied") });
}
