//! A load generator: many clients that put keys, up to a rate limit.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::PutRequest;
use tokio::task::{JoinHandle, JoinSet, LocalSet, spawn_local};
use tokio::time::{sleep, sleep_until};

use crate::commands::kv::client;
use crate::connection::{Connection, describe, open, with_deadline};
use crate::options::Options;
use crate::session::signaled;
use crate::{Failure, exit};

const SHOW_INTERVAL: Duration = Duration::from_secs(1);

/// The parameters of the put workload that `tenure check` sends to a cluster.
pub(super) struct Load {
    pub(super) prefix: Bytes,
    /// The length of each key in bytes, excluding the prefix.
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    /// The number of clients. Each has its own connection to one of the endpoints (round robin),
    /// and one request in flight at a time.
    pub(super) clients: usize,
    /// The rate limit for all clients together; `None` for no limit.
    pub(super) puts_per_s: Option<u32>,
    pub(super) stop: Stop,
}

/// The condition that ends the put workload of `tenure check`, unless a signal ends it first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stop {
    After(Duration),
    AfterPuts(u64),
}

/// The results of the put workload of `tenure check`.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Outcome {
    pub(super) latencies_s: Vec<f64>,
    /// The number of occurrences of each error message.
    pub(super) errors: BTreeMap<String, usize>,
    pub(super) took: Duration,
}

impl Outcome {
    pub(super) fn slowest_s(&self) -> f64 {
        self.latencies_s.iter().copied().fold(0.0, f64::max)
    }

    /// The standard deviation of the latencies, in seconds.
    pub(super) fn deviation_s(&self) -> f64 {
        let count = self.latencies_s.len().max(1) as f64;
        let mean = self.latencies_s.iter().sum::<f64>() / count;
        (self.latencies_s.iter().map(|latency| (latency - mean).powi(2)).sum::<f64>() / count)
            .sqrt()
    }
}

/// The rate limiter that schedules the clients' puts.
struct RateLimiter {
    stop: Stop,
    began: Instant,
    /// The interval between two puts.
    interval: Duration,
    /// The maximum time by which the clients may fall behind the schedule and still catch up.
    slack: Duration,
    next: Cell<Instant>,
    given: Cell<u64>,
    is_stopped: Cell<bool>,
}

impl RateLimiter {
    fn new(load: &Load) -> RateLimiter {
        let began = Instant::now();
        let interval = load.puts_per_s.map_or(Duration::ZERO, |puts| Duration::from_secs(1) / puts);
        RateLimiter {
            stop: load.stop,
            began,
            interval,
            slack: interval * load.clients as u32,
            next: Cell::new(began),
            given: Cell::new(0),
            is_stopped: Cell::new(false),
        }
    }

    /// Reserves the next put, and returns its sequence number and the time at which it is due.
    /// Returns `None` if the run is over.
    fn take(&self) -> Option<(u64, Instant)> {
        let at = self.next.get().max(Instant::now().checked_sub(self.slack).unwrap_or(self.began));
        let number = self.given.get();
        let is_over = match self.stop {
            Stop::After(duration) => at >= self.began + duration,
            Stop::AfterPuts(count) => number >= count,
        };
        if is_over || self.is_stopped.get() {
            return None;
        }
        self.next.set(at + self.interval);
        self.given.set(number + 1);
        Some((number, at))
    }

    /// Returns the progress so far and the total, in seconds or in puts, depending on the stop
    /// condition.
    fn progress(&self) -> (u64, u64) {
        match self.stop {
            Stop::After(duration) => {
                (self.began.elapsed().as_secs().min(duration.as_secs()), duration.as_secs())
            }
            Stop::AfterPuts(count) => (self.given.get(), count),
        }
    }
}

