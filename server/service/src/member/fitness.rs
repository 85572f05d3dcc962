//! Decides whether this member is fit to serve, and so when it *drains*: steers clients to other
//! members (docs/internals/health.md).
//!
//! A member cannot tell its own isolation from the loss of the quorum, nor whether a client has
//! other endpoints. So all members may drain at once, and by default draining must be harmless to a
//! client that has nowhere else to go.

use std::future::pending;
use std::time::Duration;

use tenure_replica::Failure;
use tenure_runtime::Leadership;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The time without a leader that is tolerated, in election timeouts. As in etcd, it is long enough
/// for an election with a split vote.
const GRACE_TIMEOUTS: u32 = 3;

/// The calls that an unfit member steers to other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Draining {
    /// None. All calls wait, as on etcd.
    Off,
    /// New calls of clients that are known to retry them. Streams stay open.
    NewCalls,
    /// The new calls of all clients, and open streams.
    All,
}

/// The detector of a member that cannot serve requests that need a leader. Cheap to clone.
#[derive(Clone)]
pub struct Fitness {
    leadership: watch::Receiver<Leadership>,
    /// The time at which the grace period without a leader has ended, while there is none.
    leader_lost_at: watch::Receiver<Option<Instant>>,
    /// The same for a member that has no leader, or lags too far behind it.
    unfit_since: watch::Receiver<Option<Instant>>,
    draining: Draining,
}

impl Fitness {
    /// Returns the detector, and the task that must run for it. The task ends with the member.
    pub fn new(
        leadership: watch::Receiver<Leadership>,
        election_timeout: Duration,
        draining: Draining,
    ) -> (Fitness, impl Future<Output = ()>) {
        let grace_period = GRACE_TIMEOUTS * election_timeout;
        let (leader_lost_at, detect_loss) = detect(leadership.clone(), grace_period, has_leader);
        let (unfit_since, detect_unfit) = detect(leadership.clone(), grace_period, can_serve);
        let fitness = Fitness { leadership, leader_lost_at, unfit_since, draining };
        let logged = fitness.clone();
        let task = async move {
            tokio::select! {
                () = detect_loss => {}
                () = detect_unfit => {}
                () = logged.log_changes() => {}
            }
        };
        (fitness, task)
    }

    /// The calls that this member steers while it is unfit.
    pub fn draining(&self) -> Draining {
        self.draining
    }

    /// Waits until the member has had no leader for three election timeouts. That is when etcd ends
    /// the streams that require a leader.
    pub async fn leader_lost(&self) {
        wait_for(&self.leader_lost_at, Option::is_some).await;
    }

    /// Whether the member is draining, or will unless it recovers in time.
    pub fn may_drain_soon(&self) -> bool {
        self.draining != Draining::Off && !can_serve(&self.leadership.borrow())
    }

    /// The time for which the member has been draining, or `None` if it is not.
    pub fn drain_duration(&self) -> Option<Duration> {
        self.unfit_since.borrow().filter(|_| self.may_drain_soon()).map(|since| since.elapsed())
    }

    /// Whether the member is draining.
    pub fn is_draining(&self) -> bool {
        self.drain_duration().is_some()
    }

    /// Waits until the member is draining.
    pub async fn drain_begins(&self) {
        if self.draining == Draining::Off {
            pending::<()>().await;
        }
        wait_for(&self.unfit_since, Option::is_some).await;
    }

    /// Waits until the member is draining and ends its streams, which needs [`Draining::All`].
    pub async fn streams_end(&self) {
        if self.draining != Draining::All {
            pending::<()>().await;
        }
        self.drain_begins().await;
    }

    /// Waits until the member is not draining.
    pub async fn drain_ends(&self) {
        wait_for(&self.unfit_since, Option::is_none).await;
    }

    /// Waits until the member can serve. Fails if it begins to drain first.
    pub(crate) async fn await_election(&self) -> Result<(), Failure> {
        let mut leadership = self.leadership.clone();
        tokio::select! {
            biased;
            // If the member has stopped, the request itself reports that.
            _ = leadership.wait_for(can_serve) => Ok(()),
            () = self.drain_begins() => Err(Failure::NoLeader),
        }
    }

    async fn log_changes(&self) {
        loop {
            self.drain_begins().await;
            if has_leader(&self.leadership.borrow()) {
                tracing::warn!("too far behind the leader; sending clients to other members");
            } else {
                tracing::warn!("no leader; sending clients to other members");
            }
            self.drain_ends().await;
            tracing::info!("found a leader; serving clients again");
        }
    }
}

fn has_leader(leadership: &Leadership) -> bool {
    leadership.leader_id.is_some()
}

/// Whether the member has a leader whose entries reach it in time.
fn can_serve(leadership: &Leadership) -> bool {
    has_leader(leadership) && !leadership.is_lagging
}

async fn wait_for<T>(receiver: &watch::Receiver<T>, holds: fn(&T) -> bool) {
    if receiver.clone().wait_for(holds).await.is_err() {
        // The member has stopped, which clients learn by another error.
        pending::<()>().await;
    }
}

/// Returns a receiver of the time at which `is_well` has been false for `grace_period`, and the task
/// that updates it.
fn detect(
    mut leadership: watch::Receiver<Leadership>,
    grace_period: Duration,
    is_well: fn(&Leadership) -> bool,
) -> (watch::Receiver<Option<Instant>>, impl Future<Output = ()>) {
    let (sender, receiver) = watch::channel(None);
    let task = async move {
        while leadership.wait_for(|it| !is_well(it)).await.is_ok() {
            if timeout(grace_period, leadership.wait_for(is_well)).await.is_err() {
                sender.send_replace(Some(Instant::now()));
            }
            if leadership.wait_for(is_well).await.is_err() {
                return;
            }
            // An ordinary election does not wake the receivers, of which each stream has one.
            sender.send_if_modified(|since| since.take().is_some());
        }
    };
    (receiver, task)
}
