//! Decides whether this member is fit to serve, and so when it *drains*: steers clients to other
//! members (docs/internals/design/health.md).
//!
//! A member cannot tell its own isolation from the loss of the quorum, nor whether a client has
//! other endpoints. So all members may drain at once, and by default draining must be harmless to a
//! client that has nowhere else to go.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use tenure_replica::Failure;
use tenure_runtime::Leadership;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

// The following durations are in election timeouts.

/// The time without a leader that is tolerated. As in etcd, it is long enough for an election with
/// a split vote.
const ELECTION_TIMEOUTS: u32 = 3;
/// The time that a member gets after its start to catch up with its first leader.
const CATCH_UP_TIMEOUTS: u32 = 1;
/// The lag from which a member counts as slow.
const SLOW_TIMEOUTS: u32 = 2;

/// The calls that a member steers to other members while it cannot serve them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Draining {
    /// None. All calls wait, as on etcd.
    Off,
    /// New calls of clients that are known to retry them. Streams stay open.
    NewCalls,
    /// The new calls of all clients, and open streams.
    All,
}

/// A member's ability to serve requests that need a leader, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Condition {
    /// The member serves, or waits for an ordinary election.
    Fit,
    /// The member has just started, and has not caught up yet.
    Starting,
    /// The member is seconds behind the others, which is too slow for some clients.
    Slow,
    /// The member has had time to catch up after its start, and is behind by an unknown amount.
    CatchingUp,
    /// The member is behind the others by more than the request timeout.
    Lagging,
    /// The member has had no leader for longer than an election takes.
    Leaderless,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct State {
    condition: Condition,
    /// The time since which the condition has been `Slow` or worse.
    impaired_since: Option<Instant>,
    /// The number of times that the condition has become `Leaderless`.
    outages: u64,
}

/// The judge of whether this member can serve requests that need a leader. Cheap to clone.
#[derive(Clone)]
pub struct Fitness {
    leadership: watch::Receiver<Leadership>,
    state: watch::Receiver<State>,
    draining: Draining,
}

impl Fitness {
    /// Returns the judge, and the task that must run for it. The task ends with the member.
    /// `catch_up` completes when the member has caught up once.
    pub fn new(
        leadership: watch::Receiver<Leadership>,
        catch_up: impl Future<Output = ()>,
        election_timeout: Duration,
        draining: Draining,
    ) -> (Fitness, impl Future<Output = ()>) {
        let start = State { condition: Condition::Starting, impaired_since: None, outages: 0 };
        let (sender, state) = watch::channel(start);
        let task = judge(leadership.clone(), catch_up, election_timeout, sender, draining);
        (Fitness { leadership, state, draining }, task)
    }

    /// The calls that this member steers while it cannot serve them.
    pub fn draining(&self) -> Draining {
        self.draining
    }

    /// Whether the member is draining, or will unless it recovers in time.
    pub fn may_drain_soon(&self) -> bool {
        self.draining != Draining::Off
            && (self.state.borrow().condition != Condition::Fit || !self.has_leader())
    }

    /// The time for which the member has been draining, or `None` if it is not. A draining member
    /// refuses at least the steered requests that it would not complete in time.
    pub fn drain_duration(&self) -> Option<Duration> {
        let since = self.state.borrow().impaired_since.filter(|_| self.draining != Draining::Off);
        since.map(|since| since.elapsed())
    }

    /// Waits until the member is not draining.
    pub async fn drain_ends(&self) {
        self.wait_for(|condition| condition < Condition::Slow).await;
    }

    /// Whether draining is enabled, and the member can complete no request that needs a leader.
    pub fn is_unfit(&self) -> bool {
        self.draining != Draining::Off && self.state.borrow().condition >= Condition::Lagging
    }

    /// Waits until the member [is unfit](Self::is_unfit).
    pub async fn becomes_unfit(&self) {
        if self.draining == Draining::Off {
            pending::<()>().await;
        }
        self.wait_for(|condition| condition >= Condition::Lagging).await;
    }

    /// Waits until the member refuses all steered requests, whatever their deadline.
    pub async fn refuses_all(&self) {
        if self.draining == Draining::Off {
            pending::<()>().await;
        }
        self.wait_for(|condition| condition > Condition::Slow).await;
    }

    /// Waits until the member is no longer [unfit](Self::is_unfit).
    pub async fn recovers(&self) {
        self.wait_for(|condition| condition < Condition::Lagging).await;
    }