impl Load {
    /// Runs the load to completion, or until SIGINT or SIGTERM.
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let mut connections = Vec::new();
        for endpoint in options.endpoints()?.iter().cycle().take(self.clients) {
            let cannot =
                |status| Failure::new(exit::ERROR, format!("{endpoint}: {}", describe(&status)));
            connections.push(open(options, endpoint).await.map_err(cannot)?);
        }
        let turns = RateLimiter::new(&self);
        let running = Rc::new(Running {
            load: self,
            options: options.clone(),
            turns,
            outcome: RefCell::default(),
        });
        let all = async {
            let mut clients = JoinSet::new();
            for connection in connections {
                clients.spawn_local(running.clone().put_all(connection));
            }
            let others = [running.clone().await_signal(), running.clone().show_progress()];
            while clients.join_next().await.is_some() {}
            others.iter().for_each(JoinHandle::abort);
        };
        LocalSet::new().run_until(all).await;
        Ok(Outcome { took: running.turns.began.elapsed(), ..running.outcome.take() })
    }
}

/// The state that the concurrent clients of a running `tenure check` workload share.
struct Running {
    load: Load,
    options: Options,
    turns: RateLimiter,
    outcome: RefCell<Outcome>,
}

impl Running {
    async fn put_all(self: Rc<Self>, connection: Connection) {
        let mut client = client(&self.options, connection);
        let value = Bytes::from(vec![0; self.load.value_bytes]);
        while let Some((number, at)) = self.turns.take() {
            sleep_until(at.into()).await;
            let request = PutRequest {
                key: self.load.key(number),
                value: value.clone(),
                ..PutRequest::default()
            };
            let began = Instant::now();
            let response = with_deadline(self.options.command_timeout, client.put(request)).await;
            let mut outcome = self.outcome.borrow_mut();
            match response {
                Ok(_) => outcome.latencies_s.push(began.elapsed().as_secs_f64()),
                Err(status) => *outcome.errors.entry(describe(&status)).or_default() += 1,
            }
        }
    }

    /// Spawns a task that stops the load on SIGINT or SIGTERM, so that the command can still delete
    /// its keys before it exits.
    fn await_signal(self: Rc<Self>) -> JoinHandle<()> {
        spawn_local(async move {
            if signaled().await.is_ok() {
                self.turns.is_stopped.set(true);
            }
        })
    }

    /// Spawns a task that prints the progress every second, if standard error is a terminal.
    fn show_progress(self: Rc<Self>) -> JoinHandle<()> {
        spawn_local(async move {
            while stderr().is_terminal() {
                let (done, all) = self.turns.progress();
                let _ = write!(stderr(), "\r{done} / {all}\r");
                sleep(SHOW_INTERVAL).await;
            }
        })
    }
}

impl Load {
    /// Returns the key of the put with the sequence number `number`. The keys are distinct, and
    /// scattered over the key space.
    fn key(&self, number: u64) -> Bytes {
        let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        let mut key = self.prefix.to_vec();
        key.extend(scattered);
        key.resize(self.prefix.len() + self.key_bytes, 0);
        key.into()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn load(clients: usize, stop: Stop) -> Load {
        let prefix = "p/".into();
        Load { prefix, key_bytes: 20, value_bytes: 1, clients, puts_per_s: Some(1000), stop }
    }

    #[test]
    fn puts_are_paced_and_stop_after_the_duration() {
        // With this many clients the slack is so large that a slow test run cannot shift the
        // schedule.
        let load = load(1_000_000, Stop::After(Duration::from_secs(2)));
        let turns = RateLimiter::new(&load);
        let taken: Vec<_> = std::iter::from_fn(|| turns.take()).collect();
        assert_eq!(taken.len(), 2000);
        assert_eq!(taken[7], (7, turns.began + Duration::from_millis(7)));
        let keys: BTreeSet<Bytes> = taken.iter().map(|(number, _)| load.key(*number)).collect();
        assert!(
            keys.len() == 2000 && keys.iter().all(|key| key.starts_with(b"p/") && key.len() == 22)
        );
    }

    #[test]
    fn catching_up_is_bounded() {
        let mut turns = RateLimiter::new(&load(10, Stop::AfterPuts(2)));
        turns.began -= Duration::from_secs(1);
        turns.next.set(turns.began);
        let (_, at) = turns.take().expect("the first");
        assert!(
            at >= turns.began + Duration::from_millis(990),
            "ten clients may lag behind by ten puts"
        );
        assert!(turns.take().is_some() && turns.take().is_none());
    }
}
