//! Measures the write gap: the time for which no write is acknowledged after a fault of the leader.
//!
//! A few clients connect to the followers. Each starts a write every few milliseconds, even if its
//! earlier writes have no response yet: a closed loop would be stuck waiting for the writes that
//! were lost with the old leader. The gap is the longest time between two acknowledgements to any
//! client after the fault. The longest wait is the longest time that one request has waited for a
//! response, successful or not.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tenure_launcher::Signal;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::cluster::members::Cluster;
use crate::connection::Connection;
use crate::workload::{Distribution, Keys, Operation, Requests, Values};

/// The number of clients that write during a measurement.
const CLIENTS: u32 = 4;
/// The interval between the writes of one client. The clients are staggered, so that one write
/// starts every millisecond.
const INTERVAL: Duration = Duration::from_millis(4);
/// The time for which the clients write before the fault.
const BEFORE: Duration = Duration::from_millis(500);
/// The minimum time for which the clients write after the fault.
const AFTER: Duration = Duration::from_secs(2);
/// How long the measurement continues after the longest pause between acknowledged writes has
/// ended, in case a longer pause follows.
const CALM: Duration = Duration::from_millis(500);
/// The maximum time to wait after the fault for writes to resume.
const LIMIT: Duration = Duration::from_secs(20);

/// A fault that is applied to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaderFault {
    /// No fault. This baseline measures the longest pause between acknowledged writes that the
    /// machine and its disk cause by themselves.
    None,
    /// The process is killed with SIGKILL.
    Kill,
    /// The process is paused with SIGSTOP, so its connections stay open.
    Stop,
    /// The process is shut down gracefully with SIGTERM.
    Terminate,
}

impl LeaderFault {
    pub(crate) const ALL: [LeaderFault; 4] =
        [LeaderFault::None, LeaderFault::Kill, LeaderFault::Stop, LeaderFault::Terminate];

    pub(crate) fn name(self) -> &'static str {
        match self {
            LeaderFault::None => "no fault",
            LeaderFault::Kill => "SIGKILL to the leader",
            LeaderFault::Stop => "SIGSTOP to the leader",
            LeaderFault::Terminate => "SIGTERM to the leader",
        }
    }

    fn signal(self) -> Option<Signal> {
        match self {
            LeaderFault::None => None,
            LeaderFault::Kill => Some(Signal::KILL),
            LeaderFault::Stop => Some(Signal::STOP),
            LeaderFault::Terminate => Some(Signal::TERM),
        }
    }
}

/// The effect of a leader's fault on the clients of the other members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FaultImpact {
    pub(crate) gap: Duration,
    pub(crate) longest_wait: Duration,
}

/// Applies a fault to the leader, and measures its effect on writes. Then restarts or resumes the
/// member.
pub(crate) async fn measure(
    cluster: &mut Cluster,
    blow: LeaderFault,
) -> Result<FaultImpact, String> {
    cluster.ready().await?;
    let leader = cluster.leader().await?;
    let record = Rc::new(Record::default());
    let mut probes = start_probes(cluster, leader, &record).await?;
    tokio::time::sleep(BEFORE).await;
    cluster.check_running()?;
    if let Some(signal) = blow.signal() {
        cluster.members()[leader].signal(signal);
    }
    let struck = Instant::now();
    let gap = await_gap(struck, &record.acknowledged).await;
    let longest_wait = record.longest_wait();
    probes.shutdown().await;
    match blow {
        LeaderFault::None => {}
        LeaderFault::Kill | LeaderFault::Terminate => cluster.restart(leader).await?,
        LeaderFault::Stop => cluster.members()[leader].signal(Signal::CONT),
    }
    cluster.ready().await?;
    Ok(FaultImpact { gap: gap?, longest_wait })
}

/// The measurements that all clients share: the times of acknowledgements, and the requests in
/// flight.
#[derive(Default)]
struct Record {
    acknowledged: RefCell<Vec<Instant>>,
    /// The send time of each request in flight, by request number.
    pending: RefCell<BTreeMap<u64, Instant>>,
    sent: Cell<u64>,
    longest_wait: Cell<Duration>,
}

