//! Detects when a member is ready to serve, and reports that to its supervisor and in the log.
//!
//! A member that restarts or joins can be far behind, and its clients would have to wait or be
//! rejected. The member is ready when it has completed a linearizable read, and is a voter, a read
//! replica, or a learner that waits for manual promotion. If it requires authentication, that must
//! be enabled too.

use std::sync::Arc;
use std::time::Duration;

use tenure_raft::Learner;
use tenure_runtime::Leadership;
use tokio::sync::watch;

use crate::service::{AuthReadiness, Service};

/// Backoff before a failed read is retried, unless the leadership changes earlier.
const RETRY: Duration = Duration::from_millis(200);
/// Interval at which a member that is not ready reports its progress.
const PROGRESS: Duration = Duration::from_secs(10);

/// A phase in the lifecycle of a member, as reported to its supervisor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The member is not ready yet. This phase is reported repeatedly until the member is ready.
    CatchingUp {
        /// A human-readable description of the member's progress.
        progress: String,
    },
    /// The member has caught up, and serves clients.
    Ready,
    /// The member has been asked to shut down.
    Stopping,
}

/// A callback that receives a member's phase. It must not block.
pub type OnPhase = Arc<dyn Fn(Phase) + Send + Sync>;

/// Reports the member's progress periodically until it is ready, and then reports that it is ready.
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

/// Waits until the member is a learner that knows a leader.
async fn joins(
    leadership: &mut watch::Receiver<Leadership>,
) -> Result<(), watch::error::RecvError> {
    leadership.wait_for(|now| now.is_learner && now.leader_id.is_some()).await.map(drop)
}

/// Waits until the member has completed a linearizable read as a voter, a read replica, or a
/// learner that awaits manual promotion. Returns false if the member stops first.
async fn catch_up(service: &Service) -> bool {
    let mut leadership = service.shared.leadership.clone();
    loop {
        let Ok(now) = leadership.wait_for(|now| now.leader_id.is_some()).await.map(|now| *now)
        else {
            return false;
        };
        if (!now.is_learner || now.is_read_replica || awaits_manual_promotion(service).await)
            && service.read().await.is_ok()
            && !service.awaits_auth()
        {
            // Calls are held back until then.
            let mut readiness = service.auth_readiness().clone();
            return readiness.wait_for(|it| *it == AuthReadiness::Yes).await.is_ok();
        }
        if let Ok(Err(_)) = tokio::time::timeout(RETRY, leadership.changed()).await {
            return false;
        }
    }
}

/// Whether the member is a learner that an operator has to promote. Such a learner must become
/// ready without a vote, because operators wait for that before they promote it.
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
    let what = match (now.leader_id, now.is_learner && !now.is_read_replica) {
        (None, _) => "waiting for a leader",
        (Some(_), true) => "joining as a learner, which has no vote yet",
        (Some(_), false) if service.knows_users() && service.awaits_auth() => {
            "enabling authentication"
        }
        (Some(_), false) => "catching up with the leader",
    };
    // Log the last entry: if a majority is lost, the operator needs to know which member's log is
    // the most up to date.
    let last = status.replica.raft.last;
    tracing::info!(applied, committed, %last, "not ready to serve yet: {what}");
    on_phase(Phase::CatchingUp { progress: format!("{what}: {applied} entries applied") });
}
