//! Collects the latencies, responses and errors of a load's clients, and summarizes them.
//!
//! A latency counts if its request was due within the measurement window, even if the response
//! arrived later, so that slow requests are not omitted. The throughput counts the responses that
//! arrived within the window.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::usage::Usage;

/// The results of a load's measurement window, which is the measured period after the warm-up.
#[derive(Clone, Debug)]
pub(crate) struct Measurement {
    pub(crate) window: Duration,
    /// The number of successful responses that arrived during the measured period.
    pub(crate) done: u64,
    /// The latencies, in microseconds, of the requests that were due to be sent during the measured
    /// period.
    pub(crate) latency_us: Histogram<u64>,
    /// The delays between a request becoming due and being sent, in microseconds; `None` in a
    /// closed loop. The latencies include these delays.
    pub(crate) late_us: Option<Histogram<u64>>,
    /// The latencies of the rejected requests that were sent during the measured period, in
    /// microseconds from sending to the error response.
    pub(crate) refusal_us: Histogram<u64>,
    /// The number of occurrences of each error message, including those during the warm-up.
    pub(crate) errors: BTreeMap<String, u64>,
    /// The servers' CPU time and disk writes during the measured period, and their memory use at
    /// its end. `None` if their process ids were not given.
    pub(crate) servers: Option<Usage>,
    pub(crate) own_cpu_us: u64,
}

impl Measurement {
    /// The number of successful operations per second.
    pub(crate) fn throughput(&self) -> f64 {
        self.done as f64 / self.window.as_secs_f64()
    }

    /// Divides `total` by the number of successful operations.
    pub(crate) fn per_operation(&self, total: u64) -> f64 {
        total as f64 / (self.done.max(1)) as f64
    }

    /// Converts a CPU time, in microseconds, to the average number of busy cores during the
    /// measured period.
    pub(crate) fn cores(&self, total_us: u64) -> f64 {
        total_us as f64 / 1e6 / self.window.as_secs_f64()
    }
}

/// The counters and histograms that all clients of a load record into. The clients run on one
/// thread, so no locks are needed.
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

    /// Starts the measurement window.
    pub(crate) fn open(&self, now: Instant) {
        self.opened.set(Some(now));
    }

    /// Ends the measurement window. The latencies of its requests are still recorded when their
    /// responses arrive later.
    pub(crate) fn close(&self, now: Instant) {
        self.closed.set(Some(now));
    }

    fn is_measured(&self, moment: Instant) -> bool {
        self.opened.get().is_some_and(|opened| opened <= moment)
            && self.closed.get().is_none_or(|closed| moment < closed)
    }

    /// Records a successful response, which has just arrived, to a request that was due at `due`.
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

    /// Records a request that was due at `due` but was never sent. The time until `now` is recorded
    /// as a lower bound of its latency.
    pub(crate) fn on_unsent(&self, due: Instant, now: Instant) {
        self.record(&self.latency_us, due, now);
    }

    fn record(&self, times_us: &RefCell<Histogram<u64>>, due: Instant, now: Instant) {
        if self.is_measured(due) {
            let latency_us = now.saturating_duration_since(due).as_micros() as u64;
            // The histogram resizes automatically, so recording cannot fail.
            times_us.borrow_mut().record(latency_us).expect("the histogram grows");
        }
    }

    /// Records an error response, which has just arrived, to a request that was sent at `sent`.
    pub(crate) fn on_refused(&self, sent: Instant, error: String) {
        self.record(&self.refusal_us, sent, Instant::now());
        self.on_error(error);
    }

    pub(crate) fn on_error(&self, error: String) {
        *self.errors.borrow_mut().entry(error).or_default() += 1;
    }

    /// The number of successful responses since the measurement began, for the progress bar.
    pub(crate) fn done(&self) -> u64 {
        self.done.get()
    }

    /// Returns the results. Call this after the measured period has ended and the responses to its
    /// last requests have arrived.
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

    /// A test clock that converts seconds since its start to instants.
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
        // The servers stalled at the end of the window. These latencies must not be omitted.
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
