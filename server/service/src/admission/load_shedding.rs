//! Load shedding: limits the queued writes of each client host to two seconds' worth of that host's
//! recent throughput.
//!
//! A write that would wait longer is better rejected immediately. No fixed number of bytes would
//! work, because a burst that one cluster absorbs in a moment keeps another busy for a minute. So
//! there is no limit until the host has had writes waiting for one whole period. From then on, the
//! limit is the number of bytes that were admitted in the previous period.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The target for the longest queueing delay of a write, and the period over which throughput is
/// measured.
pub(crate) const PERIOD: Duration = Duration::from_secs(2);
/// Lower bound for the adaptive limit on the total size of one host's waiting writes. The limit
/// stays this high even if no write is admitted, as during an election.
const MIN_BYTES: usize = 4 << 20;
/// The total size of waiting writes that each connection may always have without being shed,
/// regardless of the number of connections.
const MIN_SHARE_BYTES: usize = 16 << 10;

/// The total size of the queued writes from one client host, and the adaptive limit above which
/// further writes are shed.
#[derive(Default)]
pub(crate) struct Backlog {
    bytes: usize,
    bytes_by_connection: BTreeMap<u64, usize>,
    /// The start of the current period over which the host's write throughput is measured.
    since: Option<Instant>,
    /// The total size of the writes that have left the queue to be executed since the time `since`.
    begun_bytes: usize,
    max_bytes: Option<usize>,
}

impl Backlog {
    /// Whether a write of `bytes` on `connection` would be shed. This happens if the host's waiting
    /// writes exceed their limit, and this write would give its connection more than an equal share
    /// of that limit.
    pub(crate) fn refuses(&self, connection: u64, bytes: usize) -> bool {
        let own_bytes = self.cost_of(connection) + bytes;
        let share_of = |max: usize| (max / self.bytes_by_connection.len()).max(MIN_SHARE_BYTES);
        self.max_bytes.is_some_and(|max| self.bytes > max && own_bytes > share_of(max))
    }

    /// The total cost of the waiting writes of `connection`.
    pub(crate) fn cost_of(&self, connection: u64) -> usize {
        self.bytes_by_connection.get(&connection).copied().unwrap_or(0)
    }

    /// Whether a write that arrives `now` is shed.
    pub(crate) fn sheds(&mut self, now: Instant, connection: u64, bytes: usize) -> bool {
        if self.bytes == 0 {
            return false;
        }
        self.observe(now);
        self.refuses(connection, bytes)
    }

    /// Adds a write to the backlog.
    pub(crate) fn add(&mut self, now: Instant, connection: u64, bytes: usize) {
        self.observe(now);
        self.bytes += bytes;
        *self.bytes_by_connection.entry(connection).or_default() += bytes;
    }

    /// Removes a write that leaves the queue to be executed, and counts it towards the throughput.
    pub(crate) fn begin(&mut self, now: Instant, connection: u64, bytes: usize) {
        self.observe(now);
        self.begun_bytes += bytes;
        self.remove(connection, bytes);
    }

    /// Removes a write from the backlog without counting it towards the throughput.
    pub(crate) fn remove(&mut self, connection: u64, bytes: usize) {
        let own_bytes = self.bytes_by_connection.get_mut(&connection).expect("it was admitted");
        *own_bytes -= bytes;
        if *own_bytes == 0 {
            self.bytes_by_connection.remove(&connection);
        }
        self.bytes -= bytes;
        if self.bytes == 0 {
            // Without a backlog, the throughput would measure demand instead of capacity, so start
            // over.
            *self = Backlog::default();
        }
    }

    fn observe(&mut self, now: Instant) {
        if now - *self.since.get_or_insert(now) >= PERIOD {
            self.max_bytes = Some(std::mem::take(&mut self.begun_bytes).max(MIN_BYTES));
            self.since = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const LARGE: usize = 1 << 20;

    impl Backlog {
        /// Adds a write unless it is shed, and returns whether it was added.
        fn admit(&mut self, now: Instant, connection: u64, bytes: usize) -> bool {
            let is_admitted = !self.sheds(now, connection, bytes);
            if is_admitted {
                self.add(now, connection, bytes);
            }
            is_admitted
        }
    }

    #[test]
    fn queueing_delay_under_overload_is_one_period_at_any_throughput() {
        for (per_s, connections) in [(10, 1), (10, u64::MAX), (500, 7), (500, u64::MAX)] {
            let start = Instant::now();
            let mut backlog = Backlog::default();
            let mut queue = VecDeque::new();
            // Five writes arrive for each write that is executed.
            for number in 0..5 * per_s * 30 {
                let now = start + Duration::from_micros(number * 200_000 / per_s);
                if backlog.admit(now, number % connections, LARGE) {
                    queue.push_back((number % connections, now));
                }
                if number % 5 == 4 {
                    let (connection, since) = queue.pop_front().expect("there is always work");
                    backlog.begin(now, connection, LARGE);
                    let waited = now - since;
                    assert!(
                        since <= start + 2 * PERIOD || waited.abs_diff(PERIOD) < PERIOD / 5,
                        "{waited:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn neither_a_burst_nor_a_modest_connection_is_refused() {
        let start = Instant::now();
        let mut backlog = Backlog::default();
        for now in [start, start + 2 * PERIOD] {
            assert!((0..300).all(|connection| backlog.admit(now, connection, LARGE)));
            assert!(!backlog.admit(now + PERIOD, 300, LARGE));
            assert!(backlog.admit(now + PERIOD, 300, MIN_SHARE_BYTES));
            backlog.remove(300, MIN_SHARE_BYTES);
            (0..300).for_each(|connection| backlog.remove(connection, LARGE));
        }
    }
}
