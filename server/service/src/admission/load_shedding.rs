//! How much of a host's writes may wait: as much as it gets done in two seconds (ADR 28).
//!
//! A write that would wait for longer is better refused at once. No fixed number of bytes would do:
//! a burst that one cluster takes in a moment keeps another busy for a minute. So there is no limit
//! until writes have waited for one period without a break, and from then on it is what began in
//! the last period.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long a write is meant to wait at most.
pub(crate) const PERIOD: Duration = Duration::from_secs(2);
/// So much may wait even if nothing gets done, as during an election.
const MIN_BYTES: usize = 4 << 20;
/// So much of each connection may wait, however many there are.
const MIN_SHARE_BYTES: usize = 16 << 10;

/// The waiting writes of one host.
#[derive(Default)]
pub(crate) struct Backlog {
    bytes: usize,
    bytes_by_connection: BTreeMap<u64, usize>,
    /// When the current period began.
    since: Option<Instant>,
    /// What had its turn since then.
    begun_bytes: usize,
    max_bytes: Option<usize>,
}

impl Backlog {
    /// Whether there is too much, and with such a write its connection would have more than an
    /// equal share.
    pub(crate) fn refuses(&self, connection: u64, bytes: usize) -> bool {
        let own_bytes = self.cost_of(connection) + bytes;
        let share_of = |max: usize| (max / self.bytes_by_connection.len()).max(MIN_SHARE_BYTES);
        self.max_bytes.is_some_and(|max| self.bytes > max && own_bytes > share_of(max))
    }

    /// The cost of what waits for this connection.
    pub(crate) fn cost_of(&self, connection: u64) -> usize {
        self.bytes_by_connection.get(&connection).copied().unwrap_or(0)
    }

    /// Adds a write, unless it is refused. Returns whether it did.
    pub(crate) fn admit(&mut self, now: Instant, connection: u64, bytes: usize) -> bool {
        self.observe(now);
        if self.refuses(connection, bytes) {
            return false;
        }
        self.bytes += bytes;
        *self.bytes_by_connection.entry(connection).or_default() += bytes;
        true
    }

    /// A write has its turn.
    pub(crate) fn begin(&mut self, now: Instant, connection: u64, bytes: usize) {
        self.observe(now);
        self.begun_bytes += bytes;
        self.remove(connection, bytes);
    }

    /// A write waits no longer.
    pub(crate) fn remove(&mut self, connection: u64, bytes: usize) {
        let own_bytes = self.bytes_by_connection.get_mut(&connection).expect("it was admitted");
        *own_bytes -= bytes;
        if *own_bytes == 0 {
            self.bytes_by_connection.remove(&connection);
        }
        self.bytes -= bytes;
        if self.bytes == 0 {
            // From now on less gets done than could be.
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

    #[test]
    fn queueing_delay_under_overload_is_one_period_at_any_throughput() {
        for (per_s, connections) in [(10, 1), (10, u64::MAX), (500, 7), (500, u64::MAX)] {
            let start = Instant::now();
            let mut backlog = Backlog::default();
            let mut queue = VecDeque::new();
            // Five are offered for each that begins.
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
