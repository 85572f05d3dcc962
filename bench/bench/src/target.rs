//! The servers that a load runs against, and the timing of its warm-up and measurement window.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::connection::Connection;
use super::pace::Pace;
use super::progress;
use super::tally::{Measurement, Tally};
use super::usage::{self, Usage};

/// The maximum wait for the requests in flight after the measurement window has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The servers that a load runs against, and the durations of its warm-up and measurement.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) endpoints: Vec<String>,
    pub(crate) connections: usize,
    /// The servers' process ids on this machine, if they are known.
    pub(crate) pids: Vec<u32>,
    pub(crate) warm_up: Duration,
    pub(crate) duration: Duration,
}

impl Target {
    /// Opens the configured number of connections, distributed round-robin over the endpoints.
    pub(crate) async fn connect(&self) -> Result<Vec<Rc<Connection>>, String> {
        let mut connections = Vec::new();
        for endpoint in self.endpoints.iter().cycle().take(self.connections) {
            connections.push(Rc::new(Connection::open(endpoint).await?));
        }
        Ok(connections)
    }

    /// Waits through the warm-up and the measured period while `clients` run, and then tells them
    /// to stop through `pace`. They must finish within `DRAIN_TIMEOUT`. Returns one measurement for
    /// each of `tallies`.
    pub(crate) async fn measure<const N: usize>(
        &self,
        pace: &Pace,
        tallies: [&Tally; N],
        mut clients: JoinSet<()>,
    ) -> Result<[Measurement; N], String> {
        progress::wait("warming up", self.warm_up, tallies[0]).await;
        let window = Window::open(&self.pids, &tallies)?;
        pace.reset_delays();
        progress::wait("measuring ", self.duration, tallies[0]).await;
        let (servers, own_cpu_us) = window.close(&self.pids, &tallies)?;
        pace.end();
        let drained = async { while clients.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            for _ in 0..clients.len() {
                tallies[0]
                    .on_error(format!("a client was still busy {DRAIN_TIMEOUT:?} after the end"));
            }
        }
        let now = Instant::now();
        for due in pace.unsent() {
            for tally in tallies {
                tally.on_unsent(due, now);
            }
        }
        Ok(tallies.map(|tally| tally.measurement(pace.late_us(), servers, own_cpu_us)))
    }

    /// Measures clients that finish by themselves. There is no warm-up, and the measurement lasts
    /// until the last client has finished.
    pub(crate) async fn measure_all(
        &self,
        tally: &Tally,
        mut clients: JoinSet<()>,
    ) -> Result<Measurement, String> {
        let window = Window::open(&self.pids, &[tally])?;
        while clients.join_next().await.is_some() {}
        let (servers, own_cpu_us) = window.close(&self.pids, &[tally])?;
        Ok(tally.measurement(None, servers, own_cpu_us))
    }
}

/// The resource usage of the servers and of this process at the start of the measured period.
struct Window {
    servers: Usage,
    own_cpu_us: u64,
}

impl Window {
    fn open(pids: &[u32], tallies: &[&Tally]) -> Result<Window, String> {
        let window = Window { servers: Usage::from_pids(pids)?, own_cpu_us: usage::own_cpu_us() };
        let now = Instant::now();
        for tally in tallies {
            tally.open(now);
        }
        Ok(window)
    }

    /// Ends the measured period. Returns the servers' resource usage during that period, if their
    /// process ids are known, and this process's CPU time in microseconds.
    fn close(self, pids: &[u32], tallies: &[&Tally]) -> Result<(Option<Usage>, u64), String> {
        let now = Instant::now();
        for tally in tallies {
            tally.close(now);
        }
        let own_cpu_us = usage::own_cpu_us() - self.own_cpu_us;
        let servers = Usage::from_pids(pids)?.since(self.servers);
        Ok(((!pids.is_empty()).then_some(servers), own_cpu_us))
    }
}
