//! The write gap: how long no write is acknowledged after a fault of the leader.
//!
//! A few clients of the other members start a write every few milliseconds, whether or not the
//! earlier ones were answered (a closed loop would wait for the writes that were lost with the old
//! leader). The gap is the longest time between two acknowledgements to any client after the fault.
//! The longest wait is that of one request, until it was answered in any way.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tenure_launcher::Signal;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::super::connection::Connection;
use super::super::workload::{Distribution, Keys, Operation, Requests, Values};
use super::members::{Cluster, MEMBERS};

/// How many clients.
const CLIENTS: u32 = 4;
/// How often each starts a write. They take turns, so that one is started every millisecond.
const INTERVAL: Duration = Duration::from_millis(4);
/// How long they write before the fault.
const BEFORE: Duration = Duration::from_millis(500);
/// How long they write after it, at least.
const AFTER: Duration = Duration::from_secs(2);
/// The gap is over when writes have been acknowledged for this long.
const CALM: Duration = Duration::from_millis(500);
/// The longest gap that is waited for.
const LIMIT: Duration = Duration::from_secs(20);

/// The fault of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blow {
    /// None: the longest gap that machine and disk cause by themselves, for comparison.
    None,
    /// `kill -9`.
    Kill,
    /// The process is paused, its connections stay open.
    Stop,
    /// It is asked to stop (SIGTERM).
    Terminate,
}

impl Blow {
    pub(crate) const ALL: [Blow; 4] = [Blow::None, Blow::Kill, Blow::Stop, Blow::Terminate];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Blow::None => "no fault",
            Blow::Kill => "SIGKILL to the leader",
            Blow::Stop => "SIGSTOP to the leader",
            Blow::Terminate => "SIGTERM to the leader",
        }
    }

    fn signal(self) -> Option<Signal> {
        match self {
            Blow::None => None,
            Blow::Kill => Some(Signal::KILL),
            Blow::Stop => Some(Signal::STOP),
            Blow::Terminate => Some(Signal::TERM),
        }
    }
}

/// What the clients of the other members noticed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Noticed {
    pub(crate) gap: Duration,
    pub(crate) longest_wait: Duration,
}

/// Applies the fault to the leader, measures what is noticed of it, and brings the member back.
pub(crate) async fn measure(cluster: &mut Cluster, blow: Blow) -> Result<Noticed, String> {
    cluster.ready().await?;
    let leader = cluster.leader().await?;
    let record = Rc::new(Record::default());
    let mut probes = start_probes(cluster, leader, &record).await?;
    tokio::time::sleep(BEFORE).await;
    if let Some(signal) = blow.signal() {
        cluster.signal(leader, signal)?;
    }
    let struck = Instant::now();
    let gap = await_gap(struck, &record.acknowledged).await;
    let longest_wait = record.longest_wait();
    probes.shutdown().await;
    match blow {
        Blow::None => {}
        Blow::Kill | Blow::Terminate => cluster.restart(leader).await?,
        Blow::Stop => cluster.signal(leader, Signal::CONT)?,
    }
    cluster.ready().await?;
    Ok(Noticed { gap: gap?, longest_wait })
}

/// What all clients record.
#[derive(Default)]
struct Record {
    acknowledged: RefCell<Vec<Instant>>,
    /// When each request without a response was sent, by its number.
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

    /// Of the requests that wait still, the first has waited longest.
    fn longest_wait(&self) -> Duration {
        let waits = self.pending.borrow().values().next().map(Instant::elapsed);
        self.longest_wait.get().max(waits.unwrap_or_default())
    }
}

/// The clients, at the members other than `leader`.
async fn start_probes(
    cluster: &Cluster,
    leader: usize,
    record: &Rc<Record>,
) -> Result<JoinSet<()>, String> {
    let survivors: Vec<usize> = (0..MEMBERS).filter(|&number| number != leader).collect();
    let mut probes = JoinSet::new();
    for number in 0..CLIENTS {
        let survivor = survivors[number as usize % survivors.len()];
        let connection = Connection::open(&cluster.endpoint(survivor)).await?;
        let delay = INTERVAL * number / CLIENTS;
        let keys = Keys::new(1000, Distribution::Uniform, 0, 1);
        let requests = Requests::new(Operation::Put, keys, Values::new(256.into()), number.into());
        probes.spawn_local(probe(connection, requests, delay, record.clone()));
    }
    Ok(probes)
}

/// One client. When it is dropped, it ends, together with its pending writes.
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
            // A refused write, or one with an unknown outcome, was not acknowledged.
            let is_acknowledged = connection.call(request.rpc, request.frame).await.is_ok();
            record.on_response(number, is_acknowledged);
        });
    }
}

/// Waits until the gap is certainly over.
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

/// The longest time between two acknowledgements, the second of which came after the fault.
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
