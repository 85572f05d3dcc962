//! Decides when a member without a leader *drains*: sends its clients to other members (ADR 63).
//!
//! A member cannot tell its own isolation from the loss of the quorum, so all members may drain at
//! once. Draining therefore affects only the requests that need a leader.

use std::future::pending;
use std::time::Duration;

use tenure_replica::Failure;
use tenure_runtime::Leadership;
use tokio::sync::watch;
use tokio::time::timeout;

/// The time without a leader that is tolerated, in election timeouts. As in etcd, it is long enough
/// for an election with a split vote.
const GRACE_TIMEOUTS: u32 = 3;

/// Detects that a member has had no leader for longer than an election takes. Cheap to clone.
#[derive(Clone)]
pub struct LeaderLoss {
    leadership: watch::Receiver<Leadership>,
    is_lost: watch::Receiver<bool>,
    /// Whether the member drains after the loss of its leader.
    drains: bool,
}

impl LeaderLoss {
    /// Returns the detector, and the task that must run for it. The task ends with the member.
    pub fn new(
        leadership: watch::Receiver<Leadership>,
        election_timeout: Duration,
        drains: bool,
    ) -> (LeaderLoss, impl Future<Output = ()>) {
        let (publish, is_lost) = watch::channel(false);
        let task = detect(leadership.clone(), publish, GRACE_TIMEOUTS * election_timeout, drains);
        (LeaderLoss { leadership, is_lost, drains }, task)
    }

    /// Waits until the leader is lost, whether or not the member then drains.
    pub async fn occurs(&self) {
        self.wait_for(true).await;
    }

    async fn wait_for(&self, is_lost: bool) {
        if self.is_lost.clone().wait_for(|it| *it == is_lost).await.is_err() {
            // The member has stopped, which clients learn by another error.
            pending::<()>().await;
        }
    }

    /// Whether draining is enabled.
    pub fn drains(&self) -> bool {
        self.drains
    }

    /// Whether the member is draining, or will unless it finds a leader in time.
    pub fn may_drain_soon(&self) -> bool {
        self.drains && !has_leader(&self.leadership.borrow())
    }

    /// Whether the member is draining.
    pub fn is_draining(&self) -> bool {
        self.may_drain_soon() && *self.is_lost.borrow()
    }

    /// Waits until the member is draining.
    pub async fn draining(&self) {
        if self.drains { self.occurs().await } else { pending().await }
    }

    /// Waits until the leader is no longer lost.
    pub async fn ends(&self) {
        self.wait_for(false).await;
    }

    /// Waits until a leader is known. Fails if the leader is lost first.
    pub(crate) async fn await_election(&self) -> Result<(), Failure> {
        let mut leadership = self.leadership.clone();
        tokio::select! {
            biased;
            // If the member has stopped, the request itself reports that.
            _ = leadership.wait_for(has_leader) => Ok(()),
            () = self.occurs() => Err(Failure::NoLeader),
        }
    }
}

/// Whether the member has a leader whose entries reach it in time.
fn has_leader(leadership: &Leadership) -> bool {
    leadership.leader_id.is_some() && !leadership.is_lagging
}

async fn detect(
    mut leadership: watch::Receiver<Leadership>,
    is_lost: watch::Sender<bool>,
    grace_period: Duration,
    drains: bool,
) {
    while leadership.wait_for(|it| !has_leader(it)).await.is_ok() {
        if timeout(grace_period, leadership.wait_for(has_leader)).await.is_err() {
            is_lost.send_replace(true);
            if drains && leadership.borrow().leader_id.is_some() {
                tracing::warn!("too far behind the leader; sending clients to other members");
            } else if drains {
                tracing::warn!("no leader for {grace_period:?}; sending clients to other members");
            }
        }
        if leadership.wait_for(has_leader).await.is_err() {
            return;
        }
        // An ordinary election does not wake the receivers, of which each stream has one.
        if is_lost.send_if_modified(std::mem::take) && drains {
            tracing::info!("found a leader; serving clients again");
        }
    }
}