impl Record {
    fn on_sent(&self) -> u64 {
        let number = self.sent.replace(self.sent.get() + 1);
        self.pending.borrow_mut().insert(number, Instant::now());
        number
    }

    fn on_response(&self, number: u64, is_acknowledged: bool) {
        let now = Instant::now();
        if let Some(sent) = self.pending.borrow_mut().remove(&number) {
            self.longest_wait.set(self.longest_wait.get().max(now - sent));
        }
        if is_acknowledged {
            self.acknowledged.borrow_mut().push(now);
        }
    }

    /// The longest time that any request has waited for its response, including the requests that
    /// are still in flight.
    fn longest_wait(&self) -> Duration {
        let waits = self.pending.borrow().values().next().map(Instant::elapsed);
        self.longest_wait.get().max(waits.unwrap_or_default())
    }
}

/// Starts the clients, which connect to the members other than `leader`.
async fn start_probes(
    cluster: &Cluster,
    leader: usize,
    record: &Rc<Record>,
) -> Result<JoinSet<()>, String> {
    let survivors = cluster.followers(leader);
    let mut probes = JoinSet::new();
    for number in 0..CLIENTS {
        let survivor = survivors[number as usize % survivors.len()];
        let connection = Connection::open(&cluster.endpoints[survivor].address.to_string()).await?;
        let delay = INTERVAL * number / CLIENTS;
        let keys = Keys::new(1000, Distribution::Uniform, 0, 1);
        let requests = Requests::new(Operation::Put, keys, Values::new(256.into()), number.into());
        probes.spawn_local(probe(connection, requests, delay, record.clone()));
    }
    Ok(probes)
}

/// Runs one client, which starts a write every `INTERVAL` after an initial `delay`. Dropping the
/// future cancels the writes in flight.
async fn probe(
    connection: Connection,
    mut requests: Requests,
    delay: Duration,
    record: Rc<Record>,
) {
    let connection = Rc::new(connection);
    let mut writes = JoinSet::new();
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + delay, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while writes.try_join_next().is_some() {}
        let connection = connection.clone();
        let request = requests.next();
        let record = record.clone();
        writes.spawn_local(async move {
            let number = record.on_sent();
            // A rejected write, or a write with an unknown outcome, is not acknowledged.
            let is_acknowledged = connection.call(request.rpc, request.frame).await.is_ok();
            record.on_response(number, is_acknowledged);
        });
    }
}

/// Waits until writes have resumed after the fault at the time `struck`, and returns the longest
/// pause between two acknowledged writes. Fails after `LIMIT`.
async fn await_gap(
    struck: Instant,
    acknowledged: &RefCell<Vec<Instant>>,
) -> Result<Duration, String> {
    tokio::time::sleep(AFTER).await;
    loop {
        let gap = longest_gap(struck, &acknowledged.borrow());
        match gap {
            Some(Gap { longest, ended }) if ended.elapsed() >= CALM => return Ok(longest),
            Some(_) | None if struck.elapsed() > LIMIT => {
                return Err(format!("writes did not stabilize within {LIMIT:?} after the fault"));
            }
            Some(_) | None => tokio::time::sleep(CALM).await,
        }
    }
}

struct Gap {
    longest: Duration,
    ended: Instant,
}

/// Returns the longest interval between two consecutive acknowledgements that ends at or after the
/// fault at `struck`.
fn longest_gap(struck: Instant, acknowledged: &[Instant]) -> Option<Gap> {
    let pairs = acknowledged.iter().zip(acknowledged.iter().skip(1));
    let gaps = pairs
        .filter(|&(_, &second)| second >= struck)
        .map(|(&first, &second)| (second - first, second));
    gaps.max_by_key(|&(longest, _)| longest).map(|(longest, ended)| Gap { longest, ended })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_is_the_longest_interval_without_writes_after_the_fault() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let times: Vec<Instant> = [0, 500, 501, 640, 700, 701].into_iter().map(at).collect();
        let gap = longest_gap(at(502), &times).expect("writes came after the blow");
        assert_eq!(gap.longest, Duration::from_millis(139));
        assert_eq!(gap.ended, at(640));
        assert!(longest_gap(at(702), &times).is_none(), "no write came after the blow");
    }
}
