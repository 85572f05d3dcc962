//! What the clients of a load record, and what it amounts to.
//!
//! A latency counts if its request was due in the measured time, even if the response came later:
//! what is slow must not drop out. The throughput is the number of responses that came in that
//! time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::usage::Usage;

/// The results of the measured time.
#[derive(Clone, Debug)]
pub(crate) struct Measurement {
    pub(crate) window: Duration,
    /// How many responses came in the window.
    pub(crate) done: u64,
    /// The latencies of the requests that were due in the window.
    pub(crate) latency_us: Histogram<u64>,
    /// How late requests were sent, in an open loop. Their latency includes it.
    pub(crate) late_us: Option<Histogram<u64>>,
    /// The times from sending to a refusal, of the requests that were sent in the window.
    pub(crate) refusal_us: Histogram<u64>,
    /// How often each error occurred, including the warm-up.
    pub(crate) errors: BTreeMap<String, u64>,
    /// What the servers used in the window, and their memory at its end; `None` if their process
    /// ids were not given.
    pub(crate) servers: Option<Usage>,
    pub(crate) own_cpu_us: u64,
}

impl Measurement {
    /// How many were done in a second.
    pub(crate) fn throughput(&self) -> f64 {
        self.done as f64 / self.window.as_secs_f64()
    }

    /// A total divided by how many were done.
    pub(crate) fn per_operation(&self, total: u64) -> f64 {
        total as f64 / (self.done.max(1)) as f64
    }

    /// How many processors a total kept busy.
    pub(crate) fn cores(&self, total_us: u64) -> f64 {
        total_us as f64 / 1e6 / self.window.as_secs_f64()
    }
}

/// The records of all clients. There is one thread, so there is no contention.
pub(crate) struct Tally {
    opened: Cell<Option<Instant>>,
    closed: Cell<Option<Instant>>,
    done: Cell<u64>,
    latency_us: RefCell<Histogram<u64>>,
    refusal_us: RefCell<Histogram<u64>>,
    errors: RefCell<BTreeMap<String, u64>>,
}

impl Tally {
    pub(crate) fn new() -> Tally {
        Tally {
            opened: Cell::new(None),
            closed: Cell::new(None),
            done: Cell::new(0),
            latency_us: RefCell::new(Histogram::new(3).expect("three digits are allowed")),
            refusal_us: RefCell::new(Histogram::new(3).expect("three digits are allowed")),
            errors: RefCell::default(),
        }
    }

    /// The measured time begins.
    pub(crate) fn open(&self, now: Instant) {
        self.opened.set(Some(now));
    }

    /// The measured time ends. Responses to its requests may still come.
    pub(crate) fn close(&self, now: Instant) {
        self.closed.set(Some(now));
    }

    fn is_measured(&self, moment: Instant) -> bool {
        self.opened.get().is_some_and(|opened| opened <= moment)
            && self.closed.get().is_none_or(|closed| moment < closed)
    }

    /// A request that was due at this moment has just been answered.
    pub(crate) fn on_done(&self, due: Instant) {
        self.on_done_at(due, Instant::now());
    }

    /// Like [`Self::on_done`], with the current time given, for responses that arrived together.
    pub(crate) fn on_done_at(&self, due: Instant, now: Instant) {
        if self.is_measured(now) {
            self.done.set(self.done.get() + 1);
        }
        self.record(&self.latency_us, due, now);
    }

    /// A request that was due at this moment was never sent. It would have taken this long at
    /// least.
    pub(crate) fn on_unsent(&self, due: Instant, now: Instant) {
        self.record(&self.latency_us, due, now);
    }

    fn record(&self, times_us: &RefCell<Histogram<u64>>, due: Instant, now: Instant) {
        if self.is_measured(due) {
            let latency_us = now.saturating_duration_since(due).as_micros() as u64;
            // It grows as needed, so that there is a bucket for every value.
            times_us.borrow_mut().record(latency_us).expect("the histogram grows");
        }
    }

    /// A request that was sent at this moment has just been refused.
    pub(crate) fn on_refused(&self, sent: Instant, error: String) {
        self.record(&self.refusal_us, sent, Instant::now());
        self.on_error(error);
    }

    pub(crate) fn on_error(&self, error: String) {
        *self.errors.borrow_mut().entry(error).or_default() += 1;
    }

    /// How many were done so far, for a person who waits.
    pub(crate) fn done(&self) -> u64 {
        self.done.get()
    }

    /// The results, once the window is closed and its last responses have come.
    pub(crate) fn measurement(
        &self,
        late_us: Option<Histogram<u64>>,
        servers: Option<Usage>,
        own_cpu_us: u64,
    ) -> Measurement {
        let window =
            self.closed.get().zip(self.opened.get()).map(|(closed, opened)| closed - opened);
        Measurement {
            window: window.unwrap_or_default(),
            done: self.done.get(),
            latency_us: self.latency_us.borrow().clone(),
            late_us,
            refusal_us: self.refusal_us.borrow().clone(),
            errors: self.errors.borrow().clone(),
            servers,
            own_cpu_us,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A window from second 10 to second 20.
    struct Clock(Instant);

    impl Clock {
        fn at(&self, second: u64) -> Instant {
            self.0 + Duration::from_secs(second)
        }
    }

    #[test]
    fn a_latency_counts_if_its_request_was_due_in_the_window() {
        let clock = Clock(Instant::now());
        let tally = Tally::new();
        tally.on_done_at(clock.at(1), clock.at(2));
        tally.open(clock.at(10));
        tally.on_done_at(clock.at(8), clock.at(11));
        tally.on_done_at(clock.at(11), clock.at(12));
        tally.close(clock.at(20));
        // The servers stood still at the end: this is what must not be left out.
        tally.on_done_at(clock.at(13), clock.at(25));
        tally.on_done_at(clock.at(20), clock.at(26));
        tally.on_unsent(clock.at(14), clock.at(30));
        tally.on_unsent(clock.at(21), clock.at(30));
        let measurement = tally.measurement(None, None, 0);
        assert_eq!(measurement.window, Duration::from_secs(10));
        assert_eq!(measurement.done, 2, "answers that came in the window");
        let latencies_s: Vec<u64> = measurement
            .latency_us
            .iter_recorded()
            .map(|value| (value.value_iterated_to() + 500_000) / 1_000_000)
            .collect();
        assert_eq!(latencies_s, [1, 12, 16]);
    }

    #[test]
    fn percentiles_are_those_of_the_recorded_latencies() {
        let start = Instant::now();
        let tally = Tally::new();
        tally.open(start);
        for us in 1..=100_000 {
            tally.on_done_at(start, start + Duration::from_micros(us));
        }
        let histogram = tally.measurement(None, None, 0).latency_us;
        for (quantile, expected) in
            [(0.5, 50_000.0), (0.99, 99_000.0), (0.999, 99_900.0), (0.9999, 99_990.0)]
        {
            let value = histogram.value_at_quantile(quantile) as f64;
            assert!((value / expected - 1.0).abs() < 0.001, "{quantile}: {value}");
        }
    }
}