    /// Waits until the member is unfit and ends its streams, which needs [`Draining::All`].
    pub async fn streams_end(&self) {
        if self.draining != Draining::All {
            pending::<()>().await;
        }
        self.becomes_unfit().await;
    }

    /// Waits until the member has had no leader for three election timeouts. That is when etcd ends
    /// the streams that require a leader.
    pub async fn leader_lost(&self) {
        self.wait_for(|condition| condition == Condition::Leaderless).await;
    }

    /// The number of the outage in which the member has [lost its leader](Self::leader_lost), or
    /// `None` if it has not.
    pub(crate) fn outage(&self) -> Option<u64> {
        let State { condition, outages, .. } = *self.state.borrow();
        (condition == Condition::Leaderless).then_some(outages)
    }

    /// Holds a request while it is open whether the member can serve it. Fails if the member would
    /// not complete it within `patience`.
    pub(crate) async fn admit(&self, patience: Duration) -> Result<(), Failure> {
        let mut leadership = self.leadership.clone();
        let mut state = self.state.clone();
        loop {
            let Leadership { leader_id, lag, .. } = *leadership.borrow_and_update();
            let condition = state.borrow_and_update().condition;
            if condition > Condition::Slow || condition == Condition::Slow && lag >= patience {
                return Err(Failure::NoLeader);
            }
            if condition != Condition::Starting && leader_id.is_some() {
                return Ok(());
            }
            let changed = tokio::select! {
                biased;
                changed = state.changed() => changed,
                changed = leadership.changed() => changed,
            };
            if changed.is_err() {
                // The member has stopped, which the request itself reports.
                return Ok(());
            }
        }
    }

    fn has_leader(&self) -> bool {
        self.leadership.borrow().leader_id.is_some()
    }

    async fn wait_for(&self, holds: fn(Condition) -> bool) {
        if self.state.clone().wait_for(|state| holds(state.condition)).await.is_err() {
            // The member has stopped, which clients learn by another error.
            pending::<()>().await;
        }
    }
}

/// Keeps `state` current, until the member stops.
async fn judge(
    mut leadership: watch::Receiver<Leadership>,
    catch_up: impl Future<Output = ()>,
    election_timeout: Duration,
    state: watch::Sender<State>,
    draining: Draining,
) {
    let mut catch_up = pin!(catch_up);
    let mut has_caught_up = false;
    let mut election_deadline = None;
    let mut catch_up_deadline = None;
    loop {
        let now = Instant::now();
        let current = *leadership.borrow_and_update();
        if current.leader_id.is_some() {
            election_deadline = None;
            catch_up_deadline.get_or_insert(now + CATCH_UP_TIMEOUTS * election_timeout);
        } else {
            election_deadline.get_or_insert(now + ELECTION_TIMEOUTS * election_timeout);
        }
        let catch_up_deadline = catch_up_deadline.filter(|_| !has_caught_up);
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|it| it <= now);
        let conditions = [
            (Condition::Leaderless, has_passed(election_deadline)),
            (Condition::Lagging, current.is_lagging),
            (Condition::CatchingUp, has_passed(catch_up_deadline)),
            (Condition::Slow, current.lag >= SLOW_TIMEOUTS * election_timeout),
            (Condition::Starting, !has_caught_up),
        ];
        let worst = conditions.into_iter().find(|&(_, holds)| holds);
        publish(&state, worst.map_or(Condition::Fit, |(condition, _)| condition), draining);
        let deadlines = election_deadline.into_iter().chain(catch_up_deadline);
        let next = deadlines.filter(|&deadline| deadline > now).min();
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = &mut catch_up, if !has_caught_up => has_caught_up = true,
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
        }
    }
}

/// Publishes and logs a new condition. An ordinary election changes none, and so does not wake the
/// receivers, of which each stream has one.
fn publish(state: &watch::Sender<State>, condition: Condition, draining: Draining) {
    let before = *state.borrow();
    if before.condition == condition {
        return;
    }
    let since = before.impaired_since.unwrap_or_else(Instant::now);
    let impaired_since = (condition >= Condition::Slow).then_some(since);
    let outages = before.outages + u64::from(condition == Condition::Leaderless);
    state.send_replace(State { condition, impaired_since, outages });
    match condition {
        _ if draining == Draining::Off => {}
        Condition::Leaderless => tracing::warn!("no leader; sending clients to other members"),
        Condition::Lagging => {
            tracing::warn!("too far behind the other members; sending clients to them");
        }
        _ if before.condition >= Condition::Lagging => tracing::info!("serving clients again"),
        Condition::Fit | Condition::Starting | Condition::Slow | Condition::CatchingUp => {}
    }
}
